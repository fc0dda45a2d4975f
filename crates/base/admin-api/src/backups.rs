//! Backups of the metadata, the steps after a restore, and the sealing key.

use lakeport_diagnostics::Warning;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show the configuration and the latest results of backups
    GET_BACKUP_STATUS: Get "/backup", Backup, () => BackupStatus;
    /// Configure backups
    CONFIGURE_BACKUP: Put "/backup", Backup, BackupSpec => BackupStatus;
    /// Stop making backups, and forget their location
    DISABLE_BACKUP: Delete "/backup", Backup, () => ();
    /// List the backups of this store
    LIST_BACKUPS: Get "/backups", Backup, () => BackupList;
    /// Start a backup
    CREATE_BACKUP: Post "/backups", Backup, () => BackupStarted;
    /// Delete the backups of an earlier key, and list those that were deleted
    DELETE_BACKUPS_OF_KEY: Delete "/backup/keys/{id}", Backup, () => BackupList;
    /// Read the manifest of a backup
    GET_BACKUP_MANIFEST: Get "/backups/{id}/manifest", Backup, () => BackupFile;
    /// Read an encrypted part of a backup
    GET_BACKUP_PART: Get "/backups/{id}/parts/{number}", Backup, () => BackupFile;
    /// Find objects whose shards or master key are gone, and invalid tables, one page at a time
    CHECK_OBJECTS: Post "/restore/check", Backup, ObjectCheck => ObjectCheckPage;
    /// Confirm a restore, so that space is reclaimed again
    CONFIRM_RESTORE: Post "/restore/confirm", Backup, () => ();
    /// Rotate the key that seals the store's secrets
    ROTATE_SEALING_KEY: Post "/sealing-key", KeyRotate, () => SealingKeyRotated;
}

/// Where and when to make backups. It replaces the whole configuration.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupSpec {
    /// An absolute path on the nodes, or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// The encrypting half of the backup key, as 128 hexadecimal digits.
    pub recipient: String,
    /// Accept another key than the one that backups have used so far. Earlier backups still need their own key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace_key: bool,
    /// Interval of scheduled backups, or `off`. The default is `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Number of backups to keep. The default is 24.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    /// `http(s)://HOST[:PORT]`; required for S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The S3 region. The default is `us-east-1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Required for S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// Required for S3. It is stored sealed, and never returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<String>,
}

impl BackupSpec {
    /// Number of backups to keep if `keep` is absent.
    pub const DEFAULT_KEEP: u32 = 24;
}

/// The configuration of backups, without its secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupConfig {
    /// A path, or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// The S3 endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The S3 region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// ID of the backup key.
    pub key_id: String,
    /// Interval of scheduled backups; absent without a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Number of backups that are kept.
    pub keep: u32,
}

/// The configuration and the latest results of backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// Absent if backups are not configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<BackupConfig>,
    /// When the next scheduled backup is due: RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_at: Option<String>,
    /// The backup in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running: Option<BackupRun>,
    /// The latest backup that succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<BackupRun>,
    /// The latest backup that failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<BackupRun>,
    /// The restore that waits for confirmation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_restore: Option<PendingRestore>,
    /// Absent if backups are not configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coverage: Option<BackupCoverage>,
    /// For the `If-Match` header of an update; 0 if backups were never configured.
    #[serde(default)]
    pub revision: u64,
}

/// What backups protect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupCoverage {
    /// What a backup contains, for people.
    pub contents: String,
    /// Until when deleted objects of the latest backup keep their shards, unless a later backup succeeds or drives
    /// fill up: RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards_until: Option<String>,
    /// Why a restore may lack objects, each with a remedy.
    pub warnings: Vec<Warning>,
}

/// One attempt at a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupRun {
    /// Backup ID. IDs sort by time.
    pub id: String,
    /// RFC 3339, UTC.
    pub started_at: String,
    /// The node that makes it.
    pub node: u64,
    /// Why it failed, or why old backups were not deleted after it succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A restore that the operator has not confirmed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PendingRestore {
    /// Backup ID.
    pub backup: String,
    /// RFC 3339, UTC.
    pub restored_at: String,
}

/// A backup that has started. The status shows its result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStarted {
    /// Backup ID.
    pub id: String,
}

/// A backup, as its manifest describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Backup ID.
    pub id: String,
    /// It has every change that was acknowledged before this time: RFC 3339, UTC.
    pub created_at: String,
    /// Number of object versions.
    pub objects: u64,
    /// Size of its parts.
    pub bytes: u64,
    /// ID of the key that decrypts it.
    pub key_id: String,
    /// Why its manifest can't be read. All but the ID is empty then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Backups in the configured location.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupList {
    /// Oldest first.
    pub backups: Vec<Backup>,
}

/// A file of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupFile {
    /// Base64; absent if there is no such file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

/// Where a check of objects goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectCheck {
    /// From the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// One page of a check of objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectCheckPage {
    /// Object versions checked.
    pub checked: u64,
    /// Those that are readable, but have shards missing or unreachable.
    pub degraded: u64,
    /// Those that can't be read.
    pub unreadable: Vec<UnreadableObject>,
    /// Deleted or overwritten versions that are retained for a share or a recovery window, and can't be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable_retained: Vec<UnreadableObject>,
    /// Delta tables, Iceberg tables and views found. They follow all objects.
    #[serde(default)]
    pub tables: u64,
    /// Those whose latest version has damaged metadata, or a file that is missing or lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub invalid_tables: Vec<TableProblem>,
    /// Those that the server could not check, and that may be valid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked_tables: Vec<TableProblem>,
    /// Whether this is the last page of the tables.
    #[serde(default)]
    pub tables_complete: bool,
    /// Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A table that is invalid, or could not be checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableProblem {
    /// `BUCKET/FOLDER` or `WAREHOUSE/NAMESPACE/NAME`.
    pub table: String,
    /// `delta` or `iceberg`.
    pub format: String,
    /// The first problem that was found.
    pub problem: String,
}

/// An object version with too few shards, or without its master key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnreadableObject {
    /// Bucket name.
    pub bucket: String,
    /// Object key.
    pub key: String,
    /// Version ID, or `null`.
    pub version_id: String,
    /// True if its shards are gone; false if drives that are down may still have enough.
    pub lost: bool,
    /// True if its master key is missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_key: bool,
}

/// The result of rotating the sealing key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SealingKeyRotated {
    /// ID of the new key.
    pub key_id: String,
    /// Nodes that have not yet deleted the old key from all drives. They keep trying.
    pub nodes_behind: Vec<u64>,
}
