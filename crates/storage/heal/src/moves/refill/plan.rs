use super::super::steps::positions_of;
use crate::duties::Duties;
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_types::{DriveId, NodeId, PlacementGroupId};
use std::collections::BTreeSet;

/// Whether `by` replaces `lost`, directly or through a chain of replacements.
pub(crate) fn replaced(map: &ClusterMap, lost: DriveId, by: DriveId) -> bool {
    let next = |drive: &DriveId| map.drives.get(drive).and_then(|drive| drive.replaced_by);
    // A chain has no more links than there are drives.
    let mut replacements = std::iter::successors(next(&lost), next).take(map.drives.len());
    replacements.any(|replacement| replacement == by)
}

/// Returns a bit mask of the positions that are on a replacement drive and may still lack shards.
pub(crate) fn unfilled(group: &PlacementGroup, map: &ClusterMap) -> u32 {
    let positions = group.positions.iter().zip(0u32..);
    let unfilled = positions.filter(|(p, _)| p.previous.is_some_and(|d| replaced(map, d, p.drive)));
    unfilled.fold(0, |bits, (_, position)| bits | 1 << position)
}

/// A placement group that lacks shards. Gaps sort by margin, the least redundant first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gap {
    /// The number of positions that it can still lose.
    pub(super) margin: usize,
    pub(super) group: PlacementGroupId,
    /// The positions that lack shards, as bits.
    pub(super) positions: u32,
}

/// This node's share of the refill work.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) gaps: BTreeSet<Gap>,
    /// The numbers of nodes that rebuild and of nodes that have new drives. The workers share the
    /// rate limit of the receivers.
    pub(super) workers: u64,
    pub(super) receivers: u64,
}

impl Plan {
    pub(super) fn of(map: &ClusterMap, duties: &dyn Duties) -> Self {
        let node_of = |drive: DriveId| map.drives.get(&drive).map(|drive| drive.node);
        let mut workers = BTreeSet::<NodeId>::new();
        let mut receivers = BTreeSet::new();
        let mut gaps = BTreeSet::new();
        for group in map.placement_groups.values() {
            let home = |position: u8| group.positions[usize::from(position)].drive;
            let is_up = |position: &u8| !map.is_known_down(home(*position));
            let up = positions_of(unfilled(group, map)).filter(is_up);
            let positions = up.fold(0, |bits, position| bits | 1 << position);
            if positions == 0 {
                continue;
            }
            // The sources are the reachable drives that have all shards of their position.
            let sources = group.positions.iter().filter_map(|p| map.source(p));
            let sources: Vec<DriveId> =
                sources.map(|drive| drive.id).filter(|drive| !map.is_known_down(*drive)).collect();
            // The node with the most sources fetches the least. The first position wins ties.
            let n_with = |drive: &&DriveId| {
                let node = node_of(**drive);
                sources.iter().filter(|d| node_of(**d) == node).count()
            };
            let Some(worker) = sources.iter().rev().max_by_key(n_with) else {
                continue;
            };
            workers.extend(node_of(*worker));
            receivers.extend(positions_of(positions).filter_map(|p| node_of(home(p))));
            if duties.tends_drive(*worker) {
                gaps.insert(Gap {
                    margin: sources.len().saturating_sub(group.geometry.k()),
                    group: group.id,
                    positions,
                });
            }
        }
        Self { gaps, workers: workers.len() as u64, receivers: receivers.len() as u64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_metadata::control::{ClusterInfo, Drive, Node, Position};
    use lakeport_proto::control::{DriveState, NodeState};
    use lakeport_types::{ClusterId, Geometry, IndexGroupId, PoolId, TimestampMs};
    use std::collections::BTreeMap;
    use uuid::Uuid;

    fn drive(n: u32) -> DriveId {
        DriveId(Uuid::from_u128(n.into()))
    }

    fn drive_row(n: u32) -> Drive {
        Drive {
            id: drive(n),
            // Each node has one drive. A drive above 10 is a replacement.
            node: NodeId((n % 10).into()),
            pool: PoolId(1),
            label: String::new(),
            capacity_bytes: 1,
            state: DriveState::DriveOk,
            serial: String::new(),
            reason: String::new(),
            state_since: TimestampMs(0),
            replaced_by: None,
            revision: 1,
        }
    }

    fn node_row(n: u32) -> Node {
        Node {
            id: NodeId(n.into()),
            state: NodeState::NodeUp,
            cluster_address: String::new(),
            api_address: String::new(),
            incarnation: 1,
            started: TimestampMs(0),
            joined: TimestampMs(0),
            feature_level: lakeport_metadata::control::FEATURE_LEVEL,
            leaving_since: None,
            lost: false,
            metadata_copies: None,
            zone: lakeport_types::Zone::NONE,
            revision: 1,
        }
    }

    /// Groups of 1+2 on six drives.
    fn map_of(groups: &[[u32; 3]]) -> ClusterMap {
        let group_row = |(id, drives): (u32, &[u32; 3])| PlacementGroup {
            id: PlacementGroupId(id),
            pool: PoolId(1),
            storage_class: String::new(),
            layout_generation: 1,
            epoch: 1,
            open: true,
            geometry: Geometry::new(1, 2).unwrap(),
            most_per_node: 1,
            positions: drives.map(|n| Position { drive: drive(n), previous: None }).to_vec(),
            revision: 1,
        };
        let groups = (0u32..).zip(groups).map(group_row);
        ClusterMap {
            cluster: ClusterInfo {
                id: ClusterId(Uuid::from_u128(1)),
                bootstrapped: TimestampMs(0),
                feature_level: lakeport_metadata::control::FEATURE_LEVEL,
            },
            revision: 1,
            nodes: (1..=6).map(|n| (NodeId(n.into()), node_row(n))).collect(),
            drives: (1..=6).map(|n| (drive(n), drive_row(n))).collect(),
            pools: BTreeMap::new(),
            placement_groups: groups.map(|group| (group.id, group)).collect(),
            index_groups: BTreeMap::new(),
            unbegun_groups: BTreeMap::new(),
            retired_groups: BTreeMap::new(),
        }
    }

    /// Replaces a drive as the state machine does.
    fn replace(map: &mut ClusterMap, lost: u32, by: u32) {
        let old = map.drives.get_mut(&drive(lost)).unwrap();
        (old.state, old.replaced_by) = (DriveState::DriveReplaced, Some(drive(by)));
        map.drives.insert(drive(by), drive_row(by));
        let groups = map.placement_groups.values_mut();
        for position in groups.flat_map(|group| &mut group.positions) {
            if position.drive == drive(lost) {
                position.previous.get_or_insert(drive(lost));
                position.drive = drive(by);
            }
        }
    }

    struct Tends(&'static [u32]);

    impl Duties for Tends {
        fn tends(&self, _: IndexGroupId) -> bool {
            false
        }
        fn tends_drive(&self, id: DriveId) -> bool {
            self.0.iter().any(|n| drive(*n) == id)
        }
        fn tends_cluster(&self) -> bool {
            false
        }
    }

    fn plan(map: &ClusterMap, duties: Tends) -> Vec<(u32, u32)> {
        let gaps = Plan::of(map, &duties).gaps.into_iter();
        gaps.map(|gap| (gap.group.0, gap.positions)).collect()
    }

    #[test]
    fn the_least_redundant_go_first_and_all_nodes_take_part() {
        let mut map = map_of(&[[1, 2, 3], [2, 1, 4], [4, 5, 6], [5, 4, 1]]);
        assert_eq!(Plan::of(&map, &Tends(&[1, 2, 3, 4, 5, 6])), Plan::default());
        replace(&mut map, 1, 11);
        let all = || Tends(&[11, 2, 3, 4, 5, 6]);
        assert_eq!(plan(&map, all()), [(0, 0b1), (1, 0b10), (3, 0b100)]);
        map.drives.get_mut(&drive(4)).unwrap().state = DriveState::DriveDown;
        assert_eq!(plan(&map, all()), [(1, 0b10), (3, 0b100), (0, 0b1)]);
        // Each group goes to the node of its first healthy drive.
        assert_eq!(plan(&map, Tends(&[2])), [(1, 0b10), (0, 0b1)]);
        assert_eq!(plan(&map, Tends(&[5])), [(3, 0b100)]);
        assert_eq!(plan(&map, Tends(&[11, 3, 4, 6])), []);
        let shared = Plan::of(&map, &Tends(&[5]));
        assert_eq!((shared.workers, shared.receivers), (2, 1));
        // Nothing can be sent to a drive that does not answer.
        map.drives.get_mut(&drive(11)).unwrap().state = DriveState::DriveDown;
        assert_eq!(plan(&map, all()), []);
    }

    /// A small cluster has several positions of a group on each node.
    #[test]
    fn the_node_with_most_sources_does_the_work() {
        let mut map = map_of(&[[1, 2, 3]]);
        let groups = &mut map.placement_groups;
        let group = groups.get_mut(&PlacementGroupId(0)).unwrap();
        group.geometry = Geometry::new(2, 2).unwrap();
        group.positions.push(Position { drive: drive(4), previous: None });
        map.drives.get_mut(&drive(4)).unwrap().node = NodeId(3);
        replace(&mut map, 1, 11);
        assert_eq!(plan(&map, Tends(&[3])), [(0, 0b1)]);
        assert_eq!(plan(&map, Tends(&[11, 2, 4])), []);
    }

    #[test]
    fn a_new_drive_may_be_replaced_too() {
        let mut map = map_of(&[[1, 2, 3]]);
        replace(&mut map, 1, 11);
        replace(&mut map, 11, 21);
        assert!(replaced(&map, drive(1), drive(21)));
        assert!(!replaced(&map, drive(21), drive(1)));
        assert_eq!(plan(&map, Tends(&[2])), [(0, 0b1)]);
        // A position that moves elsewhere is filled by the node that has its drive.
        let position =
            &mut map.placement_groups.get_mut(&PlacementGroupId(0)).unwrap().positions[0];
        position.drive = drive(5);
        assert_eq!(plan(&map, Tends(&[2])), []);
    }
}
