//! Recovery windows of buckets, and erasures of what they retain.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show a bucket's recovery window; `admin:RecoveryWindow` or `s3:ListBucketVersions` on it also permits this
    GET_RECOVERY_WINDOW: Get "/buckets/{name}/recovery-window", DataUsageInfo, () => RecoveryWindow;
    /// Set or end a bucket's recovery window
    PUT_RECOVERY_WINDOW: Put "/buckets/{name}/recovery-window", RecoveryWindow, RecoveryWindowSpec => RecoveryWindow;
    /// List the recovery windows that the caller may see, also those of deleted buckets
    LIST_RECOVERY_WINDOWS: Get "/recovery-windows", DataUsageInfo, () => RecoveryWindows;
    /// Erase the retained versions of a key, prefix or deleted bucket, here and on all replicas
    CREATE_ERASURE: Post "/buckets/{name}/erasures", RecoveryWindow, ErasureSpec => Erasure;
    /// Erase all traces of a table's deleted files; also needs `s3:PutObject` and `s3:DeleteObjectVersion` on its files
    ERASE_TABLE: Post "/buckets/{name}/table-erasures", RecoveryWindow, TableErasureSpec => TableErasure;
    /// List erasures, with the replicas that still have to do them
    LIST_ERASURES: Get "/erasures", RecoveryWindow, () => Erasures;
}

/// A recovery window to set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecoveryWindowSpec {
    /// Up to 365 days; 0 ends it. What is older is released.
    pub seconds: u64,
}

/// How long a bucket keeps what is deleted or overwritten, at this site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryWindow {
    /// Bucket name.
    pub bucket: String,
    /// When the bucket was deleted, in RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<String>,
    /// The period in force; 0 if there is none.
    pub seconds: u64,
    /// The bucket's own setting. It is shorter if the period is that of a standby.
    pub own_seconds: u64,
    /// The earliest time that can be restored, in RFC 3339; absent without a window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_from: Option<String>,
    /// Later times that can't be restored.
    pub gaps: Vec<RecoveryGap>,
    /// When it last gave way for lack of space, in RFC 3339, while it is shorter than its period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gave_way_at: Option<String>,
    /// Size of what it holds, before erasure coding.
    pub held_bytes: u64,
    /// Versions and delete markers that it holds.
    pub held_versions: u64,
}

/// A time during which a standby did not get every change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryGap {
    /// RFC 3339, UTC.
    pub from: String,
    /// RFC 3339, UTC.
    pub to: String,
}

/// Recovery windows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryWindows {
    /// In name order.
    pub windows: Vec<RecoveryWindow>,
}

/// What to erase, in all buckets that have or had the name. It needs either `key` or `prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ErasureSpec {
    /// One key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// All keys that begin so. An empty one also removes deleted buckets with their settings and keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Spare the bucket that has the name now. Required for a deleted bucket that only replicas have.
    #[serde(default)]
    pub only_deleted: bool,
}

/// An erasure of retained versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Erasure {
    /// The same at all sites.
    pub id: u64,
    /// Bucket name.
    pub bucket: String,
    /// The key, if it names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The prefix otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// It spares the bucket that had the name then.
    pub only_deleted: bool,
    /// It covers what was removed by this time, in RFC 3339.
    pub at: String,
    /// This store has done it.
    pub done_here: bool,
    /// The replicas that still have to do it.
    pub pending_replicas: Vec<String>,
    /// This store and all its replicas have done it, so nobody can read the versions. See `remains` for their bytes.
    pub complete: bool,
    /// Where erased bytes may still be. When it is empty, they are gone.
    #[serde(default)]
    pub remains: Vec<Remainder>,
    /// Versions and delete markers that this request has erased in this store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erased_versions: Option<u64>,
    /// Their size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erased_bytes: Option<u64>,
    /// What this request has left.
    pub warnings: Vec<lakeport_diagnostics::Warning>,
}

/// Bytes that an erasure has not removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Remainder {
    /// Who keeps them.
    pub holder: crate::Holder,
    /// Why, and what removes them.
    pub reason: String,
}

/// The unfinished erasures, and the last 1,000 finished ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Erasures {
    /// Oldest first.
    pub erasures: Vec<Erasure>,
}

/// A table of a bucket or warehouse. It needs either `location`, or `namespace` and `table`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TableErasureSpec {
    /// The folder of a Delta table.
    pub location: Option<String>,
    /// The levels of an Iceberg table's namespace.
    pub namespace: Vec<String>,
    /// Its name.
    pub table: Option<String>,
    /// What the caller could not rewrite or delete beforehand. The erasure is then never reported as complete.
    pub left: Vec<String>,
    /// Abort the incomplete multipart uploads in the table's folder.
    pub uncommitted: bool,
    /// Change nothing.
    pub dry_run: bool,
}

/// The result of erasing a table's deleted files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableErasure {
    /// Commits, checkpoints and manifests that have lost statistics or predicates. A dry run does not count them.
    pub redacted_files: u64,
    /// Noncurrent versions in the table's folders that were deleted, or would be.
    pub deleted_versions: u64,
    /// What stays until its owner acts, and then erases again.
    pub left: Vec<String>,
    /// One for each folder of the table; none in a dry run.
    pub erasures: Vec<Erasure>,
    /// What it means for each recipient that has the table with its history.
    #[serde(default)]
    pub readers: Vec<ErasureReader>,
    /// The further recipients that must reload, which the caller may not see.
    #[serde(default)]
    pub hidden_reloads: u64,
}

open_enum! {
    /// Whether a recipient can go on reading a table's changes after an erasure.
    ErasureOutcome {
        /// All changes that it has not read stay readable.
        Continues = "continues",
        /// It needs erased rows or files, and must read the table again.
        MustReload = "mustReload",
        /// The store does not know how far it has read.
        Unknown = "unknown",
    }
}

/// A recipient of a table that is erased. Its versions are the table's own numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErasureReader {
    /// The share's name.
    pub share: String,
    /// The table in that share, as `SCHEMA/NAME`.
    pub table: String,
    /// The recipient's name. Absent for the share's own tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// Whether it can go on.
    pub outcome: ErasureOutcome,
    /// The version after the last one that it was given, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_version: Option<u64>,
    /// The first version from which its changes are known to stay readable.
    pub readable_from: u64,
    /// Why, for people.
    pub reason: String,
}
