//! When an automatic rebuild has given up a node's drives, the node stays a member, but running
//! nodes replace it as a voter.

use super::bootstrap::n_voters;
use lakeport_metadata::control::{ClusterMap, Node};
use lakeport_proto::control::NodeState;
use lakeport_types::NodeId;
use std::borrow::Cow;

/// Returns the map from which voters are planned, in which such nodes are marked as leaving. They
/// stay voters if the groups would otherwise have fewer.
pub(super) fn map_for_votes<'a>(map: &'a ClusterMap, control: &[NodeId]) -> Cow<'a, ClusterMap> {
    let stays = |node: &&Node| node.state != NodeState::NodeRemoved && node.leaving_since.is_none();
    let staying = map.nodes.values().filter(stays);
    let (gone, others): (Vec<&Node>, Vec<&Node>) = staying.partition(|n| map.is_node_given_up(n));
    let votes = |node: &&Node| {
        let mut groups = map.index_groups.values();
        control.contains(&node.id) || groups.any(|group| group.voters.contains(&node.id))
    };
    if !gone.iter().any(votes) || n_voters(others.len()) < n_voters(others.len() + gone.len()) {
        return Cow::Borrowed(map);
    }
    let mut changed = map.clone();
    for node in gone {
        let leaving = Node { leaving_since: Some(node.joined), ..node.clone() };
        changed.nodes.insert(node.id, leaving);
    }
    Cow::Owned(changed)
}

#[cfg(test)]
mod tests {
    use super::super::rows::{map, node};
    use super::*;
    use lakeport_metadata::control::{Drive, GIVEN_UP_AUTOMATICALLY};
    use lakeport_proto::control::{DriveRow, DriveState};

    /// Whether the voter plan treats node 1 as leaving after its only drive failed for `reason`.
    fn leaves(n_nodes: u64, state: NodeState, reason: &str) -> bool {
        let mut map = map([node(1, state)]);
        let others = (2..=n_nodes).map(|id| (NodeId(id), node(id, NodeState::NodeUp)));
        map.nodes.extend(others);
        let drive = Drive::try_from(DriveRow {
            drive_id: vec![1; 16].into(),
            node_id: 1,
            state: DriveState::DriveFailed.into(),
            reason: reason.to_owned(),
            ..DriveRow::default()
        });
        map.drives.extend(drive.map(|drive| (drive.id, drive)));
        let planned = map_for_votes(&map, &[NodeId(1)]);
        planned.nodes[&NodeId(1)].leaving_since.is_some()
    }

    #[test]
    fn votes_leave_a_node_that_was_given_up_while_others_can_take_them() {
        assert!(leaves(4, NodeState::NodeDown, GIVEN_UP_AUTOMATICALLY));
        assert!(!leaves(3, NodeState::NodeDown, GIVEN_UP_AUTOMATICALLY));
        assert!(!leaves(4, NodeState::NodeUp, GIVEN_UP_AUTOMATICALLY));
        assert!(!leaves(4, NodeState::NodeDown, "decommissioned by root"));
    }
}
