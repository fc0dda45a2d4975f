//! What follows when a node or a drive leaves: seen before anything is done.

use super::obstacles::no_place;
use super::pool::Pool;
use super::strength::Strength;
use lakeport_admin_api::{LeavePlan, Taker};
use lakeport_metadata::control::{ClusterMap, Drive};
use lakeport_placement::MovePlan;
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How full a drive is, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriveSpace {
    pub drive: DriveId,
    /// Bytes that shards take.
    pub used_bytes: u64,
    /// Bytes that are free for more.
    pub free_bytes: u64,
    /// Equal for drives that share their space; `None` if unknown.
    pub file_system: Option<String>,
}

/// Who leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Who {
    Node(NodeId),
    Drive(DriveId),
}

/// Somebody who is about to leave, and all that has to be known for it.
pub(super) struct Departure {
    pub(super) map: Arc<ClusterMap>,
    pub(super) who: Who,
    /// What is there is given up.
    pub(super) lost: bool,
    /// It was told to leave in this way already.
    pub(super) is_told: bool,
    pub(super) control_voters: Vec<NodeId>,
    pub(super) space: Vec<DriveSpace>,
}

impl Departure {
    /// The drives that would be emptied.
    pub(super) fn drives(&self) -> BTreeSet<DriveId> {
        let drives = self.map.drives.values().filter(|drive| match self.who {
            Who::Node(node) => drive.node == node && !drive.is_gone(),
            Who::Drive(id) => drive.id == id,
        });
        drives.map(|drive| drive.id).collect()
    }

    /// Works out what follows. Takes a second where there are tens of thousands of drives.
    pub(super) fn plan(&self) -> LeavePlan {
        let drives = self.drives();
        let pools = Pool::all(&self.map, &drives).into_iter();
        let moves: Vec<MovePlan> = pools.map(Pool::moves_to_the_end).collect();
        let meanwhile = Strength::by_map(&self.map, &self.control_voters);
        let meanwhile = match self.lost {
            true => meanwhile.without(&drives),
            false => meanwhile,
        };
        let tolerance = meanwhile.tolerance();
        let bytes = self.bytes(&drives);
        let (index_groups, votes_in_control) = self.votes();
        let mut plan = LeavePlan {
            revision: self.revision(),
            is_told: self.is_told,
            positions: n_positions(&self.map, &drives),
            bytes,
            takers: self.takers(&moves, &drives),
            index_groups,
            votes_in_control,
            can_lose_drives: tolerance.map(|t| t.drives),
            can_lose_nodes: tolerance.map(|t| t.nodes),
            obstacles: self.obstacles(&drives, &meanwhile, bytes),
            notes: Vec::new(),
        };
        plan.notes.extend(super::zones::lost_by_leaving(&self.map, &drives));
        for stuck in moves.into_iter().flat_map(|plan| plan.stuck) {
            // A lost node's positions are lost already, and an empty node may come to take them.
            match self.lost {
                true => plan.notes.push(stuck.to_string()),
                false => plan.obstacles.push(no_place(stuck)),
            }
        }
        plan
    }

    /// Where the positions of these drives go.
    fn takers(&self, moves: &[MovePlan], drives: &BTreeSet<DriveId>) -> Vec<Taker> {
        let moves = moves.iter().flat_map(|plan| &plan.moves);
        let mut takers: BTreeMap<NodeId, usize> = BTreeMap::new();
        for made in moves.filter(|made| drives.contains(&made.from)) {
            if let Some(taker) = self.map.drives.get(&made.to) {
                *takers.entry(taker.node).or_default() += 1;
            }
        }
        let takers = takers.into_iter().map(|(node, positions)| Taker { node: node.0, positions });
        takers.collect()
    }

    fn revision(&self) -> u64 {
        let revision = match self.who {
            Who::Node(node) => self.map.nodes.get(&node).map(|node| node.revision),
            Who::Drive(drive) => self.map.drives.get(&drive).map(|drive| drive.revision),
        };
        revision.unwrap_or(0)
    }

    fn votes(&self) -> (Vec<u32>, bool) {
        let Who::Node(node) = self.who else {
            return (Vec::new(), false);
        };
        let groups = self.map.index_groups.values();
        let groups = groups.filter(|group| group.voters.contains(&node));
        let groups = groups.map(|group| group.id.0).collect();
        (groups, self.control_voters.contains(&node))
    }

    /// Bytes on these drives; of those that don't say, what others have for as many positions.
    fn bytes(&self, drives: &BTreeSet<DriveId>) -> Option<u64> {
        let known: BTreeMap<DriveId, u64> =
            self.space.iter().map(|s| (s.drive, s.used_bytes)).collect();
        let of_known = n_positions(&self.map, &known.keys().copied().collect());
        let used: u128 = known.values().map(|used| u128::from(*used)).sum();
        let mut bytes = 0;
        for drive in drives {
            bytes += match known.get(drive) {
                Some(used) => u128::from(*used),
                None => {
                    let positions = n_positions(&self.map, &BTreeSet::from([*drive]));
                    (used * positions as u128).checked_div(of_known as u128)?
                }
            };
        }
        u64::try_from(bytes).ok()
    }
}

/// Positions that name one of these drives, as where they are or where they come from.
fn n_positions(map: &ClusterMap, drives: &BTreeSet<DriveId>) -> usize {
    let is_named = |drive: &Drive| drives.contains(&drive.id);
    positions_by(map, is_named).remove(&true).unwrap_or(0)
}

/// Counts positions by something that their drives have. One that moves counts for the drive that it
/// comes from too.
pub(crate) fn positions_by<K: Ord>(
    map: &ClusterMap,
    key: impl Fn(&Drive) -> K,
) -> BTreeMap<K, usize> {
    let mut counts = BTreeMap::new();
    let groups = map.placement_groups.values();
    for position in groups.flat_map(|group| &group.positions) {
        let drives = [Some(position.drive), position.previous].into_iter().flatten();
        let drives = drives.filter_map(|drive| map.drives.get(&drive));
        for key in drives.map(&key).collect::<BTreeSet<K>>() {
            *counts.entry(key).or_default() += 1;
        }
    }
    counts
}
