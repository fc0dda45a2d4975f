//! Finds the positions of placement groups that moved after the backup, by the shards that the drives hold.
//!
//! A position gets its new drive, and keeps the best other holder as its previous drive. That is the state of a move
//! in progress, which the running store finishes as usual: it checks every shard and rebuilds what is missing.

use super::plan::is_given_up;
use super::survey::{GroupOnDrive, SurveyedDrive};
use bytes::Bytes;
use lakeport_proto::control::{DriveRow, DriveState, PlacementGroupRow, Position};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Drives refuse writes of an older epoch than they know, and one that is missing now may know a later one.
const EPOCH_GAP: u64 = 1_000_000;

/// The drives of the new map, and what the surveys found on them.
pub(super) struct Drives<'a> {
    rows: &'a BTreeMap<Uuid, DriveRow>,
    added: &'a BTreeSet<Uuid>,
    /// Surveyed, and not given up.
    usable: BTreeSet<Uuid>,
    by_group: BTreeMap<u32, Vec<(Uuid, &'a GroupOnDrive)>>,
}

/// A position while its group is worked on.
#[derive(Clone, Copy)]
struct Assignment {
    drive: Uuid,
    previous: Option<Uuid>,
    has_moved: bool,
    /// The drive has shards of it, or may have.
    has_shards: bool,
}

impl<'a> Drives<'a> {
    pub(super) fn new(
        rows: &'a BTreeMap<Uuid, DriveRow>,
        surveyed: impl Iterator<Item = &'a SurveyedDrive>,
        added: &'a BTreeSet<Uuid>,
    ) -> Self {
        let mut usable = BTreeSet::new();
        let mut by_group = BTreeMap::<u32, Vec<_>>::new();
        for drive in surveyed {
            if rows.get(&drive.id.0).is_some_and(|row| !is_given_up(row)) {
                usable.insert(drive.id.0);
            }
            for (group, found) in &drive.groups {
                by_group.entry(*group).or_default().push((drive.id.0, found));
            }
        }
        Self { rows, added, usable, by_group }
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = u32> {
        self.by_group.keys().copied()
    }

    /// Updates the positions and the epoch of a group. Returns how many positions have another drive.
    pub(super) fn locate(&self, group: &mut PlacementGroupRow) -> usize {
        let found = self.by_group.get(&group.placement_group);
        let found = found.map_or(&[][..], Vec::as_slice);
        let positions = group.positions.iter().zip(0u8..);
        let assignments =
            positions.map(|(position, shard)| self.assign(position, shard, group.epoch, found));
        let mut assignments: Vec<Assignment> = assignments.collect();
        if assignments.iter().any(|assignment| assignment.has_moved) {
            self.spread(group, &mut assignments);
        }
        let mut moved = 0;
        for (position, assignment) in group.positions.iter_mut().zip(assignments) {
            moved += usize::from(id_of(&position.drive_id) != Some(assignment.drive));
            position.drive_id = bytes_of(assignment.drive);
            position.previous_drive_id = assignment.previous.map(bytes_of).unwrap_or_default();
        }
        let epochs = found.iter().map(|(_, found)| found.epoch);
        group.epoch = epochs.fold(group.epoch, u64::max) + EPOCH_GAP;
        moved
    }

    fn assign(
        &self,
        position: &Position,
        shard: u8,
        epoch: u64,
        found: &[(Uuid, &GroupOnDrive)],
    ) -> Assignment {
        let drive = id_of(&position.drive_id).unwrap_or_default();
        let previous = id_of(&position.previous_drive_id);
        let mut holders: Vec<_> = found.to_vec();
        holders.retain(|(id, found)| self.usable.contains(id) && found.shards.contains_key(&shard));
        holders.sort_by_key(|(id, found)| (Reverse((found.shards[&shard], found.epoch)), *id));
        // A known drive without a later epoch has only leftovers of a move from before the backup.
        let mut newer =
            holders.iter().filter(|(id, found)| self.added.contains(id) || found.epoch > epoch);
        let newer = newer.find(|(id, _)| *id != drive && Some(*id) != previous);
        let successor = self.rows.get(&drive).and_then(|row| id_of(&row.replaced_by));
        let Some(new) = newer.map(|(id, _)| *id).or(successor) else {
            return Assignment {
                drive,
                previous,
                has_moved: false,
                has_shards: !self.usable.contains(&drive)
                    || holders.iter().any(|(id, _)| *id == drive),
            };
        };
        let other = holders.iter().map(|(id, _)| *id).find(|id| *id != new);
        let missing = previous.into_iter().chain([drive]).find(|id| !self.usable.contains(id));
        Assignment {
            drive: new,
            previous: other.or(missing),
            has_moved: true,
            has_shards: newer.is_some(),
        }
    }

    /// A position without shards leaves no trace of its move, so its old drive or node may be taken by now. Gives such
    /// positions another drive, as the map's rules demand.
    fn spread(&self, group: &PlacementGroupRow, assignments: &mut [Assignment]) {
        let node_of = |drive: Uuid| self.rows.get(&drive).map_or(0, |row| row.node_id);
        let on_node =
            |drives: &BTreeSet<Uuid>, node| drives.iter().filter(|d| node_of(**d) == node).count();
        let before: BTreeSet<Uuid> =
            group.positions.iter().filter_map(|p| id_of(&p.drive_id)).collect();
        // Groups on a single node, and closed ones, may exceed their limit.
        let most = before.iter().map(|drive| on_node(&before, node_of(*drive)));
        let most = most.fold(group.most_per_node as usize, usize::max);
        let fits = |used: &BTreeSet<Uuid>, drive: Uuid| {
            !used.contains(&drive) && on_node(used, node_of(drive)) < most
        };

        let mut order: Vec<&mut Assignment> = assignments.iter_mut().collect();
        order.sort_by_key(|assignment| Reverse((assignment.has_shards, assignment.has_moved)));
        let mut used = BTreeSet::new();
        order
            .retain(|assignment| !(fits(&used, assignment.drive) && used.insert(assignment.drive)));
        for assignment in order {
            // Moving it once more would lose sight of one of two drives with its shards.
            if assignment.has_shards
                && assignment.previous.is_some_and(|drive| self.usable.contains(&drive))
            {
                continue;
            }
            let mut free = self.usable.iter().copied().filter(|drive| fits(&used, *drive));
            let takes_shards = |drive: &Uuid| {
                let row = self.rows.get(drive);
                row.is_some_and(|row| {
                    row.state() == DriveState::DriveOk && row.pool_id == group.pool_id
                })
            };
            if let Some(drive) = free.find(takes_shards) {
                assignment.previous =
                    assignment.has_shards.then_some(assignment.drive).or(assignment.previous);
                assignment.previous = assignment.previous.filter(|previous| *previous != drive);
                assignment.drive = drive;
                used.insert(drive);
            }
        }
    }
}

fn id_of(bytes: &[u8]) -> Option<Uuid> {
    Uuid::from_slice(bytes).ok()
}

fn bytes_of(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}
