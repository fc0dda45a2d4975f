//! Computes the consequences of decommissioning a node or a drive, without changing anything.

use super::decommission_checks::no_place;
use super::pool::Pool;
use super::redundancy::Redundancy;
use lakeport_admin_api::{LeavePlan, Taker};
use lakeport_metadata::control::{ClusterMap, Drive};
use lakeport_placement::MovePlan;
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriveSpace {
    pub drive: DriveId,
    /// The bytes that shards occupy.
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// Drives with the same value share their free space. `None` if the file system is unknown.
    pub file_system: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Node(NodeId),
    Drive(DriveId),
}

pub(super) struct Decommission {
    pub(super) map: Arc<ClusterMap>,
    pub(super) target: Target,
    /// Whether the target is declared lost rather than drained.
    pub(super) lost: bool,
    /// Whether the target is being decommissioned in this mode already.
    pub(super) is_told: bool,
    pub(super) control_voters: Vec<NodeId>,
    pub(super) space: Vec<DriveSpace>,
}

impl Decommission {
    pub(super) fn drives(&self) -> BTreeSet<DriveId> {
        let drives = self.map.drives.values().filter(|drive| match self.target {
            Target::Node(node) => drive.node == node && !drive.is_gone(),
            Target::Drive(id) => drive.id == id,
        });
        drives.map(|drive| drive.id).collect()
    }

    /// Takes about a second with tens of thousands of drives, so call it on a blocking thread.
    pub(super) fn plan(&self) -> LeavePlan {
        let drives = self.drives();
        let pools = Pool::all(&self.map, &drives).into_iter();
        let moves: Vec<MovePlan> = pools.map(Pool::plan_to_completion).collect();
        let redundancy = Redundancy::by_map(&self.map, &self.control_voters);
        let redundancy = if self.lost { redundancy.without(&drives) } else { redundancy };
        let tolerance = redundancy.tolerance();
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
            obstacles: self.obstacles(&drives, &redundancy, bytes),
            notes: Vec::new(),
        };
        plan.notes.extend(super::zones::decommission_warning(&self.map, &drives));
        for stuck in moves.into_iter().flat_map(|plan| plan.stuck) {
            // Stuck positions do not block declaring a loss: their shards are gone already, and a
            // node that is added later can take them.
            if self.lost {
                plan.notes.push(stuck.to_string())
            } else {
                plan.obstacles.push(no_place(stuck))
            }
        }
        plan
    }

    /// Counts how many positions of these drives each node would receive.
    fn takers(&self, moves: &[MovePlan], drives: &BTreeSet<DriveId>) -> Vec<Taker> {
        let moves = moves.iter().flat_map(|plan| &plan.moves);
        let mut takers: BTreeMap<NodeId, usize> = BTreeMap::new();
        for planned_move in moves.filter(|planned_move| drives.contains(&planned_move.from)) {
            if let Some(taker) = self.map.drives.get(&planned_move.to) {
                *takers.entry(taker.node).or_default() += 1;
            }
        }
        let takers = takers.into_iter().map(|(node, positions)| Taker { node: node.0, positions });
        takers.collect()
    }

    fn revision(&self) -> u64 {
        let revision = match self.target {
            Target::Node(node) => self.map.nodes.get(&node).map(|node| node.revision),
            Target::Drive(drive) => self.map.drives.get(&drive).map(|drive| drive.revision),
        };
        revision.unwrap_or(0)
    }

    fn votes(&self) -> (Vec<u32>, bool) {
        let Target::Node(node) = self.target else {
            return (Vec::new(), false);
        };
        let groups = self.map.index_groups.values();
        let groups = groups.filter(|group| group.voters.contains(&node));
        let groups = groups.map(|group| group.id.0).collect();
        (groups, self.control_voters.contains(&node))
    }

    /// Returns the bytes on these drives. A drive that has not reported its usage is estimated from
    /// the average size of a position on those that have.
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

/// Counts the positions that are on one of these drives or are moving off one.
fn n_positions(map: &ClusterMap, drives: &BTreeSet<DriveId>) -> usize {
    let is_named = |drive: &Drive| drives.contains(&drive.id);
    positions_by(map, is_named).remove(&true).unwrap_or(0)
}

/// Counts positions by a key of their drives. A position that is moving counts for the keys of both
/// its source and its destination, but only once if they are equal.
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
