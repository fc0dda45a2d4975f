//! Compares the zone report and the write quorum with brute force.

use super::*;
use lakeport_env::{Randomness, SeededRandom};
use lakeport_metadata::control::{ClusterInfo, Drive, Node, Position};
use lakeport_placement::{DriveLocation, build_groups, first_voters, n_voters};
use lakeport_proto::control::{DriveRow, DriveState, NodeRow, NodeState};
use lakeport_types::{ClusterId, Geometry, PlacementGroupId, PoolId, TimestampMs};
use uuid::Uuid;

/// Builds a cluster from each node's zone and drive count, and returns it with its control voters.
fn store(nodes: &[(&str, u16)], geometry: Option<Geometry>) -> (ClusterMap, Vec<NodeId>) {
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
    for (node_id, (zone, n_drives)) in (1..).zip(nodes) {
        let row = NodeRow {
            node_id,
            state: NodeState::NodeUp.into(),
            zone: (*zone).to_owned(),
            ..NodeRow::default()
        };
        map.nodes.insert(NodeId(node_id), Node::try_from(row).unwrap());
        for _ in 0..*n_drives {
            let id = Uuid::from_u128(map.drives.len() as u128 + 1);
            let row = DriveRow {
                drive_id: id.as_bytes().to_vec().into(),
                node_id,
                pool_id: 1,
                state: DriveState::DriveOk.into(),
                ..DriveRow::default()
            };
            map.drives.insert(DriveId(id), Drive::try_from(row).unwrap());
        }
    }
    let locations: Vec<DriveLocation> = map.drives.values().map(|d| location_of(d, &map)).collect();
    let chosen = choose_geometry(&node_sizes(locations.iter().copied()), geometry).unwrap();
    let groups = build_groups(&locations, chosen.geometry, chosen.most_per_node, 4).unwrap();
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
            geometry: chosen.geometry,
            most_per_node: chosen.most_per_node,
            positions: positions.collect(),
            revision: 1,
        };
        map.placement_groups.insert(id, group);
    }
    let nodes: Vec<_> = map.nodes.values().map(|n| (n.id, n.zone)).collect();
    let voters = first_voters(&nodes, n_voters(nodes.len()));
    (map, voters)
}

fn zone_report(map: &ClusterMap, voters: &[NodeId]) -> Option<ZoneReport> {
    report(&Redundancy::by_map(map, voters), &HealBacklog::default())
}

/// Builds a cluster in which some drives and nodes are down, and some nodes have changed zones.
fn random_store(seed: u64) -> (ClusterMap, Vec<NodeId>) {
    let random = SeededRandom::new(seed);
    let below = |n: u64| u8::try_from(random.next_u64() % n).unwrap();
    let mut nodes = Vec::new();
    for zone in ["a", "b", "c", "d"].into_iter().take(2 + usize::from(below(3))) {
        nodes.extend((0..=below(2)).map(|_| (zone, 3 + u16::from(below(2)))));
    }
    let (mut map, voters) = store(&nodes, Geometry::new(1 + below(2), 1 + below(4)));
    for drive in map.drives.values_mut().filter(|_| below(16) == 0) {
        drive.state = DriveState::DriveDown;
    }
    for node in map.nodes.values_mut() {
        match below(24) {
            0 => node.state = NodeState::NodeDown,
            1 => node.zone = "a".parse().unwrap(),
            _ => {}
        }
    }
    (map, voters)
}

#[test]
fn the_report_equals_stopping_each_zone() {
    let mut seen = BTreeSet::new();
    for seed in 0..400 {
        let (map, voters) = random_store(seed);
        let mut reads = true;
        let mut writes = true;
        for nodes in map.zones().values() {
            let mut left = map.clone();
            for node in nodes {
                left.nodes.get_mut(node).unwrap().state = NodeState::NodeDown;
            }
            let left = Redundancy::by_map(&left, &voters);
            reads &= left.unreadable_groups() == 0 && left.groups_without_quorum().is_empty();
            writes &= left.takes_writes();
        }
        let report = zone_report(&map, &voters).unwrap();
        let reported = (report.can_lose_for_reads, report.can_lose_for_writes);
        assert_eq!(reported, (reads, reads && writes), "seed {seed}: {report:?}");
        assert_eq!(report.reasons.is_empty(), reported.1, "seed {seed}");
        seen.insert(reported);
    }
    assert_eq!(seen.len(), 3);
}

#[test]
fn any_write_quorum_survives_a_zone_if_all_writable_drives_do() {
    for seed in 0..200 {
        let (map, _) = random_store(seed);
        let zones = map.zones();
        for group in map.placement_groups.values() {
            let bits = |wanted: &dyn Fn(DriveId) -> bool| {
                let positions = group.positions.iter().enumerate();
                positions.fold(0u32, |bits, (n, p)| bits | (u32::from(wanted(p.drive)) << n))
            };
            let survives = |shards: u32| {
                zones.keys().all(|zone| {
                    let left = shards & bits(&|drive| map.zone_of_drive(drive) != *zone);
                    left.count_ones() >= u32::from(group.geometry.data)
                })
            };
            let full = u32::from(seed % 3 == 0);
            let writable = bits(&|drive| !map.is_known_down(drive)) & !full;
            let quorum = u32::from(map.write_quorum(group, full));
            assert!(quorum > u32::from(group.geometry.data), "seed {seed}");
            if survives(writable) {
                assert!(quorum <= writable.count_ones(), "seed {seed}");
                let mut enough =
                    (0..=writable).filter(|s| s & !writable == 0 && s.count_ones() >= quorum);
                assert!(enough.all(survives), "seed {seed}");
            }
        }
    }
}

#[test]
fn reasons_say_what_would_help() {
    let check =
        |zones: &[&str], witness: bool, geometry: &str, expected: (bool, bool), words: &str| {
            let mut nodes: Vec<(&str, u16)> =
                zones.iter().flat_map(|zone| [(*zone, 8); 4]).collect();
            nodes.extend(witness.then_some(("w", 0)));
            let (map, voters) = store(&nodes, Geometry::parse(geometry));
            let report = zone_report(&map, &voters).unwrap();
            let reported = (report.can_lose_for_reads, report.can_lose_for_writes);
            assert_eq!(reported, expected, "{report:?}");
            assert!(report.reasons.concat().contains(words), "{report:?}");
        };
    let no = (false, false);
    let yes = (true, true);
    check(&["a", "b", "c"], false, "", yes, "");
    check(&["a", "b", "c"], false, "12+4", no, "expand` changes to 9+6");
    check(&["a", "b", "c", "d"], false, "12+4", (true, false), "changes to 11+5");
    check(&["a", "b"], false, "", no, "--witness");
    check(&["a", "b"], true, "", yes, "");
    check(&["a"], false, "", no, "all nodes are in zone a");
    check(&["a", ""], false, "", no, "no zone, so nothing is spread over zones: 5, 6, 7, 8");
    let (map, voters) = store(&[("", 4); 4], None);
    assert_eq!(zone_report(&map, &voters), None);
}

#[test]
fn a_drain_warns_when_it_costs_the_tolerance_of_a_zone() {
    let warns = |nodes: &[(&str, u16)], node: u64| {
        let (map, _) = store(nodes, None);
        let own = map.drives.values().filter(|drive| drive.node.0 == node);
        decommission_warning(&map, &own.map(|drive| drive.id).collect()).is_some()
    };
    let nodes = [("a", 1), ("a", 1), ("b", 1), ("c", 1)];
    assert!(!warns(&nodes, 1));
    assert!(warns(&nodes, 4));
    assert!(!warns(&[("", 2); 4], 1));
}
