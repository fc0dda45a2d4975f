//! The status of the metadata groups, as reported by their leaders.

use super::redundancy::{is_up, majority, metadata_groups};
use async_trait::async_trait;
use futures::future::join_all;
use lakeport_metadata::Plane;
use lakeport_metadata::control::ClusterMap;
use lakeport_types::{IndexGroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// The voters that lag behind their group's leader, and so do not count towards its quorum.
pub type Behind = HashSet<(Plane, NodeId)>;

/// The actual voters of the index groups that run on a minority of the voters in the map.
pub type RecoveredVoters = BTreeMap<IndexGroupId, Vec<NodeId>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// `None` for the control group.
    pub index_group: Option<u32>,
    pub leader: u64,
    /// If two nodes claim to lead a group, the report with the higher term wins.
    pub term: u64,
    pub voters: Vec<u64>,
    pub behind: Vec<u64>,
}

/// Sends requests to the leaders of metadata groups.
///
/// An `Err` explains to the operator why a node did not reply. The node may still have acted.
#[async_trait]
pub trait GroupBoard: Send + Sync + 'static {
    /// Returns the status of the groups that `node` leads.
    async fn led_by(&self, node: NodeId) -> Result<Vec<GroupStatus>, String>;

    /// Asks `leader` to transfer the leadership of a group. `Some` holds the reason for a refusal.
    async fn hand_on(
        &self,
        leader: NodeId,
        group: Plane,
        to: NodeId,
    ) -> Result<Option<String>, String>;

    /// Asks the control leader to replace a voter. `Some` holds the reason for a refusal.
    async fn exchange_vote(
        &self,
        leader: NodeId,
        from: NodeId,
        to: NodeId,
    ) -> Result<Option<String>, String>;
}

/// The status of every group whose leader is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatuses(BTreeMap<Option<u32>, GroupStatus>);

impl GroupStatuses {
    /// Queries every node that is up and is a voter of some group.
    pub async fn ask(board: &dyn GroupBoard, map: &ClusterMap, control_voters: &[NodeId]) -> Self {
        let index_groups = map.index_groups.values();
        // A former voter may lead its group until the membership change is complete.
        let voters = index_groups.flat_map(|group| group.voters.iter().chain(&group.former_voters));
        let voters: BTreeSet<NodeId> = voters.chain(control_voters).copied().collect();
        let requested = voters.into_iter().filter(|node| is_up(*node, map));
        let answers = join_all(requested.map(|node| board.led_by(node))).await;
        let mut statuses = Self::default();
        // Errors are ignored: such a node will be marked down, or another one leads its groups.
        for found in answers.into_iter().flatten().flatten() {
            statuses.record(found);
        }
        // A voter in the map that has not joined the Raft group yet cannot help form a quorum.
        for group in map.index_groups.values() {
            if let Some(found) = statuses.0.get_mut(&Some(group.id.0)) {
                let named = group.voters.iter().map(|node| node.0);
                let new: Vec<u64> = named.filter(|n| !found.voters.contains(n)).collect();
                found.behind.extend(new);
            }
        }
        statuses
    }

    fn record(&mut self, found: GroupStatus) {
        let known = self.0.get(&found.index_group);
        if known.is_none_or(|known| known.term < found.term) {
            self.0.insert(found.index_group, found);
        }
    }

    pub(super) fn get(&self, group: Plane) -> Option<&GroupStatus> {
        self.0.get(&group.number())
    }

    /// Returns the groups that no leader reported on.
    pub fn unknown(&self, map: &ClusterMap, control_voters: &[NodeId]) -> Vec<Plane> {
        let groups = metadata_groups(map, control_voters).map(|(group, _)| group);
        groups.filter(|group| self.get(*group).is_none()).collect()
    }

    /// `lakeport recover` removes lost voters from a Raft group, but the map lists them until they
    /// rejoin or are declared lost.
    pub fn recovered_voters(&self, map: &ClusterMap) -> RecoveredVoters {
        let recovered = map.index_groups.values().filter_map(|group| {
            let actual = self.get(Plane::Index(group.id))?.voters.iter();
            let actual: Vec<NodeId> = actual.copied().map(NodeId).collect();
            (actual.len() < majority(&group.voters)).then_some((group.id, actual))
        });
        recovered.collect()
    }

    pub fn behind(&self) -> Behind {
        let behind = self.0.values().flat_map(|group| {
            let plane = Plane::of_number(group.index_group);
            let nodes = group.behind.iter();
            nodes.map(move |node| (plane, NodeId(*node)))
        });
        behind.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(index_group: Option<u32>, leader: u64, term: u64, behind: &[u64]) -> GroupStatus {
        GroupStatus { index_group, leader, term, voters: vec![1, 2, 3], behind: behind.to_vec() }
    }

    #[test]
    fn the_report_with_the_highest_term_wins() {
        let mut statuses = GroupStatuses::default();
        statuses.record(status(Some(4), 1, 7, &[2, 3]));
        statuses.record(status(Some(4), 2, 8, &[1]));
        statuses.record(status(Some(4), 3, 6, &[]));
        statuses.record(status(None, 3, 1, &[]));
        let group = Plane::Index(IndexGroupId(4));
        assert_eq!(statuses.get(group).map(|g| g.leader), Some(2));
        assert_eq!(statuses.get(Plane::Control).map(|g| g.leader), Some(3));
        assert_eq!(statuses.behind(), Behind::from([(group, NodeId(1))]));
    }
}
