//! Whether this node's wall clock is right: it is compared with those of the nodes that vote.

use super::RaftHandle;
use crate::network::{Peer, PeerTransport, Question, Reply};
use lakeport_env::Clock;
use lakeport_metadata::{Plane, STEP_MAX};
use lakeport_types::NodeId;
use std::time::Duration;

/// How long another voter may take to tell the time.
pub(super) const CLOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// Clocks that differ by more are wrong.
const SKEW_MAX_MS: u64 = STEP_MAX.as_secs() * 1_000;

/// By how many milliseconds the clock differs from most of the others, if that is too much.
pub(super) async fn wrong_by(
    plane: Plane,
    raft: &RaftHandle,
    clock: &dyn Clock,
    transport: &dyn PeerTransport,
) -> Option<u64> {
    majority_skew(skews(plane, raft, clock, transport).await)
}

/// Whether a majority of the voters responds with this node's time.
pub(super) async fn is_shared(
    plane: Plane,
    raft: &RaftHandle,
    clock: &dyn Clock,
    transport: &dyn PeerTransport,
) -> bool {
    let skews = skews(plane, raft, clock, transport).await;
    let n_others = skews.iter().filter(|ms| **ms <= SKEW_MAX_MS).count();
    let voters: Vec<u64> = raft.voter_ids().collect();
    (n_others + usize::from(voters.contains(raft.node_id()))) * 2 > voters.len()
}

/// By how many milliseconds the clock differs from that of each other voter that responds.
async fn skews(
    plane: Plane,
    raft: &RaftHandle,
    clock: &dyn Clock,
    transport: &dyn PeerTransport,
) -> Vec<u64> {
    let me = *raft.node_id();
    let others: Vec<u64> = raft.voter_ids().filter(|id| *id != me).collect();
    let requested = others.into_iter().map(|id| async move {
        let peer = Peer { plane, node: NodeId(id), address: String::new() };
        match transport.ask(&peer, Question::Wall, CLOCK_TIMEOUT).await {
            Ok(Reply::Wall(theirs)) => Some(theirs.0.abs_diff(clock.wall().0)),
            _ => None,
        }
    });
    let skews = futures::future::join_all(requested).await;
    skews.into_iter().flatten().collect()
}

/// This clock is one voice too: of two that differ nobody knows which is right.
fn majority_skew(mut skews: Vec<u64>) -> Option<u64> {
    skews.sort_unstable();
    let off = skews.iter().filter(|ms| **ms > SKEW_MAX_MS).count();
    (off * 2 > skews.len() + 1).then(|| skews[skews.len() - off])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_when_most_say_so() {
        let hour = 3_600_000;
        for (skews, expected) in [
            (vec![], None),
            (vec![hour], None),
            (vec![hour, 3], None),
            (vec![hour, hour + 5], Some(hour)),
            (vec![0, hour, 2], None),
            (vec![hour, 7, 2 * hour, hour], Some(hour)),
            (vec![SKEW_MAX_MS, SKEW_MAX_MS], None),
        ] {
            assert_eq!(majority_skew(skews.clone()), expected, "{skews:?}");
        }
    }
}
