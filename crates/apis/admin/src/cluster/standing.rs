//! How the groups of the metadata stand, as their leaders see them.

use super::strength::{councils, is_up};
use async_trait::async_trait;
use futures::future::join_all;
use lakeport_metadata::Plane;
use lakeport_metadata::control::ClusterMap;
use lakeport_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Votes that can't help to decide now, since the copy of their node lacks what the leader has.
pub type Behind = HashSet<(Plane, NodeId)>;

/// Nodes of this feature level say how the groups stand that they lead.
const TELLS_SINCE: u32 = 5;

/// One group, by the node that leads it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupStanding {
    /// The index group; none is the control plane.
    pub index_group: Option<u32>,
    /// Who leads it.
    pub leader: u64,
    /// Of two that say so the one with the higher term.
    pub term: u64,
    /// Who votes.
    pub voters: Vec<u64>,
    /// Those of them that are behind.
    pub behind: Vec<u64>,
}

/// Reaches the nodes that lead groups. An error says why one gives no answer, for people: it may have done what it was
/// told.
#[async_trait]
pub trait GroupBoard: Send + Sync + 'static {
    /// The groups that a node leads.
    async fn led_by(&self, node: NodeId) -> Result<Vec<GroupStanding>, String>;

    /// Has the leader of a group make another voter lead it; says why it does not.
    async fn hand_on(
        &self,
        leader: NodeId,
        group: Plane,
        to: NodeId,
    ) -> Result<Option<String>, String>;

    /// Has the leader of the control plane give the vote of a node to another one; says why it does not.
    async fn exchange_vote(
        &self,
        leader: NodeId,
        from: NodeId,
        to: NodeId,
    ) -> Result<Option<String>, String>;
}

/// All groups of which a leader is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standings(BTreeMap<Option<u32>, GroupStanding>);

impl Standings {
    /// Asks all nodes that vote in something and are up.
    pub async fn ask(board: &dyn GroupBoard, map: &ClusterMap, control_voters: &[NodeId]) -> Self {
        let index_groups = map.index_groups.values();
        // Who is to give up its vote may lead until it has.
        let voters = index_groups.flat_map(|group| group.voters.iter().chain(&group.former_voters));
        let voters: BTreeSet<NodeId> = voters.chain(control_voters).copied().collect();
        let requested = voters.into_iter().filter(|node| is_up(*node, map));
        let answers = join_all(requested.map(|node| board.led_by(node))).await;
        let mut standings = Self::default();
        // Of a node that says nothing the map will say that it is down, or somebody else leads.
        for found in answers.into_iter().flatten().flatten() {
            standings.learn(found);
        }
        // A node that the map names and that has no vote yet can't help to decide either.
        for group in map.index_groups.values() {
            if let Some(found) = standings.0.get_mut(&Some(group.id.0)) {
                let named = group.voters.iter().map(|node| node.0);
                let new: Vec<u64> = named.filter(|n| !found.voters.contains(n)).collect();
                found.behind.extend(new);
            }
        }
        standings
    }

    fn learn(&mut self, found: GroupStanding) {
        let known = self.0.get(&found.index_group);
        if known.is_none_or(|known| known.term < found.term) {
            self.0.insert(found.index_group, found);
        }
    }

    /// A group.
    pub(super) fn get(&self, group: Plane) -> Option<&GroupStanding> {
        self.0.get(&group.number())
    }

    /// Groups of which nobody says how they stand, though every node that may lead them could.
    pub fn unknown(&self, map: &ClusterMap, control_voters: &[NodeId]) -> Vec<Plane> {
        let can_tell = |node: &NodeId| {
            let node = map.nodes.get(node);
            node.is_none_or(|node| node.feature_level >= TELLS_SINCE)
        };
        let unknown = councils(map, control_voters)
            .filter(|(group, voters)| self.get(*group).is_none() && voters.iter().all(can_tell));
        unknown.map(|(group, _)| group).collect()
    }

    /// Votes that don't count now.
    pub fn behind(&self) -> Behind {
        let behind = self.0.values().flat_map(|group| {
            let (plane, nodes) = (Plane::of_number(group.index_group), group.behind.iter());
            nodes.map(move |node| (plane, NodeId(*node)))
        });
        behind.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::IndexGroupId;

    fn standing(index_group: Option<u32>, leader: u64, term: u64, behind: &[u64]) -> GroupStanding {
        GroupStanding { index_group, leader, term, voters: vec![1, 2, 3], behind: behind.to_vec() }
    }

    #[test]
    fn the_newer_leader_is_believed() {
        let mut standings = Standings::default();
        standings.learn(standing(Some(4), 1, 7, &[2, 3]));
        standings.learn(standing(Some(4), 2, 8, &[1]));
        standings.learn(standing(Some(4), 3, 6, &[]));
        standings.learn(standing(None, 3, 1, &[]));
        let group = Plane::Index(IndexGroupId(4));
        assert_eq!(standings.get(group).map(|g| g.leader), Some(2));
        assert_eq!(standings.get(Plane::Control).map(|g| g.leader), Some(3));
        assert_eq!(standings.behind(), Behind::from([(group, NodeId(1))]));
    }
}
