mod examples;
mod runs;
mod scale;

use super::*;
use crate::{Chosen, build_groups, default_geometry, group_count};
use lakeport_types::NodeId;
use std::collections::BTreeMap;
use uuid::Uuid;

const TIB: u64 = 1 << 40;

/// Drives are numbered from 0 in the order in which they were added.
fn id(number: usize) -> DriveId {
    DriveId(Uuid::from_u128(number as u128))
}

/// A pool whose drives and groups change.
#[derive(Clone, Debug, Default)]
struct World {
    drives: Vec<PoolDrive>,
    groups: Vec<PlacedGroup>,
}

impl World {
    fn new(nodes: &[Vec<u64>]) -> Self {
        let mut world = Self::default();
        for (node, capacities) in (1..).zip(nodes) {
            world.join(node, capacities);
        }
        world.build();
        world
    }

    fn equal(n_nodes: usize, per_node: usize) -> Self {
        Self::new(&vec![vec![TIB; per_node]; n_nodes])
    }

    fn join(&mut self, node: u64, capacities: &[u64]) {
        for capacity_bytes in capacities {
            self.drives.push(PoolDrive {
                location: DriveLocation {
                    drive: id(self.drives.len()),
                    node: NodeId(node),
                    zone: lakeport_types::Zone::NONE,
                    capacity_bytes: *capacity_bytes,
                },
                may_take: true,
                leaves: false,
            });
        }
    }

    /// The groups of a new pool.
    fn build(&mut self) {
        let locations: Vec<DriveLocation> =
            self.drives.iter().map(|drive| drive.location).collect();
        let mut per_node: BTreeMap<NodeId, u16> = BTreeMap::new();
        for location in &locations {
            *per_node.entry(location.node).or_default() += 1;
        }
        let per_node: Vec<u16> = per_node.into_values().collect();
        let Chosen { geometry, most_per_node } = default_geometry(&per_node).unwrap();
        let n_groups = group_count(locations.len(), geometry.width());
        let groups = build_groups(&locations, geometry, most_per_node, n_groups).unwrap();
        for members in groups {
            self.add_group(&members, most_per_node, per_node.len() == 1);
        }
    }

    fn add_group(&mut self, members: &[DriveId], most_per_node: u8, on_one_node: bool) {
        let positions =
            members.iter().map(|drive| PlacedPosition { drive: *drive, is_moving: false });
        self.groups.push(PlacedGroup {
            group: PlacementGroupId(u32::try_from(self.groups.len()).unwrap()),
            most_per_node,
            on_one_node,
            at_worst: None,
            parity: 0,
            positions: positions.collect(),
        });
    }

    fn drive(&self, id: DriveId) -> &PoolDrive {
        let drive = self.drives.iter().find(|drive| drive.location.drive == id);
        drive.expect("a drive of this world")
    }

    /// Begins a move, if it is by the rules.
    fn start(&mut self, begun: &Move) {
        let from = *self.drive(begun.from);
        let to = *self.drive(begun.to);
        let number = usize::try_from(begun.group.0).unwrap();
        let group = &mut self.groups[number];
        let mut positions = group.positions.iter();
        assert!(positions.all(|p| !p.is_moving), "two moves in {group:?}");
        let mut positions = group.positions.iter();
        assert!(positions.all(|p| p.drive != begun.to), "{begun:?}, {group:?}");
        assert!(to.may_take && !to.leaves, "{begun:?} to {to:?}");

        let position = &mut group.positions[usize::from(begun.position)];
        assert_eq!(position.drive, begun.from);
        *position = PlacedPosition { drive: begun.to, is_moving: true };
        let stays_on_node = from.location.node == to.location.node;
        let group = &mut self.groups[number];
        if stays_on_node && group.at_worst.is_some() {
            return;
        }
        if group.on_one_node {
            assert!(stays_on_node || group.at_worst.is_some(), "{begun:?} of one node");
            group.on_one_node = stays_on_node;
            if stays_on_node {
                return;
            }
        }
        let group = &self.groups[number];
        let is_member = |drive: DriveId| group.positions.iter().any(|p| p.drive == drive);
        let neighbours = self.drives.iter().map(|drive| drive.location);
        let neighbours = neighbours.filter(|location| location.node == to.location.node);
        let on_node = neighbours.filter(|location| is_member(location.drive)).count();
        let most = group.most_per_node.max(group.at_worst.unwrap_or(0));
        assert!(on_node <= usize::from(most), "{begun:?}, {group:?}");
    }

    fn end_moves(&mut self, mut ends: impl FnMut() -> bool) {
        for group in &mut self.groups {
            for position in &mut group.positions {
                position.is_moving = position.is_moving && !ends();
            }
        }
    }

    /// Positions of each drive.
    fn loads(&self) -> Vec<usize> {
        let mut loads: BTreeMap<DriveId, usize> = BTreeMap::new();
        for position in self.groups.iter().flat_map(|group| &group.positions) {
            *loads.entry(position.drive).or_default() += 1;
        }
        let drives = self.drives.iter();
        let loads = drives.map(|drive| loads.get(&drive.location.drive).copied().unwrap_or(0));
        loads.collect()
    }

    /// Positions on drives that leave.
    fn n_leaving(&self) -> usize {
        let loads = self.drives.iter().zip(self.loads());
        loads.filter(|(drive, _)| drive.leaves).map(|(_, n)| n).sum()
    }
}
