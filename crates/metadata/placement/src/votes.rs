//! Which nodes vote in which index group, as nodes come and go.
//!
//! Like the planner of moves, this one is called again and again and remembers nothing. Every change
//! brings a list to its length, rids it of a node that leaves, relieves a crowded zone, or lowers the sum of the squares of the
//! nodes' votes or, without touching the votes, of the lists that they head. So the changes end.

mod voter_plan;

#[cfg(test)]
mod tests;

use lakeport_types::{IndexGroupId, NodeId, Zone};
use voter_plan::VoterPlan;

/// From so many nodes on a group has five voters instead of three: then groups of data stand
/// the loss of two nodes too.
const NODES_FOR_FIVE: usize = 7;

/// How many of so many nodes vote in a group: what is acknowledged lies on a majority of them. Of two
/// both do: with one of them down nothing is lost, but nothing goes on either.
pub fn n_voters(n_nodes: usize) -> usize {
    match n_nodes {
        0..=3 => n_nodes,
        n if n < NODES_FOR_FIVE => 3,
        _ => 5,
    }
}

/// A node as the planner of votes sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VotingNode {
    pub node: NodeId,
    pub zone: Zone,
    /// It answers.
    pub is_up: bool,
    /// It must give all its votes away.
    pub leaves: bool,
}

/// Plans new lists of voters for the index groups that should change; the first voter of a list is the
/// group's preferred leader.
///
/// For each group at most one voter is exchanged, added or taken out, or another one is put first:
///
/// 1. Lists get `n_voters` voters, or as many as there are nodes that stay.
/// 2. Nodes that leave, and those not listed, are replaced by nodes that are up and stay.
/// 3. Once all nodes have a label, votes leave zones that have more than [`crate::most_votes_per_zone`].
/// 4. Votes are evened out, then first places, until no node has two more than another one that could
///    take one of them.
///
/// A node that is down but stays keeps its votes and gets no other, so that a restart changes nothing. No
/// change leaves a group without a majority that is up, and a group that has none gets no change,
/// because it could not decide on it. The answer does not depend on the order of nodes and groups; each is
/// listed once.
pub fn plan_votes(
    nodes: &[VotingNode],
    groups: &[(IndexGroupId, Vec<NodeId>)],
    n_voters: usize,
) -> Vec<(IndexGroupId, Vec<NodeId>)> {
    let mut plan = VoterPlan::new(nodes, groups);
    plan.fill_and_replace(n_voters);
    plan.spread();
    plan.even_votes();
    plan.even_preferred_leaders();
    plan.into_changed()
}

/// The same, but for evening out: only what 1 and 2 call for is changed. For a store whose operators say themselves who
/// votes and who leads.
pub fn plan_needed_votes(
    nodes: &[VotingNode],
    groups: &[(IndexGroupId, Vec<NodeId>)],
    n_voters: usize,
) -> Vec<(IndexGroupId, Vec<NodeId>)> {
    let mut plan = VoterPlan::new(nodes, groups);
    plan.fill_and_replace(n_voters);
    plan.into_changed()
}

/// The voters of a single group after one exchange that relieves a crowded zone; `None` if there is none to make.
pub fn spread_voters(nodes: &[VotingNode], voters: &[NodeId]) -> Option<Vec<NodeId>> {
    let mut plan = VoterPlan::new(nodes, &[(IndexGroupId(0), voters.to_vec())]);
    plan.spread();
    plan.into_changed().pop().map(|(_, voters)| voters)
}
