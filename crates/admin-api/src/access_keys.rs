//! Access keys of users.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Create an access key; only this response has its secret
    CREATE_ACCESS_KEY: Post "/users/{name}/keys", CreateAccessKey, AccessKeySpec => AccessKeyIssued;
    /// Enable or disable an access key
    SET_ACCESS_KEY_STATUS: Put "/keys/{id}/status", UpdateAccessKey, AccessKeyStatus => ();
    /// Remove an access key
    DELETE_ACCESS_KEY: Delete "/keys/{id}", RemoveAccessKey, () => ();
}

/// An access key to create.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessKeySpec {
    /// Access key ID (default: generated).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// Secret key of at least 8 characters (default: generated).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<String>,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Lifetime, such as `90d` (default: never expires).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
}

/// A new access key. Its secret can't be retrieved later.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessKeyIssued {
    /// Access key ID.
    pub access_key: String,
    /// Secret key.
    pub secret_key: String,
    /// The user who owns it.
    pub user: String,
    /// RFC 3339, UTC; absent if it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// The status to give an access key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessKeyStatus {
    /// Whether requests signed with it are accepted.
    pub enabled: bool,
}
