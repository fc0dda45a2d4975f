//! Named recipients: who may read which shares, with which tokens, and from where.

use crate::{Federation, Profile, TokenList, TokenType, TokenView};
use lakeport_diagnostics::Warning;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// Create a recipient
    CREATE_RECIPIENT: Post "/recipients", DeltaSharingCreateRecipient, RecipientSpec => RecipientView, planned;
    /// List recipients, without their tokens
    LIST_RECIPIENTS: Get "/recipients", DeltaSharingListRecipients, () => RecipientList;
    /// Show a recipient with its shares and tokens
    GET_RECIPIENT: Get "/recipients/{recipient}", DeltaSharingGetRecipient, () => RecipientView;
    /// Change, suspend or resume a recipient
    UPDATE_RECIPIENT: Patch "/recipients/{recipient}", DeltaSharingUpdateRecipient, RecipientChange => RecipientView, planned;
    /// Remove a recipient with its tokens
    DELETE_RECIPIENT: Delete "/recipients/{recipient}", DeltaSharingDeleteRecipient, () => (), planned;
    /// Grant shares to a recipient
    GRANT_SHARES: Post "/recipients/{recipient}/grant", DeltaSharingGrantShare, ShareNames => RecipientView, planned;
    /// Revoke shares from a recipient
    REVOKE_SHARES: Post "/recipients/{recipient}/revoke", DeltaSharingRevokeShare, ShareNames => RecipientView, planned;
    /// Create a token of a recipient; only this response has its secret or activation link
    CREATE_RECIPIENT_TOKEN: Post "/recipients/{recipient}/tokens", DeltaSharingCreateToken, RecipientTokenRequest => RecipientToken, planned;
    /// List the tokens of a recipient, without secrets
    LIST_RECIPIENT_TOKENS: Get "/recipients/{recipient}/tokens", DeltaSharingListTokens, () => TokenList;
    /// Replace a token of a recipient, and let the old one expire after an overlap; can be repeated after a lost response
    ROTATE_TOKEN: Post "/recipients/{recipient}/rotate", DeltaSharingCreateToken, TokenRotation => RecipientToken, planned;
}

/// Rate limits on each node. An absent one is the store's default; 0 is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Limits {
    /// Requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u64>,
    /// Requests in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u64>,
    /// Response bytes per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

impl Limits {
    /// Whether all are the store's defaults.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A recipient to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecipientSpec {
    /// Unique, case-insensitive.
    pub name: String,
    /// Free text.
    #[serde(default, deserialize_with = "crate::blank_keys::or_default")]
    pub description: String,
    /// Names of the shares that it may read.
    #[serde(default, deserialize_with = "crate::blank_keys::or_default")]
    pub shares: Vec<String>,
    /// The values of `current_recipient('NAME')` in filters. A single value needs no list.
    #[serde(
        default,
        deserialize_with = "crate::properties::deserialize",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub properties: BTreeMap<String, Vec<String>>,
    /// IP addresses and CIDR ranges that it may connect from (default: any).
    #[serde(default)]
    pub allowed_addresses: Vec<String>,
    /// `scheme://host[:port][/path]` in its profiles and file URLs (default: the store's).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Whether all its requests are refused. If it is absent, a new recipient is active, and `apply` leaves an existing
    /// one as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspended: Option<bool>,
    /// Rate limits of all its tokens together.
    #[serde(default)]
    pub limits: Limits,
}

/// Changes to a recipient. What is omitted stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecipientChange {
    /// Free text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Properties to set; an empty list removes one. A change ends the recipient's URLs.
    #[serde(
        default,
        deserialize_with = "crate::properties::deserialize",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub properties: BTreeMap<String, Vec<String>>,
    /// Replaces its address ranges; an empty list allows any address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_addresses: Option<Vec<String>>,
    /// Its endpoint; an empty text selects the store's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Whether all its requests are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspended: Option<bool>,
    /// Replaces all its limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// The revision that the recipient must still have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub based_on: Option<u64>,
}

/// Shares to grant or revoke: all of them, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShareNames {
    /// Their names.
    pub shares: Vec<String>,
}

/// A recipient.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Recipient)]
pub struct RecipientView {
    /// A UUID, which is also its OAuth2 client ID.
    pub id: String,
    /// Unique, case-insensitive.
    pub name: String,
    /// Free text.
    pub description: String,
    /// Names of the shares that it may read, sorted.
    pub shares: Vec<String>,
    /// Further shares of it, on which the caller has no permission.
    pub hidden_shares: usize,
    /// The values of `current_recipient('NAME')` in filters.
    #[serde(
        default,
        deserialize_with = "crate::properties::deserialize",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub properties: BTreeMap<String, Vec<String>>,
    /// IP addresses and CIDR ranges that it may connect from; empty: any.
    pub allowed_addresses: Vec<String>,
    /// Its own endpoint, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Whether all its requests are refused.
    pub suspended: bool,
    /// Rate limits of all its tokens together.
    pub limits: Limits,
    /// Number of its tokens, expired ones included.
    pub token_count: u32,
    /// Its tokens, oldest first. Absent in lists, and without the permission to list tokens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<TokenView>,
    /// RFC 3339, UTC.
    pub created_at: String,
    /// RFC 3339, UTC; absent if no use is recorded. It may lag by a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<String>,
    /// The client's IP address at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_used_from: Option<String>,
    /// Rises with every change of its settings or grants.
    pub revision: u64,
    /// What needs attention, such as tokens that expire soon.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// What keeps it from reading, now or soon, in a few words each, such as `token expired`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// How the change widens access; only in responses to changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub widens: Vec<String>,
}

/// The recipients that the caller may list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecipientList {
    /// Sorted by name.
    pub recipients: Vec<RecipientView>,
}

/// A token to create for a recipient.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecipientTokenRequest {
    /// `bearer` (default), `oauth` or `oidc`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub token_type: Option<TokenType>,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Lifetime, such as `90d`, or its end in RFC 3339 (default: never expires).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Return a one-time link to the profile instead of the profile.
    #[serde(default)]
    pub activation_link: bool,
    /// Lifetime of that link, at most `30d`, or its end in RFC 3339 (default: `72h`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link_expires: Option<String>,
    /// Required for `oidc`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub federation: Option<Federation>,
    /// Its rate limits.
    #[serde(default)]
    pub limits: Limits,
}

/// A rotation. The new token has the old one's type, description and limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenRotation {
    /// The token to replace (default: the recipient's only current one).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_id: Option<String>,
    /// How long the old token stays valid at most, counted from the use of the link if there is one; `0` ends it now (default: `24h`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<String>,
    /// Lifetime of the new token, or its end in RFC 3339 (default: that of the old one).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Return a one-time link to the profile instead of the profile.
    #[serde(default)]
    pub activation_link: bool,
    /// Lifetime of that link, at most `30d`, or its end in RFC 3339 (default: `72h`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link_expires: Option<String>,
}

/// A new token of a recipient. Its secret or link can't be retrieved later.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecipientToken {
    /// Token ID, a UUID.
    pub token_id: String,
    /// Name of the recipient.
    pub recipient: String,
    /// `bearer`, `oauth` or `oidc`.
    #[serde(rename = "type")]
    #[schema(value_type = String)]
    pub token_type: TokenType,
    /// Free text.
    pub description: String,
    /// RFC 3339, UTC; absent if it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The secret of a bearer token; absent with an activation link.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = Password)]
    pub token: Option<String>,
    /// The profile file; absent with an activation link. For `oidc` it is a template that the recipient completes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<Profile>,
    /// The one-time link to the profile.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = Password)]
    pub activation_url: Option<String>,
    /// When that link expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link_expires_at: Option<String>,
    /// The token that a rotation replaced, with its new expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced: Option<TokenView>,
    /// ID of the unused token that an earlier rotation issued, and that this repeat has removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded: Option<String>,
    /// The address of this request, if it was used because no endpoint is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guessed_endpoint: Option<String>,
    /// How the token widens access.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub widens: Vec<String>,
}
