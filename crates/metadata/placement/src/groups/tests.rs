use super::*;
use crate::{check_geometry, default_geometry};
use proptest::prelude::*;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::collections::HashMap;
use uuid::Uuid;

const TIB: u64 = 1 << 40;

/// Drives of nodes that have the given capacities, with ids in no order.
fn locations(rng: &mut StdRng, nodes: &[Vec<u64>]) -> Vec<DriveLocation> {
    let mut locations = Vec::new();
    for (node, capacities) in (1..).zip(nodes) {
        locations.extend(capacities.iter().map(|capacity| DriveLocation {
            drive: DriveId(Uuid::from_u128(rng.random())),
            node: NodeId(node),
            zone: Zone::NONE,
            capacity_bytes: *capacity,
        }));
    }
    locations
}

fn equal_nodes(rng: &mut StdRng, n_nodes: usize, per_node: u16) -> Vec<DriveLocation> {
    locations(rng, &vec![vec![TIB; usize::from(per_node)]; n_nodes])
}

/// What the tests look at, by drive.
struct Counts<'a> {
    locations: &'a [DriveLocation],
    loads: Vec<u32>,
    /// Common groups of two drives.
    meetings: Vec<Vec<u32>>,
    /// How often a drive has each shard number.
    shard_numbers: Vec<Vec<u32>>,
}

fn count<'a>(locations: &'a [DriveLocation], groups: &[Vec<DriveId>], width: usize) -> Counts<'a> {
    let index: HashMap<DriveId, usize> =
        (locations.iter().map(|location| location.drive)).zip(0..).collect();
    let n = locations.len();
    let mut counts = Counts {
        locations,
        loads: vec![0; n],
        meetings: vec![vec![0; n]; n],
        shard_numbers: vec![vec![0; width]; n],
    };
    for group in groups {
        for (number, drive) in group.iter().enumerate() {
            counts.loads[index[drive]] += 1;
            counts.shard_numbers[index[drive]][number] += 1;
            for other in group.iter().filter(|other| *other != drive) {
                counts.meetings[index[drive]][index[other]] += 1;
            }
        }
    }
    counts
}

impl Counts<'_> {
    /// Common groups of every two drives that may meet.
    fn pairs(&self, same_node_too: bool) -> Vec<u32> {
        let mut pairs = Vec::new();
        for a in 0..self.locations.len() {
            for b in a + 1..self.locations.len() {
                if same_node_too || self.locations[a].node != self.locations[b].node {
                    pairs.push(self.meetings[a][b]);
                }
            }
        }
        pairs
    }
}

fn spread(values: &[u32]) -> u32 {
    values.iter().max().unwrap_or(&0) - values.iter().min().unwrap_or(&0)
}

fn check_rules(locations: &[DriveLocation], groups: &[Vec<DriveId>], width: u8, most: u8) {
    let node: HashMap<DriveId, NodeId> = locations.iter().map(|p| (p.drive, p.node)).collect();
    let n_nodes = locations.iter().map(|p| p.node).max();
    for group in groups {
        assert_eq!(group.len(), usize::from(width));
        let mut drives = group.clone();
        drives.sort_unstable();
        drives.dedup();
        assert_eq!(drives.len(), group.len(), "a drive twice in a group");
        let mut on_node: HashMap<NodeId, u8> = HashMap::new();
        for drive in group {
            *on_node.entry(node[drive]).or_default() += 1;
        }
        if n_nodes != Some(NodeId(1)) {
            assert!(on_node.values().all(|n| *n <= most), "{on_node:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(120))]

    #[test]
    fn any_drives_give_groups_by_the_rules(
        shape in prop::collection::vec(prop::collection::vec(0..9 * TIB, 1..10), 1..14),
        k in 1..13u8, m in 0..5u8, default in any::<bool>(), n_groups in 0..120u32, seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut drives = locations(&mut rng, &shape);
        let nodes: Vec<u16> = shape.iter().map(|node| u16::try_from(node.len()).unwrap()).collect();
        let chosen = if default {
            default_geometry(&nodes)
        } else {
            check_geometry(&nodes, Geometry::new(k, m).unwrap(), true)
        };
        let Ok(chosen) = chosen else { return Ok(()) };
        let geometry = chosen.geometry;
        let most = chosen.most_per_node;
        let groups = build_groups(&drives, geometry, most, n_groups).unwrap();
        prop_assert_eq!(groups.len(), usize::try_from(n_groups).unwrap());
        check_rules(&drives, &groups, geometry.width(), most);

        drives.shuffle(&mut rng);
        prop_assert_eq!(build_groups(&drives, geometry, most, n_groups), Ok(groups));
    }

    #[test]
    fn equal_drives_are_loaded_and_mixed_evenly(
        n_nodes in 1..20usize, per_node in 1..9u16, seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let drives = equal_nodes(&mut rng, n_nodes, per_node);
        let chosen = default_geometry(&vec![per_node; n_nodes]).unwrap();
        let geometry = chosen.geometry;
        let most = chosen.most_per_node;
        let n_groups = group_count(drives.len(), geometry.width());
        let groups = build_groups(&drives, geometry, most, n_groups).unwrap();
        let counts = count(&drives, &groups, usize::from(geometry.width()));

        prop_assert!(counts.loads.iter().all(|load| *load >= 31));
        // The builder is a heuristic: 17 nodes of 5 drives can get from 31 to 34 groups per drive.
        prop_assert!(spread(&counts.loads) <= 3, "{:?}", counts.loads);
        for numbers in &counts.shard_numbers {
            prop_assert!(spread(numbers) <= 3, "{:?}", numbers);
        }
        let pairs = counts.pairs(n_nodes == 1 || most > 1);
        if let (Some(max), false) = (pairs.iter().max(), pairs.is_empty()) {
            let mean = f64::from(pairs.iter().sum::<u32>()) / pairs.len() as f64;
            prop_assert!(f64::from(*max) <= 1.35 * mean + 3.0, "max {} mean {}", max, mean);
        }
    }

    /// Where neither the limit per node nor the width binds, positions follow capacity.
    #[test]
    fn positions_follow_capacity(
        shape in prop::collection::vec(prop::collection::vec(TIB..4 * TIB, 3..=5), 12..20), seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let drives = locations(&mut rng, &shape);
        let geometry = Geometry::new(4, 2).unwrap();
        let n_groups = group_count(drives.len(), geometry.width());
        let groups = build_groups(&drives, geometry, 2, n_groups).unwrap();
        let counts = count(&drives, &groups, 6);
        let total: u64 = drives.iter().map(|location| location.capacity_bytes).sum();
        for (location, load) in drives.iter().zip(&counts.loads) {
            let fair = f64::from(n_groups * 6) * location.capacity_bytes as f64 / total as f64;
            prop_assert!((f64::from(*load) - fair).abs() < 3.0, "{} for {}", load, fair);
        }
    }
}

/// What a rebuild reads from, and how evenly, for shapes that people buy.
#[test]
fn a_dead_drive_is_rebuilt_from_all_others() {
    let check = |n_nodes: usize, per_node: u16| {
        let mut rng = StdRng::seed_from_u64(1);
        let drives = equal_nodes(&mut rng, n_nodes, per_node);
        let chosen = default_geometry(&vec![per_node; n_nodes]).unwrap();
        let geometry = chosen.geometry;
        let most = chosen.most_per_node;
        let n_groups = group_count(drives.len(), geometry.width());
        let groups = build_groups(&drives, geometry, most, n_groups).unwrap();
        let pairs = count(&drives, &groups, usize::from(geometry.width())).pairs(most > 1);
        assert!(pairs.iter().all(|n| *n > 0), "{n_nodes} x {per_node}");
    };
    check(4, 1);
    check(4, 2);
    check(4, 4);
    check(8, 4);
    check(16, 4);
    check(3, 8);
}

/// A node with most of the capacity gets as much as one node may, and no more.
#[test]
fn a_giant_node_is_filled_to_its_limit() {
    let mut rng = StdRng::seed_from_u64(2);
    let mut shape = vec![vec![TIB; 2]; 5];
    shape[0] = vec![100 * TIB; 6];
    let drives = locations(&mut rng, &shape);
    let geometry = Geometry::new(4, 2).unwrap();
    let groups = build_groups(&drives, geometry, 2, 64).unwrap();
    check_rules(&drives, &groups, 6, 2);
    let counts = count(&drives, &groups, 6);
    assert_eq!(counts.loads[..6].iter().sum::<u32>(), 2 * 64);
    assert!(spread(&counts.loads[..6]) <= 2);
    assert!(spread(&counts.loads[6..]) <= 2);
}

#[test]
fn group_counts() {
    let check = |n_drives, width, expected| {
        assert_eq!(group_count(n_drives, width), expected, "{n_drives} / {width}");
    };
    check(1, 1, 32);
    check(4, 4, 32);
    check(16, 12, 43);
    check(32, 16, 64);
    check(24_000, 16, 48_000);
    check(100_000, 16, MAX_GROUPS);
    check(usize::MAX, 1, MAX_GROUPS);
    check(0, 0, 1);
}

#[test]
fn what_cannot_be_built_is_refused() {
    let mut rng = StdRng::seed_from_u64(3);
    let drives = equal_nodes(&mut rng, 2, 3);
    let geometry = Geometry::new(4, 2).unwrap();
    let build =
        |drives: &[DriveLocation], geometry, most, n| build_groups(drives, geometry, most, n);
    assert!(build(&drives, geometry, 3, 1).is_ok());
    assert_eq!(build(&[], geometry, 3, 1), Err(Error::NoDrives));
    assert_eq!(
        build(&drives, geometry, 2, 1),
        Err(Error::TooFewDrives { geometry, most_per_node: 2, placeable: 4 })
    );
    assert_eq!(
        build(&drives, geometry, 3, MAX_GROUPS + 1),
        Err(Error::TooManyGroups { requested: MAX_GROUPS + 1 })
    );
    let none = Geometry { data: 0, parity: 0 };
    assert_eq!(build(&drives, none, 3, 1), Err(Error::InvalidGeometry(none)));
    let twice = [drives[0], drives[1], drives[0]];
    assert_eq!(build(&twice, geometry, 3, 1), Err(Error::DuplicateDrive(drives[0].drive)));
    // On a single node the limit per node says nothing.
    let single = equal_nodes(&mut rng, 1, 6);
    assert!(build(&single, geometry, 1, 1).is_ok());
    let five = Err(Error::TooFewDrives { geometry, most_per_node: 6, placeable: 5 });
    assert_eq!(build(&single[..5], geometry, 1, 1), five);
}
