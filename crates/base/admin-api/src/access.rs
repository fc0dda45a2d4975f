//! The access that a shared table, a recipient or an identity gives, and its changes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Not;
use utoipa::ToSchema;

open_enum! {
    /// What gives access.
    AccessObject {
        /// A share.
        Share = "share",
        /// A table of a share, named `SCHEMA.TABLE`.
        Table = "table",
        /// A shared namespace or prefix, named `SCHEMA.*`.
        Source = "source",
        /// A volume of a share, named `SCHEMA.VOLUME`.
        Volume = "volume",
        /// A named recipient.
        Recipient = "recipient",
        /// A recipient's permission to read a share, with the share's name and ID.
        Grant = "grant",
        /// A token, named by its ID.
        Token = "token",
        /// A user.
        User = "user",
        /// A group of users.
        Group = "group",
        /// The grant of a user or group on a table or namespace, named by the path of that.
        TableGrant = "tableGrant",
        /// An access key, named by its ID.
        AccessKey = "accessKey",
        /// A policy.
        Policy = "policy",
        /// The policy of a bucket, named by the bucket.
        BucketPolicy = "bucketPolicy",
        /// An identity provider.
        IdentityProvider = "identityProvider",
        /// The legal hold or retention of an object version, named `BUCKET/KEY`, with the version ID.
        ObjectLock = "objectLock",
    }
}

/// The access that one object gives. Fields that do not apply to it, or are off, are absent. A digest is `sha256:` and
/// the hexadecimal SHA-256 of a text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Access {
    /// Never in JSON.
    #[serde(skip)]
    pub unrecorded: crate::Unrecorded,
    /// `s3://BUCKET/PATH`, `WAREHOUSE/NAMESPACE/TABLE` or `WAREHOUSE/NAMESPACE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The UUID of an Iceberg table; for a lock or a bucket policy, the ID of its bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    /// The ID of the source's bucket. A later bucket of the same name has another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket_id: Option<u64>,
    /// Whether nothing is served, because the Iceberg table was dropped or a bucket was deleted.
    #[serde(skip_serializing_if = "Not::not")]
    pub closed: bool,
    /// The only columns that are shared.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// Columns that are not shared.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded_columns: Vec<String>,
    /// Masks by column.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub masks: BTreeMap<String, String>,
    /// When a share publishes commits, unless it does at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<String>,
    /// The version of a table that was last published by hand.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub published_version: Option<u64>,
    /// A recipient's properties, each as the digest of its values in a JSON array.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    /// Digest of the row filter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row_filter: Option<String>,
    /// Digest of the partition filter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition_filter: Option<String>,
    /// Digest of what the names in the columns and filters refer to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<String>,
    /// Whether earlier versions and changes are shared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<bool>,
    /// The first version that is shared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_version: Option<u64>,
    /// Whether recipients get copies without deleted rows and dropped columns.
    #[serde(skip_serializing_if = "Not::not")]
    pub rewrite: bool,
    /// Whether recipients get credentials for the table's folder.
    #[serde(skip_serializing_if = "Not::not")]
    pub directory_access: bool,
    /// Folders outside the table whose files it may list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_locations: Vec<String>,
    /// Whether a later table of the same name is shared in its place.
    #[serde(skip_serializing_if = "Not::not")]
    pub by_name: bool,
    /// Patterns of the tables that a namespace or prefix does not share.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// The named recipient of a grant or token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// False for a suspended recipient, and a disabled identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// The only addresses that a recipient may connect from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_addresses: Vec<String>,
    /// When a token, an access key or a retention ends: RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The OIDC issuer of a token or an identity provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Patterns of the subjects that are accepted from it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<String>,
    /// The owner of an access key or a share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The terms of a grant on a table or namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table_grant: Option<GrantedAccess>,
    /// Attached policies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<String>,
    /// A user's groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The JSON of a policy, a bucket policy or an access key's policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Digest of a policy's JSON, or of an access key's encrypted secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// Whether the legal hold is on; absent in a change of the retention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<bool>,
    /// `GOVERNANCE` or `COMPLIANCE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_mode: Option<String>,
}

/// Who has a grant, on what, and for what.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GrantedAccess {
    /// The user who has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The group that has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Warehouse name.
    pub warehouse: String,
    /// The levels of the namespace; absent if it is on a table.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespace: Vec<String>,
    /// The UUID of the table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table_id: Option<String>,
    /// Whether it allows writing besides reading.
    pub write: bool,
}

/// The access that one object gave before a change, and gives after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessChange {
    /// What kind of object it is.
    pub object: AccessObject,
    /// Its name.
    pub name: String,
    /// Its ID, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Absent if it was created, and for a lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Access>,
    /// Absent if it was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Access>,
    /// How it widens the access of recipients or grantees, in words.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub widens: Vec<String>,
}

/// What a change would do to access.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Plan {
    /// What it would grant, including whatever can't be shown to grant nothing.
    pub widens: Vec<String>,
    /// What it would withdraw.
    pub narrows: Vec<String>,
    /// What stored data it would delete, as a shorter retention does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deletes: Vec<String>,
    /// What the change needs a confirmation for: the message of its `ConfirmationRequired`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consequences: Vec<String>,
    /// Whose access would change, such as `recipient acme`. Those that the caller may not list are only counted.
    pub affected: Vec<String>,
    /// The objects before and after, if the caller may read them. New objects will get other IDs.
    pub changes: Vec<AccessChange>,
    /// How a declaration differs from the store: the `changes` that a declarative request would return.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<crate::ConfigChange>,
    /// The warnings that the change would return.
    pub warnings: Vec<lakeport_diagnostics::Warning>,
    /// The notes that the change would return.
    pub notes: Vec<String>,
    /// The causes of those warnings, for programs.
    pub diagnostics: Vec<lakeport_diagnostics::Diagnostic>,
}

/// One way in which one recipient can read a source table now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceReader {
    /// Share name.
    pub share: String,
    /// Schema name.
    pub schema: String,
    /// The name of the table or volume in the share.
    pub table: String,
    /// `table`; or, for the table's files, `volume`, `directoryAccess` or `allowedLocation`.
    pub through: String,
    /// What that table or volume gives.
    pub access: Access,
    /// The recipient's name, or `token:ID`; absent if the share has no recipient.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// The description of a token that has no named recipient.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Why it can't read at present: `closed`, `no recipient`, `suspended` or `no valid token`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
}
