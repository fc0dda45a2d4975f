//! Access keys of users and of the root.

use crate::PolicyDocument;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

routes! {
    /// Create an access key of a user or of `root`; only this response has its secret
    CREATE_ACCESS_KEY: Post "/users/{name}/keys", CreateAccessKey, AccessKeySpec => AccessKeyIssued, planned;
    /// List the access keys of a user or of `root`
    LIST_ACCESS_KEYS: Get "/users/{name}/keys", ListAccessKeys, () => AccessKeyList;
    /// Show an access key with its policy
    GET_ACCESS_KEY: Get "/keys/{id}", ListAccessKeys, () => AccessKey;
    /// Set the policy of an access key; also needs the permissions to create that key
    PUT_ACCESS_KEY_POLICY: Put "/keys/{id}/policy", UpdateAccessKey, PolicyDocument => (), planned;
    /// Remove the policy of an access key; also needs the permissions to create that key
    DELETE_ACCESS_KEY_POLICY: Delete "/keys/{id}/policy", UpdateAccessKey, () => (), planned;
    /// Enable or disable an access key
    SET_ACCESS_KEY_STATUS: Put "/keys/{id}/status", UpdateAccessKey, AccessKeyStatus => (), planned;
    /// Remove an access key
    DELETE_ACCESS_KEY: Delete "/keys/{id}", RemoveAccessKey, () => (), planned;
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
    /// The key may do only what both its owner and this policy allow. Without it, all that its owner may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<PolicyDocument>, nullable = false)]
    pub policy: Option<Value>,
}

/// A new access key. Its secret can't be retrieved later.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessKeyIssued {
    /// Access key ID.
    pub access_key: String,
    /// Secret key.
    #[schema(format = Password)]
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

/// An access key, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessKey {
    /// Access key ID.
    pub access_key: String,
    /// The user who owns it, or `root`.
    pub user: String,
    /// Whether requests signed with it are accepted.
    pub enabled: bool,
    /// Free text.
    pub description: String,
    /// RFC 3339, UTC.
    pub created_at: String,
    /// RFC 3339, UTC; absent if it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The key may do only what both its owner and this policy allow. Without it, all that its owner may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<PolicyDocument>, nullable = false)]
    pub policy: Option<Value>,
    /// For the `If-Match` header of an update.
    #[serde(default)]
    pub revision: u64,
}

/// The access keys of one owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessKeyList {
    /// In order of their IDs.
    pub keys: Vec<AccessKey>,
}
