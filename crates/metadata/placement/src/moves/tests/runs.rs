//! Pools in which drives come and go, until nothing moves any more.

use super::*;
use proptest::prelude::*;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::collections::BTreeSet;

impl World {
    /// Plans and moves until a plan is empty and nothing moves, and returns the number of moves. Each must
    /// be by the rules, no position may come back to a drive that it left, and what is stuck in the
    /// end must have been known in the beginning.
    fn run(&mut self, rng: &mut StdRng, max: usize) -> usize {
        let mut left: BTreeSet<(PlacementGroupId, u8, DriveId)> = BTreeSet::new();
        let first = plan_moves(&self.drives, &self.groups, max, true);
        loop {
            let plan = plan_moves(&self.drives, &self.groups, max, true);
            assert!(plan.moves.len() <= max);
            let stuck: usize = plan.stuck.iter().map(|stuck| stuck.positions).sum();
            let away = plan.moves.iter().filter(|m| self.drive(m.from).leaves);
            assert_eq!(away.count() + plan.waiting + stuck, self.n_leaving());
            let is_moving = |group: &PlacedGroup| group.positions.iter().any(|p| p.is_moving);
            if plan.moves.is_empty() && !self.groups.iter().any(is_moving) {
                assert_eq!((plan.waiting, stuck), (0, self.n_leaving()));
                assert_eq!(plan.stuck, first.stuck, "known from the beginning");
                return left.len();
            }
            for begun in &plan.moves {
                // Others may do only some of it.
                if rng.random_bool(0.8) {
                    self.start(begun);
                    let group = begun.group;
                    let position = begun.position;
                    assert!(!left.contains(&(group, position, begun.to)), "{begun:?} goes back");
                    assert!(left.insert((group, position, begun.from)));
                }
            }
            self.end_moves(|| rng.random_bool(0.7));
        }
    }

    /// What each drive should have, if nothing but its capacity counted.
    fn fair(&self) -> Vec<f64> {
        let capacity = |drive: &PoolDrive| {
            if drive.may_take { drive.location.capacity_bytes as f64 } else { 0.0 }
        };
        let total: f64 = self.drives.iter().map(capacity).sum();
        let positions: usize = self.loads().iter().sum();
        let drives = self.drives.iter();
        drives.map(|drive| positions as f64 * capacity(drive) / total).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn whatever_happens_the_rules_hold_and_it_ends(
        before in prop::collection::vec(prop::collection::vec(TIB..9 * TIB, 1..7), 1..10),
        joining in prop::collection::vec(prop::collection::vec(TIB..9 * TIB, 1..7), 0..4),
        leave in 0.0..0.6f64, down in 0.0..0.2f64, max in 1..60usize, seed in any::<u64>(),
        closed in 0.0..1.0f64, at_worst in 1..5u8,
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::new(&before);
        for group in &mut world.groups {
            group.at_worst = rng.random_bool(closed).then_some(at_worst);
        }
        for capacities in &joining {
            // To a new node, or to one that there is.
            let node = rng.random_range(1..=before.len() as u64 + 3);
            world.join(node, capacities);
        }
        for drive in &mut world.drives {
            drive.leaves = rng.random_bool(leave);
            drive.may_take = !drive.leaves && !rng.random_bool(down);
        }
        world.run(&mut rng, max);
    }

    #[test]
    fn the_answer_depends_on_sets_not_on_their_order(
        nodes in prop::collection::vec(prop::collection::vec(TIB..9 * TIB, 1..7), 1..10),
        leave in 0.0..0.5f64, max in 1..400usize, seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::new(&nodes);
        world.join(20, &[TIB; 3]);
        for drive in &mut world.drives {
            drive.leaves = rng.random_bool(leave);
        }
        let plan = plan_moves(&world.drives, &world.groups, max, true);
        world.drives.shuffle(&mut rng);
        world.groups.shuffle(&mut rng);
        prop_assert_eq!(plan_moves(&world.drives, &world.groups, max, true), plan);
    }

    /// Equal nodes join equal ones, some leave: what must move does, and hardly more.
    #[test]
    fn a_pool_is_even_again_after_few_moves(
        n_nodes in 5..16usize, per_node in 1..6usize, joining in 0..4usize, leaving in 0..3usize,
        seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::equal(n_nodes, per_node);
        prop_assert_eq!(
            plan_moves(&world.drives, &world.groups, 10, true),
            MovePlan::default(),
            "a new pool is even"
        );
        for node in 0..joining {
            world.join(100 + node as u64, &vec![TIB; per_node]);
        }
        // As many as can be spared.
        let width = world.groups[0].positions.len();
        let needed = width.div_ceil(usize::from(world.groups[0].most_per_node));
        let leaving = leaving.min((n_nodes + joining).saturating_sub(needed + 1));
        for drive in &mut world.drives[..leaving * per_node] {
            (drive.may_take, drive.leaves) = (false, true);
        }
        let before = world.loads();
        let n_moves = world.run(&mut rng, 40);
        let fair = world.fair();
        let loads = world.loads();
        for (load, fair) in loads.iter().zip(&fair) {
            prop_assert!((*load as f64 - fair).abs() <= 0.02 * fair + 2.0, "{:?} for {:?}", loads, fair);
        }
        let needed = before.iter().zip(&loads).map(|(before, after)| before.saturating_sub(*after));
        let needed: usize = needed.sum();
        prop_assert!(n_moves <= needed + needed / 20, "{} moves, {} needed", n_moves, needed);
    }
}

/// Groups that were changed by moves are as well mixed as new ones: a dead drive is still rebuilt from all
/// others, and a drive has each shard number.
#[test]
fn a_pool_that_grew_is_well_mixed() {
    let check = |n_nodes: usize, per_node: usize, joining: u64| {
        let mut world = World::equal(n_nodes, per_node);
        for node in 0..joining {
            world.join(100 + node, &vec![TIB; per_node]);
        }
        world.run(&mut StdRng::seed_from_u64(7), 20);
        let width = world.groups[0].positions.len();
        let n_drives = world.drives.len();
        let mut common = vec![vec![0; n_drives]; n_drives];
        let mut numbers = vec![vec![0; width]; n_drives];
        let number = |drive: DriveId| usize::try_from(drive.0.as_u128()).unwrap();
        for group in &world.groups {
            for (at, position) in group.positions.iter().enumerate() {
                numbers[number(position.drive)][at] += 1;
                for other in &group.positions {
                    common[number(position.drive)][number(other.drive)] += 1;
                }
            }
        }
        let node = |drive: usize| world.drives[drive].location.node;
        let pairs = (0..n_drives).flat_map(|a| (0..a).map(move |b| (a, b)));
        let pairs = pairs.filter(|(a, b)| node(*a) != node(*b));
        let pairs: Vec<u32> = pairs.map(|(a, b)| common[a][b]).collect();
        let spread =
            |numbers: &Vec<i32>| numbers.iter().max().unwrap() - numbers.iter().min().unwrap();
        let shape = format!("{n_nodes} x {per_node} + {joining}");
        println!(
            "{shape}: common groups {:?} to {:?}, shard numbers differ by {:?}",
            pairs.iter().min().unwrap(),
            pairs.iter().max().unwrap(),
            numbers.iter().map(spread).max().unwrap(),
        );
        assert!(pairs.iter().all(|n| *n > 0), "{shape}");
        assert!(numbers.iter().map(spread).all(|spread| spread <= 4), "{shape}");
    };
    check(4, 4, 1);
    check(8, 4, 1);
    check(8, 4, 4);
    check(12, 4, 4);
    check(6, 1, 2);
}
