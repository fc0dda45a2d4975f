//! A node announces its shutdown, so that writes stop expecting its shards at once instead of after
//! seconds of silence.

use super::groups::Groups;
use lakeport_metadata::control::basis_revision;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError};
use lakeport_proto::control::{NodeState, SetNodeState, command::Kind as Command};
use lakeport_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a shutdown waits for its notice to be committed. That never happens when all nodes stop
/// at once.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may keep responding after its shutdown notice. This exceeds the listener's drain
/// time of five minutes. A draining node that was marked as up would be given leadership again just
/// before it exits.
const GONE_WITHIN: Duration = Duration::from_secs(330);
/// How long the leader's own proposal to mark a silent node as down may take to reach the map,
/// which is several proposal timeouts. A shutdown notice within that time is ignored.
const RECORDED_WITHIN: Duration = Duration::from_secs(40);

impl Groups {
    /// Records this node as down, unless no other node is up.
    pub(super) async fn announce_shutdown(&self) {
        match tokio::time::timeout(NOTICE_TIMEOUT, self.record_down()).await {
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

/// Tracks the nodes that marked themselves as down. They keep responding while they drain, which
/// must not mark them as up again.
#[derive(Debug, Default)]
pub(super) struct ShutdownNotices {
    /// The nodes that were up at this leader's last check.
    up: BTreeSet<NodeId>,
    announced: BTreeMap<NodeId, Instant>,
    /// The nodes that this leader found silent, and when. Its proposal to mark one as down may
    /// commit late, and must not be mistaken for a shutdown notice.
    silent: BTreeMap<NodeId, Instant>,
}

/// What the control leader observes of a node in one round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub(super) node: NodeId,
    /// Whether committed state records the node as up.
    pub(super) is_up: bool,
    pub(super) answers: bool,
}

impl ShutdownNotices {
    /// A node that changes from up to down while it still responds has sent a shutdown notice,
    /// unless this leader marked it as down.
    pub(super) fn learn(&mut self, seen: Observation) {
        let Observation { node, .. } = seen;
        if seen.is_up {
            self.up.insert(node);
        } else if self.up.remove(&node) && seen.answers && !self.was_silent(node) {
            self.announced.insert(node, Instant::now());
            return;
        }
        if seen.is_up || !seen.answers {
            self.announced.remove(&node);
        }
    }

    pub(super) fn mark_silent(&mut self, node: NodeId) {
        self.up.remove(&node);
        self.silent.insert(node, Instant::now());
    }

    fn was_silent(&self, node: NodeId) -> bool {
        let silent = self.silent.get(&node);
        silent.is_some_and(|since| since.elapsed() < RECORDED_WITHIN)
    }

    /// Whether a node is draining after its shutdown notice.
    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        let announced = self.announced.get(&node);
        announced.is_some_and(|since| since.elapsed() < GONE_WITHIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_draining_node_is_up_again_only_after_it_was_silent() {
        let node = NodeId(1);
        let mut notices = ShutdownNotices::default();
        let mut check = |is_up, answers, is_leaving| {
            notices.learn(Observation { node, is_up, answers });
            assert_eq!(notices.is_leaving(node), is_leaving, "{is_up} {answers}");
        };
        // The node was down before this leader took over, so there was no notice.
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
    async fn a_detected_failure_is_not_a_notice_and_notices_expire() {
        let silent = NodeId(1);
        let leaving = NodeId(2);
        let mut notices = ShutdownNotices::default();
        for is_up in [true, false] {
            for node in [silent, leaving] {
                notices.learn(Observation { node, is_up, answers: true });
            }
            notices.mark_silent(silent);
        }
        assert!(!notices.is_leaving(silent) && notices.is_leaving(leaving));
        // The leader's proposal commits only after the node was seen as up again.
        for is_up in [true, false] {
            notices.learn(Observation { node: silent, is_up, answers: true });
        }
        assert!(!notices.is_leaving(silent));
        // After that window, the node's own notice counts again.
        tokio::time::advance(RECORDED_WITHIN).await;
        for is_up in [true, false] {
            notices.learn(Observation { node: silent, is_up, answers: true });
        }
        assert!(notices.is_leaving(silent));
        tokio::time::advance(GONE_WITHIN).await;
        assert!(!notices.is_leaving(leaving));
    }
}
