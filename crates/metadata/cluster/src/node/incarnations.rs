//! Closes the incarnations of nodes that were removed, lost, or down for a long time. An open
//! incarnation holds back the fence of every index group, which blocks garbage collection and shard
//! moves.
//!
//! The control leader runs this as a separate job. A request to a leaderless index group takes
//! seconds to fail, and failure detection must not wait for that.

use super::groups::Groups;
use lakeport_jobs::Job;
use lakeport_metadata::control::{ClusterMap, Node};
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::control::NodeState;
use lakeport_proto::index::{EndIncarnation, GroupStatus, answer, command, query};
use lakeport_types::{IndexGroupId, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the leader checks. Shard moves poll the fence every few seconds.
const EVERY: Duration = Duration::from_secs(1);
/// How long the writes of a node that is down may still commit. This is longer than a restart, and
/// than any upload that the node could still complete.
const INCARNATIONS_END_AFTER: Duration = Duration::from_secs(600);

/// Runs on every node, but acts only on the control leader.
pub(super) async fn run(groups: Arc<Groups>, job: Job) {
    let mut down = DownNodes::default();
    loop {
        job.round_after(EVERY, async {
            if !groups.local(Plane::Control).is_some_and(|group| group.leads()) {
                // Nodes may return and fail again under another leader, so the timers are reset.
                down = DownNodes::default();
                return Ok(());
            }
            let view = groups.control(Freshness::Confirmed).await?;
            let Some(map) = view.map()? else {
                return Ok(());
            };
            let gone = down.due_for_cleanup(&map.nodes);
            if !gone.is_empty() {
                end_incarnations(&groups, &map, &gone).await?;
                down.ended(&gone);
            }
            Ok(())
        })
        .await;
    }
}

/// The nodes that this leader has seen as down.
#[derive(Default)]
struct DownNodes(BTreeMap<NodeId, Outage>);

struct Outage {
    since: Instant,
    /// When the node's incarnations were last closed.
    ended: Option<Instant>,
}

impl DownNodes {
    /// Returns the nodes whose writes should no longer be awaited, because they are lost, removed,
    /// or down for a long time. Lost and removed nodes are returned again periodically, since one
    /// that didn't know of its removal may have started another incarnation.
    fn due_for_cleanup(&mut self, nodes: &BTreeMap<NodeId, Node>) -> Vec<NodeId> {
        let is_down = |id: &NodeId| {
            let node = nodes.get(id);
            node.is_some_and(|node| node.state != NodeState::NodeUp)
        };
        self.0.retain(|id, _| is_down(id));
        for id in nodes.keys().filter(|id| is_down(id)) {
            self.0.entry(*id).or_insert(Outage { since: Instant::now(), ended: None });
        }
        let is_over = |id: &NodeId| {
            let node = nodes.get(id);
            node.is_some_and(|node| node.lost || node.state == NodeState::NodeRemoved)
        };
        let due = self.0.iter().filter(|(id, gone)| match gone.ended {
            None => is_over(id) || gone.since.elapsed() > INCARNATIONS_END_AFTER,
            Some(ended) => is_over(id) && ended.elapsed() > INCARNATIONS_END_AFTER,
        });
        due.map(|(id, _)| *id).collect()
    }

    fn ended(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            if let Some(gone) = self.0.get_mut(node) {
                gone.ended = Some(Instant::now());
            }
        }
    }
}

/// Closes the incarnations of these nodes in every index group that responds. If such a node is
/// still running, its writes in flight are refused and its later writes start afresh.
async fn end_incarnations(
    groups: &Groups,
    map: &ClusterMap,
    nodes: &[NodeId],
) -> Result<(), MetadataError> {
    let mut result = Ok(());
    for group in map.index_groups.keys() {
        let ended = end_incarnations_in(groups, *group, map, nodes).await;
        result = result.and(ended);
    }
    result
}

async fn end_incarnations_in(
    groups: &Groups,
    group: IndexGroupId,
    map: &ClusterMap,
    nodes: &[NodeId],
) -> Result<(), MetadataError> {
    let status = groups.query_index(group, query::Kind::GroupStatus(GroupStatus {})).await?;
    let answer::Kind::Status(status) = status else {
        return Err(MetadataError::Corrupt {
            plane: Plane::Index(group),
            what: "unexpected response to a status query".to_owned(),
        });
    };
    for registered in status.incarnation_rows {
        let node = NodeId(registered.node);
        // An incarnation that is newer than the map belongs to a node that has returned.
        let known = map.nodes.get(&node).map_or(0, |node| node.incarnation);
        if !nodes.contains(&node) || registered.incarnation > known {
            continue;
        }
        let incarnation = registered.incarnation;
        let end = command::Kind::EndIncarnation(EndIncarnation { incarnation });
        groups.propose_index(group, end).await?;
        tracing::info!(%node, %group, incarnation, "closed the incarnation of a lost node");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::rows::node;
    use super::*;

    /// An open incarnation of a drained node would block all shard moves for ten minutes.
    #[tokio::test(start_paused = true)]
    async fn incarnations_of_lost_and_removed_nodes_end_at_once() {
        let row = |id, state, lost| Node { lost, ..node(id, state) };
        let nodes = [
            row(1, NodeState::NodeUp, false),
            row(2, NodeState::NodeDown, false),
            row(3, NodeState::NodeDown, true),
            row(4, NodeState::NodeRemoved, false),
        ];
        let nodes: BTreeMap<NodeId, Node> = nodes.map(|node| (node.id, node)).into();
        let mut down = DownNodes::default();
        assert_eq!(down.due_for_cleanup(&nodes), [NodeId(3), NodeId(4)]);
        down.ended(&[NodeId(4)]);
        assert_eq!(down.due_for_cleanup(&nodes), [NodeId(3)]);
        tokio::time::advance(INCARNATIONS_END_AFTER + EVERY).await;
        assert_eq!(down.due_for_cleanup(&nodes), [NodeId(2), NodeId(3), NodeId(4)]);
        down.ended(&[NodeId(2), NodeId(3), NodeId(4)]);
        assert_eq!(down.due_for_cleanup(&nodes), []);
        tokio::time::advance(INCARNATIONS_END_AFTER + EVERY).await;
        assert_eq!(down.due_for_cleanup(&nodes), [NodeId(3), NodeId(4)]);
    }
}
