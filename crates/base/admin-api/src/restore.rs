//! Restores of objects and tables as of a time.

use crate::ReplicaAddress;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// Start to restore a key, prefix, table or bucket as of a time, or return the same restore if it is running
    START_RESTORE: Post "/restores", Restore, RestoreSpec => Restore;
    /// List the running restores and the latest finished ones
    LIST_RESTORES: Get "/restores", Restore, () => RestoreList;
    /// Show the progress or the result of a restore
    GET_RESTORE: Get "/restores/{id}", Restore, () => Restore;
    /// Cancel a restore; what it has restored stays
    CANCEL_RESTORE: Delete "/restores/{id}", Restore, () => ();
}

/// What to restore.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreSpec {
    /// `BUCKET`, `BUCKET/PREFIX/` or `BUCKET/KEY`. With `table`, its warehouse or bucket.
    pub path: String,
    /// `NAMESPACE/TABLE` of a table in the warehouse, or the folder of a Delta table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// A time in RFC 3339, a duration before now such as `5m`, or `latest` for what a replica has now.
    pub at: String,
    /// The name of the replica to read. The default is this store's recovery window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// An off-site backup to read that is no replica of this store. It needs `admin:Replication`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<ReplicaAddress>,
    /// Another destination, as `BUCKET[/PATH]`. It needs `s3:GetObject` on the source and `s3:PutObject` there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Only reports what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// Allows replacing and deleting newer objects that the bucket would not keep.
    #[serde(default)]
    pub overwrite: bool,
    /// Deletes the keys that were created after the time, except in tables.
    #[serde(default)]
    pub delete_newer: bool,
    /// A bucket that is created again also gets its lifecycle rules.
    #[serde(default)]
    pub with_lifecycle: bool,
    /// Restores rows and files that were deleted before a share gave access to them. It needs
    /// `admin:DeltaSharingUpdateShare` on all shares.
    #[serde(default)]
    pub widen_shares: bool,
}

open_enum! {
    /// How far a restore is.
    RestoreState {
        /// It is in progress.
        Running = "running",
        /// Everything is restored.
        Done = "done",
        /// Everything is restored except its `failures`.
        Incomplete = "incomplete",
        /// It stopped because of its `error`.
        Failed = "failed",
        /// It was cancelled.
        Cancelled = "cancelled",
    }
}

/// A restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Names it.
    pub id: String,
    /// How far it is.
    pub state: RestoreState,
    /// The path or table.
    pub subject: String,
    /// The time that it restores, in RFC 3339, or `latest`.
    pub at: String,
    /// When it started, in RFC 3339.
    pub started: String,
    /// Who started it.
    pub user: String,
    /// Whether it changes nothing.
    pub dry_run: bool,
    /// Why it stopped, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What it has done, or would do.
    pub report: RestoreReport,
}

/// Restores, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RestoreList {
    /// The restores.
    pub restores: Vec<Restore>,
}

/// The counts are complete. A list has at most 1,000 entries, and may have fewer after a restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreReport {
    /// Objects that were written.
    pub restored: u64,
    /// Their size.
    pub bytes: u64,
    /// Those of them that took the place of another object.
    pub replaced: u64,
    /// Objects that were there already.
    pub unchanged: u64,
    /// Keys that were created after the time, and stay.
    pub newer: u64,
    /// Such keys that were deleted.
    pub deleted: u64,
    /// Objects and tables that were not restored.
    pub failed: u64,
    /// The changes.
    pub items: Vec<RestoreItem>,
    /// What was not restored.
    pub failures: Vec<RestoreFailure>,
    /// What else the operator should know.
    pub notes: Vec<String>,
    /// The former `policy` and `lifecycle` of a bucket that was created again, if they were not restored in full.
    pub withheld: BTreeMap<String, String>,
}

/// One change of a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RestoreItem {
    /// The bucket, `BUCKET/KEY` or table.
    pub name: String,
    /// Such as `create`, `restore`, `replace` or `delete`.
    pub action: String,
}

/// Something that a restore has left.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RestoreFailure {
    /// `BUCKET/KEY`, or a table.
    pub name: String,
    /// The cause, and what to do.
    pub error: String,
}
