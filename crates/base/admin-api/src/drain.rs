//! Decommissioning of nodes and drives: a drain moves their data, and declaring them lost rebuilds it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Plan the drain of a node
    PLAN_NODE_DRAIN: Get "/nodes/{id}/drain", ServerInfo, () => LeavePlan;
    /// Drain a node, then remove it
    DRAIN_NODE: Post "/nodes/{id}/drain", DriveAdmin, LeaveOrder => LeavePlan, conditional;
    /// Plan the rebuild of a lost node
    PLAN_NODE_LOSS: Get "/nodes/{id}/lost", ServerInfo, () => LeavePlan;
    /// Declare a node and its drives permanently lost
    DECLARE_NODE_LOST: Post "/nodes/{id}/lost", DriveAdmin, LeaveOrder => LeavePlan, conditional;
    /// Cancel a node drain
    CANCEL_NODE_DRAIN: Post "/nodes/{id}/keep", DriveAdmin, () => (), conditional;
    /// Plan the drain of a drive
    PLAN_DRIVE_DRAIN: Get "/drives/{id}/drain", ServerInfo, () => LeavePlan;
    /// Drain a drive
    DRAIN_DRIVE: Post "/drives/{id}/drain", DriveAdmin, LeaveOrder => LeavePlan, conditional;
    /// Plan the rebuild of a lost drive
    PLAN_DRIVE_LOSS: Get "/drives/{id}/lost", ServerInfo, () => LeavePlan;
    /// Declare a failed drive lost
    DECLARE_DRIVE_LOST: Post "/drives/{id}/lost", DriveAdmin, LeaveOrder => LeavePlan, conditional;
    /// Cancel a drive drain
    CANCEL_DRIVE_DRAIN: Post "/drives/{id}/keep", DriveAdmin, () => (), conditional;
}

/// Options for applying a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LeaveOrder {
    /// Proceed despite obstacles that can be forced.
    #[serde(default)]
    pub force: bool,
}

/// The effect of removing a node or a drive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeavePlan {
    /// Revision of the node or drive, for the `If-Match` header.
    pub revision: u64,
    /// Whether this removal is already in progress.
    pub is_told: bool,
    /// Number of placement group positions to move or rebuild.
    pub positions: usize,
    /// Estimate of the bytes to write; null if unknown.
    #[schema(required)]
    pub bytes: Option<u64>,
    /// The nodes that receive the positions.
    pub takers: Vec<Taker>,
    /// The index groups whose voter moves to another node.
    pub index_groups: Vec<u32>,
    /// Whether a voter of the control group moves too.
    pub votes_in_control: bool,
    /// Further drive failures that are tolerated meanwhile; null if unknown.
    #[schema(required)]
    pub can_lose_drives: Option<u8>,
    /// Further node failures that are tolerated instead; null if unknown.
    #[schema(required)]
    pub can_lose_nodes: Option<u8>,
    /// Why the plan would be refused.
    pub obstacles: Vec<Obstacle>,
    /// Effects that do not prevent it. Its confirmation names them.
    pub notes: Vec<String>,
}

/// A node that receives positions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Taker {
    /// Node number.
    pub node: u64,
    /// How many it receives.
    pub positions: usize,
}

/// A failed safety check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Obstacle {
    /// Stable code for programs.
    pub code: String,
    /// The cause.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
    /// Whether `force` overrides it.
    pub can_be_forced: bool,
}

impl Obstacle {
    /// An obstacle that `force` overrides.
    pub fn new(code: &str, message: String, remedy: &str) -> Self {
        Self { code: code.to_owned(), message, remedy: remedy.to_owned(), can_be_forced: true }
    }

    /// An obstacle that can't be overridden.
    pub fn never(code: &str, message: String, remedy: &str) -> Self {
        Self { can_be_forced: false, ..Self::new(code, message, remedy) }
    }

    /// Whether it prevents a request with this `force`.
    pub fn blocks(&self, force: bool) -> bool {
        !(force && self.can_be_forced)
    }
}
