//! Master keys of encryption at rest.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List master keys
    LIST_MASTER_KEYS: Get "/kms/keys", KmsKeyStatus, () => MasterKeyList;
    /// Create a master key
    CREATE_MASTER_KEY: Put "/kms/keys/{name}", KmsCreateKey, () => ();
    /// Add a version to a master key, and rewrap the bucket keys under it
    ROTATE_MASTER_KEY: Post "/kms/keys/{name}/rotate", KeyRotate, MasterKeyRotation => MasterKeyRotated;
    /// Give up the missing versions of a master key, and the objects that need them
    FORGET_MASTER_KEY: Post "/kms/keys/{name}/forget", KeyRotate, () => MasterKeyForgotten;
    /// Fetch the bucket keys whose master keys are missing from a replica
    RECOVER_BUCKET_KEYS: Post "/replication/replicas/{name}/recover-keys", KeyRotate, () => BucketKeysRecovered;
}

/// A master key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MasterKey {
    /// Its name, which is the key ID of SSE-KMS.
    pub name: String,
    /// Its newest version.
    pub version: u64,
    /// `ok`; `missing` if the KMS lacks a version that the store needs; `unknown` if one can't be tested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The versions that the store needs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needed: Vec<MasterKeyVersion>,
}

/// A version of a master key that the store needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MasterKeyVersion {
    /// Its number.
    pub version: u64,
    /// The first 16 hexadecimal digits of the key's SHA-256; absent for a key in Vault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Buckets whose key it wraps.
    pub buckets: u64,
    /// `ok`, `missing` or `unknown`.
    pub state: String,
    /// Why it is not `ok`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// What was given up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MasterKeyForgotten {
    /// The master key.
    pub name: String,
    /// Buckets whose key a missing version had wrapped.
    pub buckets: u64,
}

/// The master keys, and where they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MasterKeyList {
    /// `key-file` or `vault`.
    pub provider: String,
    /// The key file of the node that responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<String>,
    /// Sorted by name.
    pub keys: Vec<MasterKey>,
    /// Why the store may need more versions than are listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// How to rotate a master key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MasterKeyRotation {
    /// Add no version: only rewrap with the newest one.
    #[serde(default)]
    pub rewrap_only: bool,
}

/// A complete rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MasterKeyRotated {
    /// The master key.
    pub name: String,
    /// Buckets whose key was rewrapped.
    pub buckets: u64,
}

/// The result of fetching bucket keys from a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketKeysRecovered {
    /// Buckets that got a key back.
    pub recovered: Vec<String>,
    /// Buckets with a forgotten key that the replica lacks too.
    pub missing: Vec<String>,
}
