//! Scheduled compaction and checkpoints of a share's Delta tables.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show the scheduled maintenance of a share's Delta tables
    GET_SHARE_MAINTENANCE: Get "/shares/{share}/maintenance", DeltaSharingGetShare, () => ShareMaintenance;
}

/// The maintenance of a share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShareMaintenance {
    /// The tables that have a maintenance interval.
    pub tables: Vec<TableMaintenance>,
}

/// The schedule of one table, and its last run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableMaintenance {
    /// Its schema in the share.
    pub schema: String,
    /// Its name in the share.
    pub name: String,
    /// Time between two runs. A table that has not changed is skipped.
    pub interval_seconds: u64,
    /// Of the last run.
    pub state: MaintenanceState,
    /// RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// Files that compaction replaced.
    pub removed_files: u64,
    /// Their bytes.
    pub removed_bytes: u64,
    /// Files in their place.
    pub added_files: u64,
    /// Replaced files whose footer older Parquet readers reject, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repaired_files: Option<u64>,
    /// The version of the checkpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// Why it failed, or what it left undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

open_enum! {
    /// The state of a table's last maintenance run.
    MaintenanceState {
        /// There was none yet.
        Pending = "pending",
        /// It has not ended, or its node stopped.
        Running = "running",
        /// It ended without an error.
        Succeeded = "succeeded",
        /// It ended with an error.
        Failed = "failed",
    }
}
