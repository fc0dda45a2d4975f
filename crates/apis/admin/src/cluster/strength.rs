//! What of the store works, and what follows when more of it is lost.

use super::backlog::HealBacklog;
use super::standing::Behind;
use lakeport_metadata::Plane;
use lakeport_metadata::control::{ClusterMap, PlacementGroup, Position};
use lakeport_placement::{Tolerance, tolerated, tolerated_votes};
use lakeport_proto::control::NodeState;
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The store as it stands.
pub struct Strength<'a> {
    /// Where everything is.
    pub map: &'a ClusterMap,
    /// Who votes in the control plane.
    pub control_voters: &'a [NodeId],
    /// Votes that don't count now.
    pub behind: Behind,
    /// Drives that answer.
    pub usable: BTreeSet<DriveId>,
}

/// How few drives take a node along.
type Endings = BTreeMap<NodeId, usize>;

impl<'a> Strength<'a> {
    /// By what committed state says of the drives.
    pub fn by_map(map: &'a ClusterMap, control_voters: &'a [NodeId]) -> Self {
        let drives = map.drives.keys().copied();
        Self {
            map,
            control_voters,
            behind: Behind::default(),
            usable: drives.filter(|drive| !map.is_known_down(*drive)).collect(),
        }
    }

    /// The same without some drives.
    pub(super) fn without(mut self, drives: &BTreeSet<DriveId>) -> Self {
        self.usable.retain(|drive| !drives.contains(drive));
        self
    }

    /// What can be lost further with everything still readable, by the worst group of drives or of votes; `None` when
    /// some data can't be read now.
    pub fn tolerance(&self) -> Option<Tolerance> {
        self.tolerance_with(&HealBacklog::default())
    }

    /// The same when some writes lack shards; `None` also when one of these needs a drive that is down.
    pub fn tolerance_with(&self, backlog: &HealBacklog) -> Option<Tolerance> {
        let endings = self.endings();
        let mut least = self.tolerance_of_votes(&endings)?;
        for (group, shards) in self.shard_sets(backlog) {
            // No drive's return brings these back, so they must not pass for an outage, which holds up rebuilds.
            let is_lost = shards.count_ones() < u32::from(group.geometry.data)
                && backlog.has(group.id, shards);
            least = least.min(match is_lost {
                true => Tolerance { drives: 0, nodes: 0 },
                false => self.tolerance_among(group, shards, &endings)?,
            });
        }
        Some(least)
    }

    /// Every set of shards, as bits, that some write of a placement group may be left with.
    pub(super) fn shard_sets(&self, backlog: &HealBacklog) -> Vec<(&'a PlacementGroup, u32)> {
        let groups = &self.map.placement_groups;
        let whole = groups.values().map(|group| (group, u32::MAX));
        // One that is gone from the map has no writes any more: they were listed before.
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

    /// Placement groups with fewer shards within reach than a read needs.
    pub(super) fn unreadable_groups(&self) -> usize {
        let is_within_reach = |position: &&Position| {
            let source = self.map.source(position);
            source.is_some_and(|drive| self.usable.contains(&drive.id))
        };
        let groups = self.map.placement_groups.values();
        let unreadable = groups.filter(|group| {
            let within_reach = group.positions.iter().filter(is_within_reach);
            within_reach.count() < group.geometry.k()
        });
        unreadable.count()
    }

    /// Placement groups with a position of which nobody has all for certain, since its drive was given up.
    pub(super) fn unhealed_groups(&self) -> usize {
        let groups = self.map.placement_groups.values();
        let unhealed = groups.filter(|group| {
            let mut positions = group.positions.iter();
            positions.any(|position| self.map.source(position).is_none())
        });
        unhealed.count()
    }

    /// Whether everything can be read by what committed state says of the drives. A node that can't read it then had better
    /// not be asked; what is down for all is no fault of one.
    pub(super) fn is_readable_by_map(&self) -> bool {
        Self::by_map(self.map, self.control_voters).unreadable_groups() == 0
    }

    /// What a write may lose that has these shards, given as bits.
    fn tolerance_among(
        &self,
        group: &PlacementGroup,
        flushed: u32,
        endings: &Endings,
    ) -> Option<Tolerance> {
        let positions = group.positions.iter().enumerate();
        let positions = positions.map(|(shard, position)| {
            let source = self.map.source(position);
            let source = source.filter(|_| flushed & (1 << shard) != 0)?;
            let serves = self.usable.contains(&source.id) && ending(source.node, endings) > 0;
            serves.then_some(source.node)
        });
        let positions: Vec<Option<NodeId>> = positions.collect();
        tolerated(group.geometry, &positions, |node| ending(node, endings))
    }

    /// For each node, how few drives stop it: those with its live metadata copies. A node that has not reported them is
    /// counted with one, and one that reports none as stopped.
    fn endings(&self) -> Endings {
        let endings = self.map.nodes.values().map(|node| {
            let copies = match &node.metadata_copies {
                None => 1,
                Some(copies) if copies.drives.is_empty() => copies.n_elsewhere as usize,
                Some(copies) => {
                    let usable = copies.drives.iter().filter(|d| self.usable.contains(*d));
                    // It reports again in a moment, or is marked down.
                    (usable.count() + copies.n_elsewhere as usize).max(1)
                }
            };
            (node.id, copies)
        });
        endings.collect()
    }

    fn councils(&self) -> impl Iterator<Item = (Plane, &[NodeId])> {
        councils(self.map, self.control_voters)
    }

    fn n_up(&self, voters: &[NodeId]) -> usize {
        voters.iter().filter(|node| is_up(**node, self.map)).count()
    }

    /// Groups of the metadata that most of their voters have left, so that nobody can ask them.
    pub(super) fn silent_groups(&self) -> Vec<Plane> {
        let silent = self.councils();
        let silent = silent.filter(|(_, voters)| self.n_up(voters) < majority(voters));
        silent.map(|(group, _)| group).collect()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        is_up(node, self.map)
    }

    /// Whether a voter of a group answers, and has what the others have.
    pub(super) fn can_decide(&self, group: Plane, node: NodeId) -> bool {
        is_up(node, self.map) && !self.behind.contains(&(group, node))
    }

    fn tolerance_of_votes(&self, endings: &Endings) -> Option<Tolerance> {
        let mut least = Tolerance { drives: u8::MAX, nodes: u8::MAX };
        for (group, voters) in self.councils() {
            if self.n_up(voters) < majority(voters) {
                return None;
            }
            // One that is behind counts as soon as it has caught up: until then no other one can be spared for it.
            let able = voters.iter().filter(|node| self.can_decide(group, **node));
            let able = able.map(|node| ending(*node, endings));
            let able: Vec<usize> = able.filter(|copies| *copies > 0).collect();
            let spare = able.len().saturating_sub(majority(voters));
            least = least.min(tolerated_votes(spare, able));
        }
        Some(least)
    }

    /// Whether some placement group has drives enough for a write.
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

fn ending(node: NodeId, endings: &Endings) -> usize {
    endings.get(&node).copied().unwrap_or(1)
}

/// The groups of the metadata with their voters.
pub(super) fn councils<'a>(
    map: &'a ClusterMap,
    control_voters: &'a [NodeId],
) -> impl Iterator<Item = (Plane, &'a [NodeId])> {
    let groups = map.index_groups.values();
    let groups = groups.map(|group| (Plane::Index(group.id), &group.voters[..]));
    groups.chain([(Plane::Control, control_voters)])
}

/// Votes that decide.
pub(super) fn majority(voters: &[NodeId]) -> usize {
    voters.len() / 2 + 1
}

/// Whether committed state says that a node answers.
pub(super) fn is_up(node: NodeId, map: &ClusterMap) -> bool {
    let node = map.nodes.get(&node);
    node.is_some_and(|node| node.state == NodeState::NodeUp)
}

#[cfg(test)]
mod tests;
