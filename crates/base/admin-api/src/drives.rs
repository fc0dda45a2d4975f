//! The drives of a cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show a drive
    GET_DRIVE: Get "/drives/{id}", ServerInfo, () => Drive;
    /// Add an empty drive to a running node
    ADD_DRIVE: Post "/nodes/{id}/drives", DriveAdmin, NewDrive => DriveAdded;
    /// Attach a drive of a dead node, with its data, to a running node
    ATTACH_DRIVE: Post "/nodes/{id}/drives/attach", DriveAdmin, NewDrive => DriveAdded;
    /// Replace a failed drive with the empty one mounted in its place
    REPLACE_DRIVE: Post "/drives/{id}/replace", DriveAdmin, () => DriveReplaced;
    /// Remove an empty drive
    REMOVE_DRIVE: Delete "/drives/{id}", DriveAdmin, () => ();
}

open_enum! {
    /// The state of a drive.
    DriveState {
        /// It is in use.
        Ok = "ok",
        /// It or its node is unreachable.
        Down = "down",
        /// Its data is considered lost.
        Failed = "failed",
        /// Its data is being moved to other drives.
        Draining = "draining",
        /// Another drive has taken its place.
        Replaced = "replaced",
        /// It has left the cluster.
        Removed = "removed",
    }
}

/// A drive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Drive {
    /// Drive ID, a UUID.
    pub id: String,
    /// Number of its node.
    pub node: u64,
    /// Mount point on that node.
    pub path: String,
    /// Its state.
    pub state: DriveState,
    /// Why it is in this state; may be empty.
    pub reason: String,
    /// When it entered this state: RFC 3339, UTC.
    pub since: String,
    /// Its capacity.
    pub capacity_bytes: u64,
    /// Free space; absent if the drive can't be reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// Equal for drives on one file system, whose capacity and free space count once; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_system: Option<String>,
    /// Whether it is the directory of a witness, which holds no objects and adds no capacity; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// Number of placement group positions on it.
    pub positions: usize,
}

/// A drive to add or attach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewDrive {
    /// Absolute path of its mount point on the node.
    pub path: String,
}

/// A drive that was added or attached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DriveAdded {
    /// Drive ID.
    pub id: String,
}

/// The result of replacing a drive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DriveReplaced {
    /// ID of the new drive.
    pub replaced_by: String,
}
