//! Tokens: the credentials of recipients.

use crate::Limits;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// Create a token; only this response has its secret
    CREATE_TOKEN: Post "/shares/{share}/tokens", DeltaSharingCreateToken, TokenRequest => TokenIssued, planned;
    /// List tokens of a share, without secrets
    LIST_TOKENS: Get "/shares/{share}/tokens", DeltaSharingListTokens, () => TokenList;
    /// Show a token, without its secret
    GET_TOKEN: Get "/tokens/{id}", DeltaSharingListTokens, () => TokenView;
    /// Change the description or limits of a token
    UPDATE_TOKEN: Patch "/tokens/{id}", DeltaSharingUpdateToken, TokenChange => TokenView, planned;
    /// Revoke a token and its URLs
    DELETE_TOKEN: Delete "/tokens/{id}", DeltaSharingDeleteToken, () => (), planned;
}

open_enum! {
    /// How a recipient authenticates: `bearer`, `oauth` or `oidc`.
    TokenType {
        /// A bearer token.
        Bearer = "bearer",
        /// An OAuth2 client secret.
        Oauth = "oauth",
        /// JWTs of the recipient's own identity provider.
        Oidc = "oidc",
    }
}

/// Which JWTs of a recipient's identity provider are accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Federation {
    /// URL of the provider: the `iss` claim.
    pub issuer: String,
    /// The `aud` claim must have one of these.
    pub audiences: Vec<String>,
    /// The claim that identifies the caller (default: `sub`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_claim: Option<String>,
    /// A value of that claim must match one of these; `*` matches any text.
    pub subjects: Vec<String>,
}

/// Changes to a token. What is omitted stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenChange {
    /// Free text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Replaces all its limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// The revision that the token must still have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub based_on: Option<u64>,
}

/// A token to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenRequest {
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Lifetime, such as `90d`, `24h` or `30m`, or its end in RFC 3339 (default: never expires).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Its rate limits.
    #[serde(default, skip_serializing_if = "Limits::is_empty")]
    pub limits: Limits,
}

/// A new token. Its secret can't be retrieved later.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenIssued {
    /// Token ID, a UUID.
    pub token_id: String,
    /// The secret.
    #[schema(format = Password)]
    pub token: String,
    /// RFC 3339, UTC; absent if it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Free text.
    pub description: String,
    /// The profile file for the recipient.
    pub profile: Profile,
    /// The address of this request, if the profile uses it because no endpoint is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guessed_endpoint: Option<String>,
    /// How the token widens access.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub widens: Vec<String>,
}

/// A Delta Sharing profile file.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Profile {
    /// Version of the file format.
    pub share_credentials_version: u32,
    /// URL of the Delta Sharing API.
    pub endpoint: String,
    /// The secret, in version 1.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(format = Password)]
    pub bearer_token: String,
    /// `oauth_client_credentials`, in version 2.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub profile_type: Option<String>,
    /// URL of the OAuth2 token endpoint, in version 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_endpoint: Option<String>,
    /// OAuth2 client ID, in version 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The secret, in version 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = Password)]
    pub client_secret: Option<String>,
    /// Absent if the token never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<String>,
    /// URL of the Iceberg REST catalog that serves the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub iceberg_endpoint: Option<String>,
    /// Fields of newer servers, which must reach the recipient.
    #[serde(flatten)]
    pub others: BTreeMap<String, Value>,
}

/// A token, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Token)]
pub struct TokenView {
    /// Token ID, a UUID.
    pub token_id: String,
    /// Free text.
    pub description: String,
    /// UUID of its share; absent for a named recipient's token outside a share's list.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub share_id: String,
    /// Name of that share.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub share_name: String,
    /// RFC 3339, UTC.
    pub created_at: String,
    /// RFC 3339, UTC; absent if it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Whether it has expired.
    pub expired: bool,
    /// Whether it expires within `delta_sharing.token_expiry_warning` and was not rotated.
    #[serde(default)]
    pub expires_soon: bool,
    /// `bearer`, `oauth` or `oidc`.
    #[serde(default, rename = "type")]
    #[schema(value_type = String)]
    pub token_type: TokenType,
    /// Name of its recipient; absent for the token of a single share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// The principal that created it.
    #[serde(default)]
    pub created_by: String,
    /// RFC 3339, UTC; absent if no use is recorded. It may lag by a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<String>,
    /// The client's IP address at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_used_from: Option<String>,
    /// When its activation link expires; absent without a link, and once that was used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link_expires_at: Option<String>,
    /// ID of the token that a rotation replaced it with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// The overlap that begins when the activation link of that token is used, such as `1d`; absent once it has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_overlap: Option<String>,
    /// Its rate limits.
    #[serde(default, skip_serializing_if = "Limits::is_empty")]
    pub limits: Limits,
    /// The policy of an `oidc` token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub federation: Option<Federation>,
    /// Rises with every change.
    #[serde(default)]
    pub revision: u64,
}

/// The tokens of a share or a recipient.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenList {
    /// Oldest first.
    pub tokens: Vec<TokenView>,
}
