//! Bearer tokens of a share's recipients.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// Create a token; only this response has its secret
    CREATE_TOKEN: Post "/shares/{share}/tokens", DeltaSharingCreateToken, TokenRequest => TokenIssued;
    /// List tokens of a share, without secrets
    LIST_TOKENS: Get "/shares/{share}/tokens", DeltaSharingListTokens, () => TokenList;
    /// Revoke a token and its URLs
    DELETE_TOKEN: Delete "/tokens/{id}", DeltaSharingDeleteToken, () => ();
}

/// A token to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenRequest {
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Lifetime, such as `90d`, `24h` or `30m` (default: never expires).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
}

/// A new token. Its secret can't be retrieved later.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenIssued {
    /// Token ID, a UUID.
    pub token_id: String,
    /// The secret.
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
}

/// A Delta Sharing profile file.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Profile {
    /// Version of the file format.
    pub share_credentials_version: u32,
    /// URL of the Delta Sharing API.
    pub endpoint: String,
    /// The secret.
    pub bearer_token: String,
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
    /// UUID of its share.
    pub share_id: String,
    /// Name of its share.
    pub share_name: String,
    /// RFC 3339, UTC.
    pub created_at: String,
    /// RFC 3339, UTC; absent if it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Whether it has expired.
    pub expired: bool,
}

/// The tokens of a share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenList {
    /// Oldest first.
    pub tokens: Vec<TokenView>,
}
