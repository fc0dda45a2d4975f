//! Backoff for nodes that were marked as down because they were slow.
//!
//! Such a node responds in time as soon as writes avoid it, because a link that is too slow for
//! shards can still carry heartbeats. If it were marked as up at once, writes would stall on it
//! until it was marked as down again.

use lakeport_env::Backoff;
use lakeport_types::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a slow node must respond continuously before it is marked as up. The time doubles if
/// the node was also slow recently.
const WAIT: Backoff = Backoff::doubling(Duration::from_secs(2), Duration::from_secs(30));
/// A node's backoff is reset after it has been up for this long.
const RESET_AFTER: Duration = Duration::from_secs(60);

/// The control leader's backoff state. A new leader starts without any.
#[derive(Debug, Default)]
pub(super) struct SlowNodes(BTreeMap<NodeId, SlowNode>);

#[derive(Debug)]
struct SlowNode {
    n_relapses: u32,
    /// When the node began to respond continuously.
    answers_since: Option<Instant>,
    up_since: Option<Instant>,
}

impl SlowNodes {
    /// Records that a reachable node didn't respond in time. This may be called repeatedly before
    /// the map shows the node as down.
    pub(super) fn was_slow(&mut self, node: NodeId) {
        let n_relapses = self.0.get(&node).map_or(0, |slow| match slow.up_since {
            None => slow.n_relapses,
            Some(up) if up.elapsed() < RESET_AFTER => slow.n_relapses + 1,
            Some(_) => 0,
        });
        self.0.insert(node, SlowNode { n_relapses, answers_since: None, up_since: None });
    }

    /// Whether a node that is down may be marked as up. Call this in every round, so that gaps in
    /// its responses are noticed.
    pub(super) fn may_return(&mut self, node: NodeId, answers: bool) -> bool {
        let Some(slow) = self.0.get_mut(&node).filter(|slow| slow.up_since.is_none()) else {
            return answers;
        };
        if !answers {
            slow.answers_since = None;
            return false;
        }
        let since = slow.answers_since.get_or_insert_with(Instant::now);
        let is_steady = since.elapsed() >= WAIT.pause(slow.n_relapses);
        if is_steady {
            slow.up_since = Some(Instant::now());
        }
        is_steady
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(4);

    /// Returns the seconds until a continuously responding node may be marked as up.
    async fn returns_after(nodes: &mut SlowNodes) -> u64 {
        let began = Instant::now();
        while !nodes.may_return(NODE, true) {
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_slow_again_and_again_is_left_alone_for_longer() {
        let mut nodes = SlowNodes::default();
        assert_eq!(returns_after(&mut nodes).await, 0, "it was only away");
        for expected in [2, 4, 8, 16, 30, 30] {
            nodes.was_slow(NODE);
            nodes.was_slow(NODE);
            assert_eq!(returns_after(&mut nodes).await, expected);
            tokio::time::advance(Duration::from_secs(9)).await;
        }
        tokio::time::advance(RESET_AFTER).await;
        nodes.was_slow(NODE);
        assert_eq!(returns_after(&mut nodes).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn only_answers_without_a_gap_count() {
        let mut nodes = SlowNodes::default();
        nodes.was_slow(NODE);
        for _ in 0..10 {
            assert!(!nodes.may_return(NODE, true));
            tokio::time::advance(WAIT.pause(0) / 2).await;
            assert!(!nodes.may_return(NODE, false));
        }
        assert_eq!(returns_after(&mut nodes).await, 2);
    }
}
