use crate::geometry::Chosen;
use lakeport_types::{Geometry, NodeId};
use std::collections::BTreeMap;
use std::fmt;

/// The fewest metadata copies on a node of a cluster, so that one failed drive never takes a node down.
const CLUSTER_COPIES_MIN: usize = 2;

/// What may still be lost, in the worst case, with all data readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance {
    /// Any so many more drives.
    pub drives: u8,
    /// Or any so many more whole nodes.
    pub nodes: u8,
}

impl Tolerance {
    /// What both can bear: the tolerance of a store is the least of its groups'.
    pub fn min(self, other: Self) -> Self {
        Self { drives: self.drives.min(other.drives), nodes: self.nodes.min(other.nodes) }
    }
}

/// What a placement group may still lose. `positions` says for each of its k+m positions the node on
/// which the shard lies, or `None` where it is lost; `ends_with` how few drives take a whole node along. The
/// answer is `None` when fewer than k are left: what lies there can't be read now.
pub fn tolerated(
    geometry: Geometry,
    positions: &[Option<NodeId>],
    ends_with: impl Fn(NodeId) -> usize,
) -> Option<Tolerance> {
    let mut by_node: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in positions.iter().flatten() {
        *by_node.entry(*node).or_default() += 1;
    }
    let left: usize = by_node.values().sum();
    let spare = left.checked_sub(geometry.k())?;

    let nodes = by_node.iter().map(|(node, n)| (*n, ends_with(*node)));
    let drives = spare_drives(spare, nodes);

    // The worst nodes to lose are those with most shards.
    let mut shards: Vec<usize> = by_node.into_values().collect();
    shards.sort_unstable_by(|a, b| b.cmp(a));
    let mut lost = 0;
    let nodes = shards.iter().take_while(|on_node| {
        lost += **on_node;
        lost <= spare
    });
    let nodes = nodes.count();
    Some(Tolerance { drives: count(drives), nodes: count(nodes) })
}

fn count(n: usize) -> u8 {
    u8::try_from(n).unwrap_or(u8::MAX)
}

/// How many drives may go, whichever they are, with at most `spare` shards gone. Each node is given by its shards,
/// which lie on drives of their own, and by how few drives take all of them along.
fn spare_drives(spare: usize, nodes: impl Iterator<Item = (usize, usize)>) -> usize {
    // By a number of drives: the most shards that can go with them.
    let mut gone = vec![0; spare + 2];
    for (shards, ends_with) in nodes {
        for drives in (1..gone.len()).rev() {
            for here in 1..=drives.min(shards) {
                let lost = if here >= ends_with { shards } else { here };
                gone[drives] = gone[drives].max(gone[drives - here] + lost);
            }
        }
    }
    gone.partition_point(|lost| *lost <= spare) - 1
}

/// What a group of the metadata may lose that can do without `spare` more of its voters. `ends_with` says of each
/// voter that works how few drives end it.
pub fn tolerated_votes(spare: usize, mut ends_with: Vec<usize>) -> Tolerance {
    ends_with.sort_unstable();
    let ends = ends_with.iter().take(spare + 1);
    let deadly = ends.fold(0usize, |sum, drives| sum.saturating_add(*drives));
    Tolerance { drives: count(deadly.saturating_sub(1)), nodes: count(spare) }
}

/// The fewest metadata copies on a node with which any `parity` drives of the store may fail (ADR 8). A node stops with its
/// last copy, and its other drives with it. `shards` is the most positions of one group on the node, and `nodes` the number
/// of drives of every node. A node with fewer drives than the result has a copy on each.
pub fn metadata_copies(parity: u8, shards: usize, nodes: &[usize], n_voters: usize) -> usize {
    let most = usize::from(parity) + 1;
    // Stopping the node must cost as many drives as it takes shards along.
    let for_shards = shards.min(most);
    // Any nodes may be the voters of a group. Where some have too few drives, copies that gain nothing are not made.
    let spare = n_voters.saturating_sub(n_voters / 2 + 1);
    let by_votes = |copies: usize| {
        let ends_with = nodes.iter().map(|drives| copies.min(*drives));
        tolerated_votes(spare, ends_with.collect()).drives.min(parity)
    };
    let for_votes = (1..most).find(|copies| by_votes(*copies) == by_votes(most));
    let least = if nodes.len() > 1 { CLUSTER_COPIES_MIN } else { 1 };
    for_shards.max(for_votes.unwrap_or(most)).max(least)
}

/// What a store bears that is laid out so over nodes with these numbers of drives, when all of it is well. Each group
/// of its metadata has `n_voters` votes.
/// `fixed` is the number of metadata copies on each node, where an operator has set it.
pub fn promised(chosen: Chosen, nodes: &[u16], n_voters: usize, fixed: Option<usize>) -> Tolerance {
    let mut nodes: Vec<usize> = nodes.iter().copied().map(usize::from).collect();
    let n_nodes = nodes.len();
    nodes.retain(|drives| *drives > 0);
    // The worst groups have as much as they may on the nodes with most drives.
    nodes.sort_unstable_by(|a, b| b.cmp(a));
    let is_cluster = nodes.len() > 1;
    let width = usize::from(chosen.geometry.width());
    let most = if is_cluster { usize::from(chosen.most_per_node.max(1)) } else { width };
    // A node without drives is a witness, with one directory.
    let mut voting = nodes.clone();
    voting.resize(n_nodes, 1);
    let copies = metadata_copies(chosen.geometry.parity, most, &voting, n_voters);
    let ends_with = |drives: usize| fixed.unwrap_or(copies.min(drives));
    let numbered = (0u64..).map(NodeId).zip(&nodes);
    let locations =
        numbered.flat_map(|(id, drives)| std::iter::repeat_n(Some(id), most.min(*drives)));
    let positions: Vec<Option<NodeId>> = locations.take(width).collect();
    let drives_of = |node: NodeId| usize::try_from(node.0).ok().and_then(|n| nodes.get(n));
    let data = tolerated(chosen.geometry, &positions, |node| {
        ends_with(drives_of(node).copied().unwrap_or(1))
    });
    let spare_votes = n_voters.saturating_sub(n_voters / 2 + 1);
    // Those with fewest drives may be the ones that vote.
    let votes = tolerated_votes(spare_votes, voting.iter().map(|n| ends_with(*n)).collect());
    let nothing = Tolerance { drives: 0, nodes: 0 };
    data.map_or(nothing, |data| data.min(votes))
}

/// `any 2 drives or any 1 node`, for the line that is printed at the bootstrap.
impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |n: u8| if n == 1 { "" } else { "s" };
        match (self.drives, self.nodes) {
            (0, 0) => f.write_str("nothing"),
            (drives, 0) => write!(f, "any {drives} drive{}", plural(drives)),
            (drives, nodes) => write!(
                f,
                "any {drives} drive{} or any {nodes} node{}",
                plural(drives),
                plural(nodes)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// `ends_with` drives take a node along; 0 stands for a lost position.
    fn check(k: u8, m: u8, ends_with: usize, nodes: &[u64], expected: Option<(u8, u8)>) {
        let positions: Vec<Option<NodeId>> =
            nodes.iter().map(|node| (*node != 0).then_some(NodeId(*node))).collect();
        let expected = expected.map(|(drives, nodes)| Tolerance { drives, nodes });
        let geometry = Geometry::new(k, m).unwrap();
        assert_eq!(tolerated(geometry, &positions, |_| ends_with), expected, "{k}+{m} {nodes:?}");
    }

    #[test]
    fn examples() {
        const NEVER: usize = usize::MAX;
        check(1, 0, NEVER, &[1], Some((0, 0)));
        check(2, 2, NEVER, &[1, 1, 1, 1], Some((2, 0)));
        check(2, 2, 2, &[1, 2, 3, 4], Some((2, 2)));
        check(2, 2, 2, &[1, 0, 3, 4], Some((1, 1)));
        check(2, 2, 2, &[0, 0, 3, 4], Some((0, 0)));
        check(2, 2, 2, &[0, 0, 0, 4], None);
        // One copy on each node of three: the last one is enough.
        check(1, 2, 1, &[1, 2, 3], Some((2, 2)));
    }

    /// A node stops when the drives with its metadata fail. With two such drives per node, four
    /// drive failures can stop two nodes and lose six shards.
    #[test]
    fn a_node_goes_with_its_metadata() {
        let all = [1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4];
        check(8, 4, 2, &all, Some((3, 1)));
        check(8, 4, 1, &all, Some((1, 1)));
        check(8, 4, 2, &[0, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4], Some((2, 1)));
        check(8, 4, 2, &[0, 0, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4], Some((1, 0)));
    }

    #[test]
    fn promises() {
        let check = |nodes: &[u16], n_voters, text: &str| {
            let chosen = crate::default_geometry(nodes).unwrap();
            let promised = promised(chosen, nodes, n_voters, None);
            assert_eq!(promised.to_string(), text, "{nodes:?} {chosen:?}");
        };
        check(&[1], 1, "nothing");
        check(&[4], 1, "any 2 drives");
        // Both vote: one alone decides nothing.
        check(&[4; 2], 2, "any 3 drives");
        check(&[1; 3], 3, "any 1 drive or any 1 node");
        check(&[4; 3], 3, "any 4 drives or any 1 node");
        // A drive is a node there, and two nodes may be most votes of a group.
        check(&[1; 4], 3, "any 1 drive or any 1 node");
        check(&[2; 4], 3, "any 2 drives or any 1 node");
        check(&[4; 4], 3, "any 4 drives or any 1 node");
        check(&[3, 2, 2, 1, 1], 3, "any 1 drive or any 1 node");
        check(&[4; 8], 5, "any 4 drives or any 2 nodes");
        check(&[24; 1000], 5, "any 4 drives or any 2 nodes");
    }

    /// One copy fewer would tolerate less, and more copies would gain nothing.
    #[test]
    fn nodes_have_as_many_metadata_copies_as_help() {
        for (n_nodes, n_drives) in (1..=9).flat_map(|n| (1..=12).map(move |d| (n, d))) {
            let nodes = vec![n_drives; n_nodes];
            let n_voters = crate::n_voters(n_nodes);
            let chosen = crate::default_geometry(&nodes).unwrap();
            let with = |copies| promised(chosen, &nodes, n_voters, copies).drives;
            let n_drives = usize::from(n_drives);
            assert_eq!(with(None), with(Some(n_drives)), "{nodes:?}");
            let shards = match n_nodes {
                1 => chosen.geometry.width(),
                _ => chosen.most_per_node,
            };
            let all = vec![n_drives; n_nodes];
            let copies = metadata_copies(chosen.geometry.parity, shards.into(), &all, n_voters);
            let copies = copies.min(n_drives);
            if copies > CLUSTER_COPIES_MIN {
                assert!(with(Some(copies - 1)) < with(None), "{nodes:?}");
            }
        }
        assert_eq!(metadata_copies(4, 3, &[4; 4], 3), 3);
        assert_eq!(metadata_copies(4, 2, &[4; 8], 5), 2);
        // The node with one drive is gone with it.
        assert_eq!(metadata_copies(4, 1, &[8, 8, 1], 3), 4);
    }

    #[test]
    fn words() {
        let check = |drives, nodes, text: &str| {
            assert_eq!(Tolerance { drives, nodes }.to_string(), text);
        };
        check(0, 0, "nothing");
        check(1, 0, "any 1 drive");
        check(2, 2, "any 2 drives or any 2 nodes");
        check(4, 1, "any 4 drives or any 1 node");
    }

    proptest! {
        /// Against trying out every set of nodes, and of drives.
        #[test]
        fn equals_brute_force(
            k in 1..6u8,
            m in 0..6u8,
            nodes in prop::collection::vec(0..6u64, 12),
            ends_with in prop::collection::vec(1..5usize, 6),
        ) {
            let geometry = Geometry::new(k, m).unwrap();
            let positions: Vec<Option<NodeId>> = nodes[..usize::from(k + m)]
                .iter()
                .map(|node| (*node != 0).then_some(NodeId(*node)))
                .collect();
            let ends_with = |node: NodeId| ends_with[usize::try_from(node.0).unwrap()];
            let readable = |dead: u32| {
                let alive = positions.iter().flatten().filter(|node| dead & (1 << node.0) == 0);
                alive.count() >= geometry.k()
            };
            // Drives by their positions. A node that has lost as many as end it has none left.
            let readable_without = |dead: u32| {
                let is_dead = |n: usize| dead & (1 << n) != 0;
                let lost_on = |node: NodeId| {
                    let there = positions.iter().enumerate().filter(|(_, at)| **at == Some(node));
                    there.filter(|(n, _)| is_dead(*n)).count()
                };
                let left = positions.iter().enumerate().filter(|(n, at)| {
                    at.is_some_and(|node| !is_dead(*n) && lost_on(node) < ends_with(node))
                });
                left.count() >= geometry.k()
            };
            let answer = tolerated(geometry, &positions, ends_with);
            prop_assert_eq!(answer.is_some(), readable(0));
            if let Some(tolerance) = answer {
                let sets = (0..1u32 << 6).filter(|set| set & 1 == 0);
                let deadly = sets.filter(|set| !readable(*set)).map(u32::count_ones).min();
                // k is at least 1, so losing all nodes is always deadly.
                prop_assert_eq!(Some(u32::from(tolerance.nodes) + 1), deadly);
                let sets = 0..1u32 << positions.len();
                let deadly = sets.filter(|set| !readable_without(*set)).map(u32::count_ones).min();
                prop_assert_eq!(Some(u32::from(tolerance.drives) + 1), deadly);
            }
        }
    }
}
