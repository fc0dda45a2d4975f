//! Assigns replicas and voters as nodes join and leave. The control leader decides, and each index
//! group's leader applies the decision.

use super::adding;
use super::bootstrap::n_voters;
use super::given_up::map_for_votes;
use super::groups::Groups;
use crate::group::RaftGroup;
use crate::types::PeerNode;
use lakeport_metadata::MetadataClient;
use lakeport_metadata::control::{ClusterMap, ControlView, Node, basis_revision};
use lakeport_placement::{VotingNode, plan_needed_votes, plan_votes, spread_voters};
use lakeport_proto::control::{
    NodeState, SetIndexGroupVoters, SetNodeState, command::Kind as Command,
    outcome::Kind as Outcome,
};
use lakeport_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a removed node stays a learner, so that it learns of its removal.
const REMOVAL_GRACE: Duration = Duration::from_secs(3);

/// How long an emptied node stays before it is removed. Meanwhile it tells load balancers that it
/// is not ready and completes its open requests, because its peers stop answering it after the
/// removal.
const DRAIN_TIME: Duration = Duration::from_secs(15);

/// A voter change takes two log entries. One that is half done for this long was interrupted.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Members {
    /// When each node was first seen as removed.
    removed: BTreeMap<NodeId, Instant>,
    /// When each leaving node was first seen to hold nothing.
    emptied: BTreeMap<NodeId, Instant>,
    /// When the control plane was first seen in a joint configuration.
    unsettled: Option<Instant>,
}

impl Members {
    /// Takes one step of each kind. A step that fails is retried in the next round.
    pub(super) async fn reconcile(
        &mut self,
        groups: &Groups,
        control: &RaftGroup,
        view: &ControlView,
        map: &ClusterMap,
    ) {
        let for_votes = map_for_votes(map, &control.voters());
        self.reconcile_control(control, &for_votes, view.is_rebalanced()).await;
        reconcile_index_voters(groups, &for_votes, view.is_rebalanced()).await;
        adding::abandon(groups, map).await;
        self.remove_emptied(groups, control, map).await;
    }

    /// Gives every node a control replica, changes the control plane's voters, and drops the
    /// replicas of removed nodes.
    async fn reconcile_control(&mut self, control: &RaftGroup, map: &ClusterMap, rebalance: bool) {
        let present = map.nodes.values();
        let present: Vec<&Node> = present.filter(|n| n.state != NodeState::NodeRemoved).collect();
        let members = control.members();
        for node in present.iter().filter(|node| !members.contains(&node.id)) {
            let address = node.cluster_address.clone();
            let added = control.add_learner(node.id, PeerNode { address }).await;
            report("adding a replica of the control plane", node.id, added);
        }
        if !self.votes_are_settled(control).await {
            return;
        }
        let before: BTreeSet<NodeId> = control.voters().into_iter().collect();
        let mut after = votes(&before, &present);
        if rebalance
            && let Some(spread) =
                spread_voters(&voting_nodes(map), &Vec::from_iter(after.iter().copied()))
        {
            after = spread.into_iter().collect();
        }
        if before != after {
            change_voters(control, &before, &after).await;
            return;
        }
        let is_present = |id: &NodeId| present.iter().any(|node| node.id == *id);
        self.removed.retain(|id, _| members.contains(id));
        for gone in members.iter().filter(|id| !is_present(id)) {
            let since = *self.removed.entry(*gone).or_insert_with(Instant::now);
            if since.elapsed() > REMOVAL_GRACE {
                let removed = control.remove_learner(*gone).await;
                report("removing a node's replica of the control plane", *gone, removed);
            }
        }
    }

    /// Whether no voter change is in progress. An interrupted change is completed here. Otherwise
    /// the group would need both the old and the new majority forever, and could stop at a node
    /// failure that it should tolerate.
    async fn votes_are_settled(&mut self, control: &RaftGroup) -> bool {
        if control.votes_are_settled().await {
            self.unsettled = None;
            return true;
        }
        let since = *self.unsettled.get_or_insert_with(Instant::now);
        if since.elapsed() > INTERRUPTED_AFTER {
            self.unsettled = None;
            let settled = control.settle_votes().await;
            tracing::info!(
                ?settled,
                "completing an interrupted change of the control plane's voters"
            );
        }
        false
    }

    /// Removes decommissioned nodes that hold nothing. The state machine makes the final check.
    async fn remove_emptied(&mut self, groups: &Groups, control: &RaftGroup, map: &ClusterMap) {
        let voters = control.voters();
        for node in self.emptied(map, &voters) {
            let command = Command::SetNodeState(SetNodeState {
                node_id: node.id.0,
                state: NodeState::NodeRemoved.into(),
                based_on: basis_revision(node.revision),
            });
            match groups.propose_control(command).await {
                Ok(Outcome::Refused(why)) => {
                    tracing::info!(node = %node.id, why = why.detail, "a decommissioned node can't be removed yet");
                }
                Ok(_) => {
                    tracing::info!(node = %node.id, "removed a decommissioned node");
                }
                Err(error) => {
                    tracing::warn!(node = %node.id, %error, "failed to remove a node; will retry");
                }
            }
        }
    }

    /// Returns the emptied nodes that are down or have had time to complete their requests.
    fn emptied<'a>(&mut self, map: &'a ClusterMap, voters: &[NodeId]) -> Vec<&'a Node> {
        let present = map.nodes.values();
        let emptied = present.filter(|node| {
            let is_present = node.state != NodeState::NodeRemoved && !voters.contains(&node.id);
            is_present && map.has_given_all(node.id)
        });
        let emptied: Vec<&Node> = emptied.collect();
        let is_emptied = |id: &NodeId| emptied.iter().any(|node| node.id == *id);
        self.emptied.retain(|id, _| is_emptied(id));
        let mut since = |node: &&Node| *self.emptied.entry(node.id).or_insert_with(Instant::now);
        let may_go = emptied
            .iter()
            .filter(|node| since(node).elapsed() >= DRAIN_TIME || node.state != NodeState::NodeUp);
        may_go.copied().collect()
    }
}

/// Changes the voters after the new ones have caught up. A leader that would lose its vote first
/// tries to transfer leadership.
async fn change_voters(control: &RaftGroup, before: &BTreeSet<NodeId>, after: &BTreeSet<NodeId>) {
    let mut new = after.difference(before);
    if new.any(|node| !control.is_caught_up(*node)) {
        return;
    }
    let me = NodeId(*control.raft().node_id());
    if !after.contains(&me)
        && let Some(next) = after
            .iter()
            .find(|node| control.is_caught_up(**node) && !control.witnesses.contains(**node))
        && before.contains(next)
    {
        control.hand_over_to(*next).await;
        return;
    }
    match control.change_voters(after).await {
        Ok(()) => tracing::info!(?after, "changed the voters of the control plane"),
        Err(error) => {
            tracing::warn!(%error, ?after, "failed to change the voters of the control plane");
        }
    }
}

/// Chooses the control plane's voters. Current voters are kept unless they are leaving, and
/// vacancies go to nodes that are up.
fn votes(before: &BTreeSet<NodeId>, present: &[&Node]) -> BTreeSet<NodeId> {
    let stays = |node: &&&Node| node.leaving_since.is_none();
    let staying: Vec<&&Node> = present.iter().filter(stays).collect();
    let n = n_voters(staying.len());
    let is_staying = |id: &&NodeId| staying.iter().any(|node| node.id == **id);
    let mut after: BTreeSet<NodeId> = before.iter().filter(is_staying).copied().collect();
    for node in staying {
        if after.len() >= n {
            break;
        }
        if node.state == NodeState::NodeUp {
            after.insert(node.id);
        }
    }
    if after.is_empty() {
        // The last node can't leave.
        before.clone()
    } else {
        after
    }
}

fn voting_nodes(map: &ClusterMap) -> Vec<VotingNode> {
    let nodes = map.nodes.values();
    nodes
        .filter(|node| node.state != NodeState::NodeRemoved)
        .map(|node| VotingNode {
            node: node.id,
            zone: node.zone,
            is_up: node.state == NodeState::NodeUp,
            leaves: node.leaving_since.is_some(),
        })
        .collect()
}

/// Assigns new voters to index groups whose voters are leaving, or to spread the groups over nodes
/// that joined.
async fn reconcile_index_voters(groups: &Groups, map: &ClusterMap, rebalance: bool) {
    let nodes = voting_nodes(map);
    let index_groups = map.index_groups.values();
    let now: Vec<_> = index_groups.map(|group| (group.id, group.voters.clone())).collect();
    let staying = nodes.iter().filter(|node| !node.leaves).count();
    let plan = if rebalance {
        plan_votes(&nodes, &now, n_voters(staying))
    } else {
        plan_needed_votes(&nodes, &now, n_voters(staying))
    };
    for (id, voters) in plan {
        let row = &map.index_groups[&id];
        // A group makes one change at a time, and its leader is still applying the previous one.
        if !row.former_voters.is_empty() {
            continue;
        }
        let change = Command::SetIndexGroupVoters(SetIndexGroupVoters {
            index_group: id.0,
            voters: voters.iter().map(|node| node.0).collect(),
            based_on: basis_revision(row.revision),
        });
        match groups.propose_control(change).await {
            Ok(Outcome::Refused(why)) => {
                tracing::info!(group = %id, why = why.detail, "the voters of an index group were not changed");
            }
            Ok(_) => tracing::info!(group = %id, ?voters, "assigned new voters to an index group"),
            Err(error) => tracing::warn!(group = %id, %error, "failed to assign new voters"),
        }
    }
}

fn report(what: &str, node: NodeId, result: Result<(), String>) {
    match result {
        Ok(()) => tracing::info!(%node, "{what}"),
        Err(error) => tracing::warn!(%node, %error, "{what} failed; will retry"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::rows::{map, node};
    use super::*;
    use lakeport_types::TimestampMs;

    fn check(before: &[u64], nodes: &[(u64, NodeState)], expected: &[u64]) {
        let set = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let nodes: Vec<Node> = nodes.iter().map(|(id, state)| node(*id, *state)).collect();
        let nodes: Vec<&Node> = nodes.iter().collect();
        assert_eq!(votes(&set(before), &nodes), set(expected), "{before:?}");
    }

    #[test]
    fn votes_stay_where_they_are_and_are_filled_up() {
        use NodeState::{NodeDown as Down, NodeUp as Up};
        check(&[1], &[(1, Up)], &[1]);
        check(&[1], &[(1, Up), (2, Up)], &[1, 2]);
        check(&[1], &[(1, Up), (2, Up), (3, Up), (4, Up)], &[1, 2, 3]);
        // A voter that is down keeps its vote; one that was removed loses it.
        check(&[1, 2, 3], &[(1, Up), (2, Down), (3, Up), (4, Up)], &[1, 2, 3]);
        check(&[1, 2, 3], &[(1, Up), (3, Up), (4, Down), (5, Up)], &[1, 3, 5]);
    }

    #[test]
    fn leaving_voters_are_replaced() {
        let set = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let check = |before: &[u64], leaving: &[u64], expected: &[u64]| {
            let nodes = (1..=4).map(|id| Node {
                leaving_since: leaving.contains(&id).then_some(TimestampMs(1)),
                ..node(id, NodeState::NodeUp)
            });
            let nodes: Vec<Node> = nodes.collect();
            let nodes: Vec<&Node> = nodes.iter().collect();
            assert_eq!(votes(&set(before), &nodes), set(expected), "{leaving:?}");
        };
        check(&[1, 2, 3], &[2], &[1, 3, 4]);
        check(&[1, 2, 3], &[2, 3], &[1, 4]);
        check(&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_emptied_node_drains_before_it_is_removed() {
        let node = |id, state| Node {
            leaving_since: (id != 1).then_some(TimestampMs(1)),
            ..node(id, state)
        };
        let nodes = [
            node(1, NodeState::NodeUp),
            node(2, NodeState::NodeUp),
            node(3, NodeState::NodeDown),
            node(4, NodeState::NodeUp),
        ];
        let map = map(nodes);
        let mut members = Members::default();
        let mut go = |voters: &[u64]| {
            let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
            let emptied = members.emptied(&map, &voters);
            emptied.iter().map(|node| node.id.0).collect::<Vec<_>>()
        };
        assert_eq!(go(&[1, 4]), [3]);
        tokio::time::advance(DRAIN_TIME).await;
        assert_eq!(go(&[1, 4]), [2, 3]);
        // The timer starts when the node holds nothing, which includes its vote.
        assert_eq!(go(&[1]), [2, 3]);
        tokio::time::advance(DRAIN_TIME).await;
        assert_eq!(go(&[1]), [2, 3, 4]);
    }
}
