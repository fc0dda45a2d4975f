//! Computes what is available in the cluster, and how many more failures it tolerates.

use super::backlog::HealBacklog;
use super::group_status::Behind;
use lakeport_metadata::Plane;
use lakeport_metadata::control::{ClusterMap, PlacementGroup, Position};
use lakeport_placement::{Tolerance, tolerated, tolerated_votes};
use lakeport_proto::control::NodeState;
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The cluster map, together with the drives and voters that are currently usable.
pub struct Redundancy<'a> {
    pub map: &'a ClusterMap,
    pub control_voters: &'a [NodeId],
    pub behind: Behind,
    /// The drives that respond.
    pub usable: BTreeSet<DriveId>,
}

/// For each node, the number of live metadata copies, and so of drive failures that stop it.
type CopyCounts = BTreeMap<NodeId, usize>;

impl<'a> Redundancy<'a> {
    /// Takes the state of the drives from the map alone, and assumes that no voter lags.
    pub fn by_map(map: &'a ClusterMap, control_voters: &'a [NodeId]) -> Self {
        let drives = map.drives.keys().copied();
        Self {
            map,
            control_voters,
            behind: Behind::default(),
            usable: drives.filter(|drive| !map.is_known_down(*drive)).collect(),
        }
    }

    /// Treats these drives as unusable.
    pub(super) fn without(mut self, drives: &BTreeSet<DriveId>) -> Self {
        self.usable.retain(|drive| !drives.contains(drive));
        self
    }

    /// Returns the further failures that the weakest placement group or metadata group tolerates,
    /// or `None` if some data is unreadable already.
    pub fn tolerance(&self) -> Option<Tolerance> {
        self.tolerance_with(&HealBacklog::default())
    }

    /// Like [`Self::tolerance`], but includes degraded writes. The result is also `None` if one of
    /// them needs a drive that is down.
    pub fn tolerance_with(&self, backlog: &HealBacklog) -> Option<Tolerance> {
        let copy_counts = self.copy_counts();
        let mut least = self.tolerance_of_votes(&copy_counts)?;
        for (group, shards) in self.shard_sets(backlog) {
            // No returning drive can restore such a write, so it must not be reported as an outage,
            // which would hold up rebuilds.
            let is_lost = shards.count_ones() < u32::from(group.geometry.data)
                && backlog.has(group.id, shards);
            least = least.min(if is_lost {
                Tolerance { drives: 0, nodes: 0 }
            } else {
                self.tolerance_among(group, shards, &copy_counts)?
            });
        }
        Some(least)
    }

    /// Returns, as bit masks, every set of shards that a write of a placement group may have.
    pub(super) fn shard_sets(&self, backlog: &HealBacklog) -> Vec<(&'a PlacementGroup, u32)> {
        let groups = &self.map.placement_groups;
        let whole = groups.values().map(|group| (group, u32::MAX));
        // A group that left the map after the backlog was listed has no writes any more.
        let degraded = backlog.iter();
        let degraded = degraded.filter_map(|(group, shards)| Some((groups.get(&group)?, shards)));
        let mut sets: Vec<_> = whole.chain(degraded).collect();
        if !backlog.unchecked.is_empty() {
            for (group, shards) in &mut sets {
                for (position, shard) in group.positions.iter().zip(0u32..) {
                    let source = position.previous.unwrap_or(position.drive);
                    if backlog.unchecked.contains(&source) {
                        *shards &= !(1 << shard);
                    }
                }
            }
        }
        sets
    }

    /// Counts the placement groups that have fewer than k reachable shards.
    pub(super) fn unreadable_groups(&self) -> usize {
        self.unreadable().count()
    }

    fn unreadable(&self) -> impl Iterator<Item = &PlacementGroup> {
        let is_reachable = move |position: &&Position| {
            let source = self.map.source(position);
            source.is_some_and(|drive| self.usable.contains(&drive.id))
        };
        let groups = self.map.placement_groups.values();
        groups.filter(move |group| {
            let reachable = group.positions.iter().filter(is_reachable);
            reachable.count() < group.geometry.k()
        })
    }

    /// Explains unreadable groups if all of them are closed. The text continues a sentence.
    pub(super) fn closed_layouts_note(&self) -> String {
        if self.unreadable().any(|group| group.open) {
            String::new()
        } else {
            format!("; {}", closed_layouts(self.map))
        }
    }

    /// Counts the placement groups in which a position has no complete source, because its drive
    /// was given up.
    pub(super) fn unhealed_groups(&self) -> usize {
        let groups = self.map.placement_groups.values();
        let unhealed = groups.filter(|group| {
            let mut positions = group.positions.iter();
            positions.any(|position| self.map.source(position).is_none())
        });
        unhealed.count()
    }

    /// Whether all data is readable according to the map. If so, a node that cannot read it is at
    /// fault and should get no traffic. An outage that affects all nodes is not held against one.
    pub(super) fn is_readable_by_map(&self) -> bool {
        Self::by_map(self.map, self.control_voters).unreadable_groups() == 0
    }

    /// Returns the tolerance of a write that has the shards in the bit mask `flushed`.
    fn tolerance_among(
        &self,
        group: &PlacementGroup,
        flushed: u32,
        copy_counts: &CopyCounts,
    ) -> Option<Tolerance> {
        let positions = group.positions.iter().enumerate();
        let positions = positions.map(|(shard, position)| {
            let source = self.map.source(position);
            let source = source.filter(|_| flushed & (1 << shard) != 0)?;
            let serves =
                self.usable.contains(&source.id) && copy_count(source.node, copy_counts) > 0;
            serves.then_some(source.node)
        });
        let positions: Vec<Option<NodeId>> = positions.collect();
        tolerated(group.geometry, &positions, |node| copy_count(node, copy_counts))
    }

    /// A node that has not reported its copies is assumed to have one. A node that reports none
    /// counts as stopped.
    fn copy_counts(&self) -> CopyCounts {
        let copy_counts = self.map.nodes.values().map(|node| {
            let copies = match &node.metadata_copies {
                None => 1,
                Some(copies) if copies.drives.is_empty() => copies.n_elsewhere as usize,
                Some(copies) => {
                    let usable = copies.drives.iter().filter(|d| self.usable.contains(*d));
                    // At zero the node is about to report new copies or to be marked down.
                    (usable.count() + copies.n_elsewhere as usize).max(1)
                }
            };
            (node.id, copies)
        });
        copy_counts.collect()
    }

    fn metadata_groups(&self) -> impl Iterator<Item = (Plane, &[NodeId])> {
        metadata_groups(self.map, self.control_voters)
    }

    fn n_up(&self, voters: &[NodeId]) -> usize {
        voters.iter().filter(|node| is_up(**node, self.map)).count()
    }

    /// Returns the metadata groups in which fewer than a majority of the voters are up.
    pub(super) fn groups_without_quorum(&self) -> Vec<Plane> {
        let silent = self.metadata_groups();
        let silent = silent.filter(|(_, voters)| self.n_up(voters) < majority(voters));
        silent.map(|(group, _)| group).collect()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        is_up(node, self.map)
    }

    /// Whether a voter is up and has caught up with the leader of the group.
    pub(super) fn counts_for_quorum(&self, group: Plane, node: NodeId) -> bool {
        is_up(node, self.map) && !self.behind.contains(&(group, node))
    }

    fn tolerance_of_votes(&self, copy_counts: &CopyCounts) -> Option<Tolerance> {
        let mut least = Tolerance { drives: u8::MAX, nodes: u8::MAX };
        for (group, voters) in self.metadata_groups() {
            if self.n_up(voters) < majority(voters) {
                return None;
            }
            // A lagging voter cannot stand in for a failed one until it has caught up.
            let able = voters.iter().filter(|node| self.counts_for_quorum(group, **node));
            let able = able.map(|node| copy_count(*node, copy_counts));
            let able: Vec<usize> = able.filter(|copies| *copies > 0).collect();
            let spare = able.len().saturating_sub(majority(voters));
            least = least.min(tolerated_votes(spare, able));
        }
        Some(least)
    }

    /// Whether some open placement group has enough usable drives for a write quorum.
    pub(super) fn takes_writes(&self) -> bool {
        let mut open = self.map.placement_groups.values().filter(|g| g.open);
        open.any(|group| {
            let drives = group.positions.iter().map(|position| position.drive);
            let (up, down): (Vec<_>, Vec<_>) = drives.partition(|d| self.usable.contains(d));
            let n_down = u8::try_from(down.len()).unwrap_or(u8::MAX);
            up.len() >= usize::from(group.write_quorum(n_down))
        })
    }
}

fn copy_count(node: NodeId, copy_counts: &CopyCounts) -> usize {
    copy_counts.get(&node).copied().unwrap_or(1)
}

/// Returns every index group and the control group, each with its voters.
pub(super) fn metadata_groups<'a>(
    map: &'a ClusterMap,
    control_voters: &'a [NodeId],
) -> impl Iterator<Item = (Plane, &'a [NodeId])> {
    let groups = map.index_groups.values();
    let groups = groups.map(|group| (Plane::Index(group.id), &group.voters[..]));
    groups.chain([(Plane::Control, control_voters)])
}

pub(super) fn majority(voters: &[NodeId]) -> usize {
    voters.len() / 2 + 1
}

pub(super) fn is_up(node: NodeId, map: &ClusterMap) -> bool {
    let node = map.nodes.get(&node);
    node.is_some_and(|node| node.state == NodeState::NodeUp)
}

#[cfg(test)]
mod tests;

/// Says what is left of closed layouts, as the remedy for a risk that only they have.
pub(super) fn closed_layouts(map: &ClusterMap) -> String {
    let n = map.placement_groups.values().filter(|group| !group.open).count();
    format!(
        "closed placement groups ({n} left) count until their objects are rewritten and they are retired; \
         `lakeport admin cluster health` says what they wait for"
    )
}
