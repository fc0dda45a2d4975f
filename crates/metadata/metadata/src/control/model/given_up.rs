//! Drives and nodes that an automatic rebuild has given up.

use super::map::{ClusterMap, Drive, Node};
use lakeport_proto::control::{DriveState, NodeState};

/// Begins the reason of a failed drive that no operator gave up. It is stored, so it must not change.
pub const GIVEN_UP_AUTOMATICALLY: &str = "given up automatically";

impl Drive {
    /// Whether it was given up after an outage, and is readmitted if it returns.
    pub fn is_given_up_automatically(&self) -> bool {
        self.state == DriveState::DriveFailed && self.reason.starts_with(GIVEN_UP_AUTOMATICALLY)
    }
}

impl Node {
    /// Whether committed state says that it responds.
    pub fn is_up(&self) -> bool {
        self.state == NodeState::NodeUp
    }
}

impl ClusterMap {
    /// Whether a node is down, and an automatic rebuild has given up the drives that it had left.
    pub fn is_node_given_up(&self, node: &Node) -> bool {
        let drives = || self.drives.values().filter(|drive| drive.node == node.id);
        node.state == NodeState::NodeDown
            && drives().any(Drive::is_given_up_automatically)
            && drives().all(Drive::is_given_up)
    }
}
