//! Zone limits against brute force, and convergence of the planners.

use super::*;
use crate::{
    PlacedGroup, PlacedPosition, PoolDrive, VotingNode, build_groups, n_voters, plan_moves,
    plan_votes,
};
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use uuid::Uuid;

fn zone(n: usize) -> Zone {
    format!("z{n}").parse().unwrap()
}

/// By zone, the drives of each node.
fn nodes(zones: &[&[u16]]) -> Vec<(Zone, u16)> {
    let zones = zones.iter().enumerate();
    let nodes = zones.flat_map(|(n, nodes)| nodes.iter().map(move |drives| (zone(n), *drives)));
    nodes.collect()
}

fn random_nodes(rng: &mut StdRng, most_per_zone: usize) -> Vec<(Zone, u16)> {
    let mut nodes = Vec::new();
    for n in 0..rng.random_range(2..=4) {
        for _ in 0..rng.random_range(1..=most_per_zone) {
            nodes.push((zone(n), rng.random_range(1..=5)));
        }
    }
    nodes
}

/// A drive's id is its index.
fn locations(nodes: &[(Zone, u16)]) -> Vec<DriveLocation> {
    let mut locations = Vec::new();
    for (node, (zone, n_drives)) in (1..).zip(nodes) {
        for _ in 0..*n_drives {
            locations.push(DriveLocation {
                drive: DriveId(Uuid::from_u128(locations.len() as u128)),
                node: NodeId(node),
                zone: *zone,
                capacity_bytes: 1 << 40,
            });
        }
    }
    locations
}

fn index(drive: DriveId) -> usize {
    usize::try_from(drive.0.as_u128()).unwrap()
}

fn most_alike<T: PartialEq>(all: impl Iterator<Item = T>) -> usize {
    let all: Vec<T> = all.collect();
    let counts = all.iter().map(|a| all.iter().filter(|b| *b == a).count());
    counts.max().unwrap_or(0)
}

#[test]
fn default_geometries() {
    let check = |zones: &[&[u16]], expected: &str, s: u8, z: Option<u8>| {
        let nodes = nodes(zones);
        let chosen = choose_geometry(&nodes, None).unwrap();
        let geometry = chosen.geometry.to_string();
        let got = (geometry.as_str(), chosen.most_per_node, most_per_zone(&nodes, chosen));
        assert_eq!(got, (expected, s, z), "{zones:?}");
    };
    let rack: &[u16] = &[24; 4];
    check(&[rack], "11+5", 4, None);
    check(&[rack; 2], "7+9", 2, Some(8));
    check(&[rack; 3], "9+6", 2, Some(5));
    check(&[rack; 4], "11+5", 1, Some(4));
    check(&[rack; 6], "12+4", 1, Some(3));
    check(&[&[2, 2], &[2, 2], &[2, 2]], "3+3", 1, Some(2));
    check(&[&[1], &[1], &[1]], "1+2", 1, Some(1));
    // A witness.
    check(&[rack, rack, &[0]], "7+9", 2, Some(8));
}

#[test]
fn without_all_labels_the_geometry_ignores_zones() {
    let mut nodes = nodes(&[&[24; 4], &[24; 4], &[24; 4]]);
    nodes[0].0 = Zone::NONE;
    assert_eq!(choose_geometry(&nodes, None), default_geometry(&[24; 12]));
}

#[test]
fn the_limit_equals_brute_force() {
    for seed in 0..300 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut nodes = random_nodes(&mut rng, 2);
        nodes.truncate(6);
        let geometry = Geometry::new(rng.random_range(1..=4), rng.random_range(1..=5)).unwrap();
        let most_per_node: u8 = rng.random_range(1..=3);
        // Every way to put 0 to 3 shards on each node.
        let ways = (0..1usize << (2 * nodes.len())).filter_map(|way| {
            let on = |node: usize| (way >> (2 * node)) & 3;
            let room = |node: usize| usize::from(nodes[node].1.min(most_per_node.into()));
            let fits = (0..nodes.len()).all(|node| on(node) <= room(node));
            let total: usize = (0..nodes.len()).map(on).sum();
            let zones = (0..nodes.len()).flat_map(|n| std::iter::repeat_n(nodes[n].0, on(n)));
            (fits && total == usize::from(geometry.width())).then(|| most_alike(zones))
        });
        let best = ways.min().filter(|best| *best <= geometry.m());
        let expected = best.map(|best| best.max(geometry.m() - 1));
        let chosen = Chosen { geometry, most_per_node };
        assert_eq!(most_per_zone(&nodes, chosen).map(usize::from), expected, "seed {seed}");
    }
}

/// Carries out moves until none is planned.
fn converge(drives: &[PoolDrive], groups: &mut [PlacedGroup]) {
    for _ in 0..500 {
        let plan = plan_moves(drives, groups, usize::MAX, true);
        if plan.moves.is_empty() {
            return;
        }
        for step in plan.moves {
            groups[step.group.0 as usize].positions[usize::from(step.position)].drive = step.to;
        }
    }
    panic!("the moves do not end");
}

fn placed(locations: &[DriveLocation], chosen: Chosen) -> Vec<PlacedGroup> {
    let groups = build_groups(locations, chosen.geometry, chosen.most_per_node, 24).unwrap();
    let position = |drive| PlacedPosition { drive, is_moving: false };
    let groups = (0..).zip(groups).map(|(id, drives)| PlacedGroup {
        group: PlacementGroupId(id),
        most_per_node: chosen.most_per_node,
        parity: chosen.geometry.parity,
        on_one_node: false,
        at_worst: None,
        positions: drives.into_iter().map(position).collect(),
    });
    groups.collect()
}

#[test]
fn new_groups_keep_the_limit_and_old_ones_converge_to_it() {
    let mut n_crowded = 0;
    for seed in 0..60 {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = random_nodes(&mut rng, 4);
        let chosen = choose_geometry(&nodes, None).unwrap();
        let Some(limit) = most_per_zone(&nodes, chosen).map(usize::from) else {
            continue;
        };
        let locations = locations(&nodes);
        let worst = |groups: &[PlacedGroup]| {
            let counts = groups.iter().map(|group| {
                let own = group.positions.iter().map(|p| locations[index(p.drive)]);
                assert_eq!(most_alike(own.clone().map(|p| p.drive)), 1);
                assert!(
                    most_alike(own.clone().map(|p| p.node)) <= usize::from(chosen.most_per_node)
                );
                most_alike(own.map(|p| p.zone))
            });
            counts.max().unwrap()
        };
        assert!(worst(&placed(&locations, chosen)) <= limit, "seed {seed}");

        let unlabelled =
            locations.iter().map(|location| DriveLocation { zone: Zone::NONE, ..*location });
        let mut groups = placed(&unlabelled.collect::<Vec<_>>(), chosen);
        n_crowded += usize::from(worst(&groups) > limit);
        let drives = locations.iter().map(|location| PoolDrive {
            location: *location,
            may_take: true,
            leaves: false,
        });
        let mut drives: Vec<PoolDrive> = drives.collect();
        converge(&drives, &mut groups);
        assert!(worst(&groups) <= limit, "seed {seed}");

        // The default for zones leaves a spare drive on each node that has several.
        if zoned_default(&nodes).is_some()
            && let Some(lost) = locations.windows(2).position(|two| two[0].node == two[1].node)
        {
            drives[lost].leaves = true;
            converge(&drives, &mut groups);
            let mut positions = groups.iter().flat_map(|group| &group.positions);
            assert!(positions.all(|p| index(p.drive) != lost), "seed {seed}");
            assert!(worst(&groups) <= limit, "seed {seed}");
        }
    }
    assert!(n_crowded > 5, "{n_crowded}");
}

#[test]
fn a_rebuild_crowds_a_zone_rather_than_wait() {
    let locations = locations(&nodes(&[&[1, 1], &[1, 1], &[1, 1]]));
    let chosen = Chosen { geometry: Geometry::new(1, 2).unwrap(), most_per_node: 1 };
    let mut groups = placed(&locations, chosen);
    // In the first zone one drive is lost, and the other is down.
    let drives = locations.iter().enumerate().map(|(n, location)| PoolDrive {
        location: *location,
        may_take: n > 1,
        leaves: n == 0,
    });
    let mut drives: Vec<PoolDrive> = drives.collect();
    let zones = |group: &PlacedGroup| {
        most_alike(group.positions.iter().map(|p| locations[index(p.drive)].zone))
    };
    converge(&drives, &mut groups);
    assert_eq!(groups.iter().map(zones).max(), Some(2));
    drives[1].may_take = true;
    converge(&drives, &mut groups);
    assert_eq!(groups.iter().map(zones).max(), Some(1));
}

#[test]
fn voters_survive_a_zone_wherever_any_choice_of_them_does() {
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = (1..).map(NodeId).zip(random_nodes(&mut rng, 3));
        let nodes: Vec<(NodeId, Zone)> = nodes.map(|(node, (zone, _))| (node, zone)).collect();
        let n = n_voters(nodes.len());
        let survives = |voters: &[NodeId]| {
            let own = nodes.iter().filter(|(node, _)| voters.contains(node));
            voters.len() == n && n - most_alike(own.map(|(_, zone)| *zone)) > n / 2
        };
        let mut sets = (0..1u32 << nodes.len()).filter(|set| set.count_ones() as usize == n);
        let is_possible = sets.any(|set| {
            let all = nodes.iter().map(|(node, _)| *node);
            survives(&all.filter(|node| set & (1 << (node.0 - 1)) != 0).collect::<Vec<_>>())
        });
        assert_eq!(survives(&first_voters(&nodes, n)), is_possible, "seed {seed}");

        let voting = nodes.iter().map(|(node, zone)| VotingNode {
            node: *node,
            zone: *zone,
            is_up: true,
            leaves: false,
        });
        let voting: Vec<VotingNode> = voting.collect();
        let crowded: Vec<NodeId> = nodes.iter().take(n).map(|(node, _)| *node).collect();
        let mut groups: Vec<_> = (0..8).map(|id| (IndexGroupId(id), crowded.clone())).collect();
        let has_ended = (0..200).any(|_| {
            let plan = plan_votes(&voting, &groups, n);
            for (id, voters) in &plan {
                groups[id.0 as usize].1.clone_from(voters);
            }
            plan.is_empty()
        });
        assert!(has_ended, "seed {seed}");
        for (_, voters) in &groups {
            assert_eq!(survives(voters), is_possible, "seed {seed}: {voters:?}");
        }
    }
}
