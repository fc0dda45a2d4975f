//! A node that is about to stop says so: then writes ask for fewer shards from that moment on, and not only
//! when it has been silent for seconds.

use super::groups::Groups;
use lakeport_metadata::control::basis_revision;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError};
use lakeport_proto::control::{NodeState, SetNodeState, command::Kind as Command};
use lakeport_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a stop waits for its word to be taken. Where all nodes stop at once nobody takes it.
const SAID_WITHIN: Duration = Duration::from_secs(2);
/// How long a node that has said farewell may go on answering: longer than open requests may take to end, which is five
/// minutes (the drain time of the listener). Taken for one that is back, it would lead groups again when it ends.
const GONE_WITHIN: Duration = Duration::from_secs(330);
/// How long the leader's own word on a silent node may take to be on the map: several times what a proposal may take. A
/// farewell within that time is not heard.
const RECORDED_WITHIN: Duration = Duration::from_secs(40);

impl Groups {
    /// Records this node as down, if there are others that care.
    pub(super) async fn say_farewell(&self) {
        match tokio::time::timeout(SAID_WITHIN, self.record_down()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to announce the shutdown to other nodes")
            }
            Err(_) => tracing::warn!("no node acknowledged the shutdown announcement"),
        }
    }

    async fn record_down(&self) -> Result<(), MetadataError> {
        let map = self.control(Freshness::Linearizable).await?.map()?;
        let Some(map) = map else { return Ok(()) };
        let is_up = |id: &NodeId| map.nodes.get(id).is_some_and(|n| n.state == NodeState::NodeUp);
        let Some(me) = map.nodes.get(&self.node).filter(|me| is_up(&me.id)) else {
            return Ok(());
        };
        if !map.nodes.keys().any(|id| *id != self.node && is_up(id)) {
            return Ok(());
        }
        let down = SetNodeState {
            node_id: self.node.0,
            state: NodeState::NodeDown.into(),
            based_on: basis_revision(me.revision),
        };
        self.propose_control(Command::SetNodeState(down)).await?;
        Ok(())
    }
}

/// Nodes that are down by their own word. They go on answering for a while, and are not up for that.
#[derive(Debug, Default)]
pub(super) struct Farewells {
    /// Who was up when this leader looked last.
    up: BTreeSet<NodeId>,
    said: BTreeMap<NodeId, Instant>,
    /// Whom this leader found silent, and when: its word on them may be taken later than it thinks.
    silent: BTreeMap<NodeId, Instant>,
}

/// A node as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub(super) node: NodeId,
    /// By committed state.
    pub(super) is_up: bool,
    pub(super) answers: bool,
}

impl Farewells {
    /// Learns how a node is.
    pub(super) fn learn(&mut self, seen: Seen) {
        let Seen { node, .. } = seen;
        if seen.is_up {
            self.up.insert(node);
        } else if self.up.remove(&node) && seen.answers && !self.was_silent(node) {
            self.said.insert(node, Instant::now());
            return;
        }
        if seen.is_up || !seen.answers {
            self.said.remove(&node);
        }
    }

    /// The leader itself has found that the node is down, and has that recorded.
    pub(super) fn not_said(&mut self, node: NodeId) {
        self.up.remove(&node);
        self.silent.insert(node, Instant::now());
    }

    fn was_silent(&self, node: NodeId) -> bool {
        let silent = self.silent.get(&node);
        silent.is_some_and(|since| since.elapsed() < RECORDED_WITHIN)
    }

    /// Whether a node that answers is about to stop.
    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        let said = self.said.get(&node);
        said.is_some_and(|since| since.elapsed() < GONE_WITHIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_says_farewell_is_back_only_after_it_was_silent() {
        let node = NodeId(1);
        let mut farewells = Farewells::default();
        let mut check = |is_up, answers, is_leaving| {
            farewells.learn(Seen { node, is_up, answers });
            assert_eq!(farewells.is_leaving(node), is_leaving, "{is_up} {answers}");
        };
        // Down before this node led: nothing was said to it.
        check(false, true, false);
        check(true, true, false);
        check(false, true, true);
        check(false, true, true);
        check(false, false, false);
        check(false, true, false);
        check(true, false, false);
        check(false, false, false);
        check(false, true, false);
    }

    #[tokio::test(start_paused = true)]
    async fn what_the_leader_found_out_itself_is_no_farewell_and_none_lasts_for_ever() {
        let (silent, leaving) = (NodeId(1), NodeId(2));
        let mut farewells = Farewells::default();
        for is_up in [true, false] {
            for node in [silent, leaving] {
                farewells.learn(Seen { node, is_up, answers: true });
            }
            farewells.not_said(silent);
        }
        assert!(!farewells.is_leaving(silent) && farewells.is_leaving(leaving));
        // What was recorded of it comes to pass only after it was seen as up once more.
        for is_up in [true, false] {
            farewells.learn(Seen { node: silent, is_up, answers: true });
        }
        assert!(!farewells.is_leaving(silent));
        // A minute later its own word counts again.
        tokio::time::advance(RECORDED_WITHIN).await;
        for is_up in [true, false] {
            farewells.learn(Seen { node: silent, is_up, answers: true });
        }
        assert!(farewells.is_leaving(silent));
        tokio::time::advance(GONE_WITHIN).await;
        assert!(!farewells.is_leaving(leaving));
    }
}
