//! Compares the reported tolerance ("Can lose") with brute force over all subsets of drives.

use super::*;
use lakeport_env::{Randomness, SeededRandom};
use lakeport_metadata::control::{ClusterInfo, Drive, IndexGroup, MetadataCopies, Node};
use lakeport_placement::{
    DriveLocation, build_groups, default_geometry, metadata_copies, n_voters,
};
use lakeport_proto::control::{DriveRow, DriveState, NodeRow};
use lakeport_types::{ClusterId, IndexGroupId, PlacementGroupId, PoolId, TimestampMs};
use uuid::Uuid;

/// Drives are numbered from 0, so that a set of them fits in a bit mask.
fn drive_id(n: usize) -> DriveId {
    DriveId(Uuid::from_u128(n as u128 + 1))
}

fn bit(drive: DriveId) -> u64 {
    1 << (drive.0.as_u128() - 1)
}

fn add_drive(map: &mut ClusterMap, node: NodeId) -> DriveId {
    let id = drive_id(map.drives.len());
    let row = DriveRow {
        drive_id: id.0.as_bytes().to_vec().into(),
        node_id: node.0,
        state: DriveState::DriveOk.into(),
        ..DriveRow::default()
    };
    map.drives.insert(id, Drive::try_from(row).unwrap());
    id
}

/// Builds a cluster with the default geometry and copies, and returns it with its control voters.
fn store(n_nodes: usize, n_drives: u16) -> (ClusterMap, Vec<NodeId>) {
    let mut map = ClusterMap {
        cluster: ClusterInfo {
            id: ClusterId(Uuid::from_u128(1)),
            bootstrapped: TimestampMs(0),
            feature_level: lakeport_metadata::control::FEATURE_LEVEL,
        },
        revision: 1,
        nodes: BTreeMap::new(),
        drives: BTreeMap::new(),
        pools: BTreeMap::new(),
        placement_groups: BTreeMap::new(),
        index_groups: BTreeMap::new(),
        unbegun_groups: BTreeMap::new(),
        retired_groups: BTreeMap::new(),
    };
    let chosen = default_geometry(&vec![n_drives; n_nodes]).unwrap();
    let geometry = chosen.geometry;
    let n_voters = n_voters(n_nodes);
    let all = vec![n_drives.into(); n_nodes];
    let copies = metadata_copies(geometry.parity, chosen.most_per_node.into(), &all, n_voters);
    for n in 0..n_nodes {
        let row = NodeRow {
            node_id: n as u64 + 1,
            state: NodeState::NodeUp.into(),
            ..NodeRow::default()
        };
        let mut node = Node::try_from(row).unwrap();
        let mut drives: Vec<_> = (0..n_drives).map(|_| add_drive(&mut map, node.id)).collect();
        drives.truncate(copies);
        node.metadata_copies = Some(MetadataCopies { drives, ..MetadataCopies::default() });
        map.nodes.insert(node.id, node);
        let voters = (n..n + n_voters).map(|v| NodeId((v % n_nodes) as u64 + 1));
        let group = IndexGroup {
            id: IndexGroupId(u32::try_from(n).unwrap()),
            voters: voters.collect(),
            former_voters: Vec::new(),
            open: true,
            has_begun: true,
            revision: 1,
        };
        map.index_groups.insert(group.id, group);
    }
    let locations = map.drives.values().map(|drive| DriveLocation {
        drive: drive.id,
        node: drive.node,
        zone: lakeport_types::Zone::NONE,
        capacity_bytes: 1,
    });
    let locations: Vec<DriveLocation> = locations.collect();
    let groups = build_groups(&locations, geometry, chosen.most_per_node, 8).unwrap();
    for (id, drives) in (0..).map(PlacementGroupId).zip(groups) {
        let previous = None;
        let positions = drives.into_iter().map(|drive| Position { drive, previous });
        let group = PlacementGroup {
            id,
            pool: PoolId(1),
            storage_class: String::new(),
            layout_generation: 1,
            epoch: 1,
            open: true,
            geometry,
            most_per_node: chosen.most_per_node,
            positions: positions.collect(),
            revision: 1,
        };
        map.placement_groups.insert(id, group);
    }
    let control = map.index_groups[&IndexGroupId(0)].voters.clone();
    (map, control)
}

/// Finds how many devices can fail in any combination, by trying every set. `--meta-dir` devices
/// are numbered after the drives.
fn brute_force(map: &ClusterMap, control: &[NodeId]) -> Option<u8> {
    let mut n_devices = map.drives.len();
    let copies = map.nodes.values().map(|node| {
        let copies = node.metadata_copies.as_ref().unwrap();
        let elsewhere = ((1 << copies.n_elsewhere) - 1) << n_devices;
        n_devices += copies.n_elsewhere as usize;
        let on_drives: u64 = copies.drives.iter().map(|drive| bit(*drive)).sum();
        on_drives | elsewhere
    });
    let copies: Vec<u64> = copies.collect();
    let is_lost = |d: &&Drive| matches!(d.state, DriveState::DriveDown | DriveState::DriveFailed);
    let lost: u64 = map.drives.values().filter(is_lost).map(|d| bit(d.id)).sum();
    let shards = map.placement_groups.values().map(|group| {
        let drives = group.positions.iter().map(|p| p.previous.unwrap_or(p.drive));
        let drives = drives.map(|drive| (bit(drive), map.drives[&drive].node));
        (group.geometry.k(), drives.collect::<Vec<_>>())
    });
    let shards: Vec<_> = shards.collect();
    let survives = |failed: u64| {
        let dead = failed | lost;
        let runs = |node: NodeId| copies[usize::try_from(node.0 - 1).unwrap()] & !dead != 0;
        let has_quorum = |v: &[NodeId]| 2 * v.iter().filter(|n| runs(**n)).count() > v.len();
        let serves = |(drive, node): &&(u64, NodeId)| drive & dead == 0 && runs(*node);
        has_quorum(control)
            && map.index_groups.values().all(|g| has_quorum(&g.voters))
            && shards.iter().all(|(k, at)| at.iter().filter(serves).count() >= *k)
    };
    // All sets have the same size. Each is paired with the lowest device that may be added to it.
    let mut sets = vec![(0u64, 0)];
    let mut size = 0u8;
    while sets.iter().all(|(set, _)| survives(*set)) {
        let larger =
            |(set, from): (u64, usize)| (from..n_devices).map(move |n| (set | 1 << n, n + 1));
        (sets, size) = (sets.into_iter().flat_map(larger).collect(), size + 1);
    }
    size.checked_sub(1)
}

/// Applies one random failure or administrative change.
fn change(map: &mut ClusterMap, random: &SeededRandom) {
    let below = |n: usize| usize::try_from(random.next_u64() % n as u64).unwrap();
    let drive = drive_id(below(map.drives.len()));
    let node = map.drives[&drive].node;
    let state = map.drives[&drive].state;
    let mut copies = map.nodes[&node].metadata_copies.clone().unwrap();
    let mut set_state = |state| map.drives.get_mut(&drive).unwrap().state = state;
    match below(7) {
        _ if state != DriveState::DriveOk => {}
        0 => set_state(DriveState::DriveDown),
        1 => set_state(DriveState::DriveFailed),
        // The drive is drained to a new one, and each move is either in progress or complete.
        2 => {
            set_state(DriveState::DriveDraining);
            let new = add_drive(map, node);
            let groups = map.placement_groups.values_mut();
            for position in groups.flat_map(|group| &mut group.positions) {
                if position.drive == drive && position.previous.is_none() {
                    position.drive = new;
                    position.previous = (below(2) == 0).then_some(drive);
                }
            }
        }
        // The drive loses or gains a metadata copy.
        3 if copies.drives.contains(&drive) => copies.drives.retain(|d| *d != drive),
        3 | 4 if !copies.drives.contains(&drive) => copies.drives.push(drive),
        // The node is restarted with `--meta-dir`.
        5 => (copies.drives, copies.n_elsewhere) = (Vec::new(), [1, 2][below(2)]),
        // The drive is attached to another node.
        _ => {
            copies.drives.retain(|d| *d != drive);
            let to = NodeId(below(map.nodes.len()) as u64 + 1);
            map.drives.get_mut(&drive).unwrap().node = to;
        }
    }
    let is_alive = |drive: &DriveId| !map.is_known_down(*drive);
    let runs = copies.n_elsewhere > 0 || copies.drives.iter().any(is_alive);
    let node = map.nodes.get_mut(&node).unwrap();
    node.metadata_copies = Some(copies);
    if !runs {
        node.state = NodeState::NodeDown;
    }
}

fn can_lose(map: &ClusterMap, control: &[NodeId]) -> Option<u8> {
    let tolerance = Redundancy::by_map(map, control).tolerance();
    tolerance.map(|tolerance| tolerance.drives)
}

#[test]
fn a_new_store_can_lose_as_many_drives_as_it_has_parity() {
    for (n_nodes, n_drives) in [(1, 4), (1, 12), (3, 4), (4, 2), (4, 4), (6, 2)] {
        let (map, control) = store(n_nodes, n_drives);
        let parity = map.placement_groups[&PlacementGroupId(0)].geometry.parity;
        assert_eq!(brute_force(&map, &control), Some(parity), "{n_nodes}x{n_drives}");
        assert_eq!(can_lose(&map, &control), Some(parity));
    }
}

#[test]
fn can_lose_equals_brute_force_after_any_changes() {
    for (n_nodes, n_drives) in
        [(1, 1), (1, 4), (1, 6), (2, 3), (3, 3), (4, 1), (4, 2), (4, 4), (5, 2)]
    {
        for seed in 0..12 {
            let (mut map, control) = store(n_nodes, n_drives);
            let random = SeededRandom::new(seed);
            for step in 0..6 {
                change(&mut map, &random);
                let what = format!("{n_nodes}x{n_drives}, seed {seed}, step {step}");
                assert_eq!(can_lose(&map, &control), brute_force(&map, &control), "{what}");
                if map.nodes.values().any(|n| n.state == NodeState::NodeDown) {
                    break;
                }
            }
        }
    }
}

#[test]
fn copies_that_are_not_reported_count_as_one() {
    let (mut map, control) = store(4, 4);
    for node in map.nodes.values_mut() {
        node.metadata_copies = None;
    }
    assert_eq!(can_lose(&map, &control), Some(1));
}
