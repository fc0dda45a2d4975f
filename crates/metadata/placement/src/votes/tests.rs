use super::*;
use proptest::prelude::*;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::collections::BTreeMap;

type Lists = Vec<(IndexGroupId, Vec<NodeId>)>;

fn lists(lists: &[&[u64]]) -> Lists {
    let lists = (1..).zip(lists);
    let lists = lists.map(|(id, voters)| {
        let voters = voters.iter().map(|node| NodeId(*node));
        (IndexGroupId(id), voters.collect())
    });
    lists.collect()
}

/// A letter for each node, from 1 on: `o` is up, `-` is down, `x` leaves and is up, `X` leaves and is down.
fn nodes(letters: &str) -> Vec<VotingNode> {
    let nodes = (1..).zip(letters.chars());
    let nodes = nodes.map(|(node, letter)| VotingNode {
        node: NodeId(node),
        zone: Zone::NONE,
        is_up: matches!(letter, 'o' | 'x'),
        leaves: matches!(letter, 'x' | 'X'),
    });
    nodes.collect()
}

#[test]
fn one_step_for_each_list() {
    let check = |letters, n_voters, before: &[&[u64]], expected: &[&[u64]]| {
        let mut after = lists(before);
        for (id, voters) in plan_votes(&nodes(letters), &after, n_voters) {
            let list = &mut after[id.0 as usize - 1].1;
            assert_ne!(*list, voters, "{letters} {before:?}");
            *list = voters;
        }
        assert_eq!(after, lists(expected), "{letters} {before:?}");
    };
    check("ooo", 3, &[&[1, 2, 3]], &[&[1, 2, 3]]);
    // Too short, too long.
    check("ooo", 3, &[&[1, 2]], &[&[1, 2, 3]]);
    check("ooooo", 5, &[&[1, 2, 3]], &[&[1, 2, 3, 4]]);
    check("ooooo", 3, &[&[1, 2, 3, 4, 5]], &[&[1, 3, 4, 5]]);
    check("oo", 3, &[&[1]], &[&[1, 2]]);
    // Of those that are left, one that heads no list follows; the new one comes last.
    check("xooo", 3, &[&[1, 2, 3], &[2, 3, 4]], &[&[3, 2, 4], &[2, 3, 4]]);
    check("oXoo", 3, &[&[1, 2, 3]], &[&[1, 3, 4]]);
    // Not listed.
    check("oooo", 3, &[&[1, 9, 3]], &[&[1, 3, 2]]);
    // Nobody can take the vote: fewer voters, or wait for the one that is down.
    check("oox", 3, &[&[1, 2, 3]], &[&[1, 2]]);
    check("o-x", 3, &[&[1, 2, 3]], &[&[1, 2, 3]]);
    check("oox-", 3, &[&[1, 2, 3]], &[&[1, 2, 3]]);
    check("xx", 1, &[&[1, 2]], &[&[1, 2]]);
    // A node that is down keeps its votes, unless a list must be cut and needs the others.
    check("oo-o", 3, &[&[1, 2, 3]], &[&[1, 2, 3]]);
    check("o-oo", 3, &[&[1, 2, 3, 4]], &[&[1, 2, 4]]);
    check("oo--o", 3, &[&[1, 2, 3, 4, 5]], &[&[1, 2, 4, 5]]);
    // Without a majority nothing can be decided.
    check("o--oo", 3, &[&[1, 2, 3]], &[&[1, 2, 3]]);
    // Two votes more are too many, and so are two first places.
    check("oo", 1, &[&[1], &[1]], &[&[2], &[1]]);
    check("ooo", 3, &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]], &[&[2, 1, 3], &[3, 2, 1], &[1, 2, 3]]);
    check("", 3, &[], &[]);
}

/// An operator's choice was undone within a second.
#[test]
fn what_operators_chose_stays() {
    let uneven = lists(&[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3], &[1, 2, 3]]);
    assert!(!plan_votes(&nodes("oooo"), &uneven, 3).is_empty());
    assert!(plan_needed_votes(&nodes("oooo"), &uneven, 3).is_empty());
    let without_first = plan_needed_votes(&nodes("xooo"), &uneven[..1], 3);
    assert_eq!(without_first, lists(&[&[2, 3, 4]]));
}

/// Plans, and does some of it, until there is nothing to do. Returns how many lists were changed.
fn run(nodes: &[VotingNode], lists: &mut Lists, n_voters: usize, rng: &mut StdRng) -> usize {
    let mut n_changes = 0;
    for _ in 0..2000 {
        let plan = plan_votes(nodes, lists, n_voters);
        if plan.is_empty() {
            return n_changes;
        }
        for (id, new) in plan {
            let list = lists.iter_mut().find(|(group, _)| *group == id).unwrap();
            let gone = list.1.iter().filter(|voter| !new.contains(voter)).count();
            let came = new.iter().filter(|voter| !list.1.contains(voter)).count();
            assert!(gone <= 1 && came <= 1 && *list.1 != new, "{list:?} to {new:?}");
            let mut once = new.clone();
            once.sort_unstable();
            once.dedup();
            assert_eq!(once.len(), new.len());
            if rng.random_bool(0.7) {
                list.1 = new;
                n_changes += 1;
            }
        }
    }
    panic!("no end: {nodes:?} {lists:?}");
}

/// Votes and first places of each node that is up and stays.
fn counts(nodes: &[VotingNode], lists: &Lists) -> Vec<(usize, usize)> {
    let able = nodes.iter().filter(|node| node.is_up && !node.leaves);
    let counts = able.map(|node| {
        let votes = lists.iter().filter(|(_, voters)| voters.contains(&node.node));
        let first = lists.iter().filter(|(_, voters)| voters.first() == Some(&node.node));
        (votes.count(), first.count())
    });
    counts.collect()
}

fn spread(numbers: impl Iterator<Item = usize> + Clone) -> usize {
    numbers.clone().max().unwrap_or(0) - numbers.min().unwrap_or(0)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    /// Nodes come and go in a healthy cluster.
    #[test]
    fn votes_and_leaders_are_even_in_the_end(
        n_nodes in 1..12usize, n_groups in 1..40u32, n_voters in prop::sample::select(vec![1, 3, 5]),
        joining in 0..4usize, leaving in 0..4usize, seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut lists: Lists = Vec::new();
        for id in 0..n_groups {
            let mut voters: Vec<NodeId> = (1..=n_nodes as u64).map(NodeId).collect();
            voters.shuffle(&mut rng);
            voters.truncate(rng.random_range(1..=5));
            lists.push((IndexGroupId(id), voters));
        }
        let mut all = nodes(&"o".repeat(n_nodes + joining));
        for node in all.iter_mut().take(leaving.min(n_nodes + joining - 1)) {
            node.leaves = true;
        }
        run(&all, &mut lists, n_voters, &mut rng);

        let n_staying = all.iter().filter(|node| !node.leaves).count();
        for (_, voters) in &lists {
            prop_assert_eq!(voters.len(), n_voters.min(n_staying));
            let mut leaving = all.iter().filter(|node| node.leaves);
            prop_assert!(!leaving.any(|node| voters.contains(&node.node)));
        }
        let counts = counts(&all, &lists);
        prop_assert!(spread(counts.iter().map(|(votes, _)| *votes)) <= 1, "{:?}", counts);
        prop_assert!(spread(counts.iter().map(|(_, first)| *first)) <= 1, "{:?}", counts);

        // A node that is restarted changes nothing, neither when it goes nor when it comes back.
        let restarted = rng.random_range(0..all.len());
        all[restarted].is_up = false;
        prop_assert_eq!(plan_votes(&all, &lists, n_voters), Vec::new());
    }

    /// With some down as well, the votes of those that are up are even, and it ends.
    #[test]
    fn it_ends_whatever_is_down(
        letters in "[oo\\-xX]{1,9}", n_groups in 1..20u32, n_voters in 0..6usize, seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let all = nodes(&letters);
        let mut lists: Lists = Vec::new();
        for id in 0..n_groups {
            let mut voters: Vec<NodeId> = all.iter().map(|node| node.node).collect();
            voters.shuffle(&mut rng);
            voters.truncate(rng.random_range(0..=5));
            lists.push((IndexGroupId(id), voters));
        }
        let up: BTreeMap<NodeId, bool> = all.iter().map(|node| (node.node, node.is_up)).collect();
        let has_majority = |voters: &[NodeId]| {
            2 * voters.iter().filter(|voter| up[voter]).count() > voters.len()
        };
        let before = lists.clone();
        run(&all, &mut lists, n_voters, &mut rng);
        for ((_, before), (_, after)) in before.iter().zip(&lists) {
            prop_assert_eq!(has_majority(before), has_majority(after));
            prop_assert!(has_majority(before) || before == after);
        }
    }

    #[test]
    fn the_answer_does_not_depend_on_the_order(
        letters in "[ooo\\-x]{1,9}", n_groups in 1..20u32, seed in any::<u64>(),
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut all = nodes(&letters);
        let mut lists: Lists = Vec::new();
        for id in 0..n_groups {
            let voters = all.iter().map(|node| node.node).filter(|_| rng.random_bool(0.5));
            lists.push((IndexGroupId(id), voters.collect()));
        }
        let plan = plan_votes(&all, &lists, 3);
        all.shuffle(&mut rng);
        lists.shuffle(&mut rng);
        prop_assert_eq!(plan_votes(&all, &lists, 3), plan);
    }
}

/// A new node takes its share of the votes with no more changes than that.
#[test]
fn a_joining_node_costs_few_changes() {
    let mut rng = StdRng::seed_from_u64(3);
    let mut lists: Lists = Vec::new();
    run(&nodes("oooo"), &mut lists, 3, &mut rng);
    for id in 0..40 {
        let voters = (0..3).map(|at| NodeId(u64::from(id + at) % 4 + 1));
        lists.push((IndexGroupId(id), voters.collect()));
    }
    assert_eq!(run(&nodes("oooo"), &mut lists, 3, &mut rng), 0);
    // 24 of 120 votes, and 8 of 40 first places, which a new voter doesn't get with its vote.
    let n_changes = run(&nodes("ooooo"), &mut lists, 3, &mut rng);
    assert!((24..=40).contains(&n_changes), "{n_changes}");
}
