//! Runs a group's timers with as few wake-ups as possible.
//!
//! openraft wakes every replica five times per heartbeat to check two timers: a leader's heartbeat, and a follower's
//! election timeout. That was half of an idle cluster's CPU time. So its ticks run only while an election could be due.
//! Timers affect liveness only, never safety.

use super::{GroupDeps, RaftHandle, Witnesses, seen};
use crate::settings::Timing;
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// When a replica last accepted a request of its leader.
pub(super) type LastHeard = Arc<Mutex<Option<Instant>>>;

pub(super) struct Timers {
    plane: Plane,
    raft: RaftHandle,
    timing: Timing,
    last_heard: LastHeard,
    /// The same for all groups of a node, so that their heartbeats share wake-ups and network writes.
    origin: Instant,
    witnesses: Witnesses,
}

impl Timers {
    pub(super) fn new(
        plane: Plane,
        raft: RaftHandle,
        last_heard: LastHeard,
        deps: &GroupDeps,
    ) -> Self {
        let (timing, witnesses) = (deps.settings.timing, deps.witnesses.clone());
        Self { plane, raft, timing, last_heard, origin: deps.started, witnesses }
    }

    /// How long after the leader's last request this replica starts no election. A witness waits
    /// until the lease and the election timeout of every other voter have expired.
    fn election_delay(&self) -> Duration {
        Duration::from_millis(match self.witnesses.contains(NodeId(*self.raft.node_id())) {
            true => 2 * self.timing.election_max_ms + self.timing.heartbeat_ms,
            false => self.timing.election_min_ms,
        })
    }

    /// Whether a leader can omit the heartbeat that is due `at`. An index group omits every second one if all members
    /// have just acknowledged a request. The control group's heartbeats also confirm reads and detect failed nodes.
    fn may_skip(&self, at: Instant) -> bool {
        let Timing { heartbeat_ms, election_min_ms, .. } = self.timing;
        let beat = (at - self.origin).as_millis() / u128::from(heartbeat_ms.max(1));
        if self.plane == Plane::Control
            || beat.is_multiple_of(2)
            || 3 * heartbeat_ms > election_min_ms
        {
            return false;
        }
        let recently = Duration::from_millis(heartbeat_ms * 3 / 2);
        let acknowledged = seen(&self.raft.data_metrics()).heartbeat.unwrap_or_default();
        acknowledged.iter().all(|(id, sent)| {
            let age = sent.as_ref().map(|sent| openraft::Instant::elapsed(&sent.into_inner()));
            id == self.raft.node_id() || age.is_some_and(|age| age < recently)
        })
    }

    /// Runs until the group's core ends.
    pub(super) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        let heartbeat = Duration::from_millis(self.timing.heartbeat_ms);
        let mut is_ticking = None;
        loop {
            let leads = metrics.borrow_and_update().state.is_leader();
            let now = Instant::now();
            let quiet_until = match leads {
                true => Some(next_beat(self.origin, heartbeat, now)),
                false => self.last_heard.lock().map(|at| at + self.election_delay()),
            };
            let quiet_until = quiet_until.filter(|until| *until > now);
            let must_tick = quiet_until.is_none();
            if is_ticking.replace(must_tick) != Some(must_tick) {
                self.raft.runtime_config().tick(must_tick);
            }
            let due = quiet_until.unwrap_or(now + heartbeat);
            // The node is awake at the beat before that anyway, and has usually heard from the leader by then.
            let beat = next_beat(self.origin, heartbeat, due) - heartbeat;
            let wake = if beat > now { beat } else { due };
            let has_ended = tokio::select! {
                biased;
                () = sleep_until(wake) => {
                    leads && !self.may_skip(wake) && self.raft.trigger().heartbeat().await.is_err()
                }
                changed = metrics.changed() => changed.is_err(),
            };
            if has_ended {
                return;
            }
        }
    }
}

/// The first time after `now` that is a whole number of intervals after `origin`.
fn next_beat(origin: Instant, interval: Duration, now: Instant) -> Instant {
    let past = (now - origin).as_nanos() % interval.as_nanos().max(1);
    now + interval.saturating_sub(Duration::from_nanos_u128(past))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_of_all_groups_fall_on_the_same_instants() {
        let (origin, ms) = (Instant::now(), Duration::from_millis);
        for (now, next) in [(0, 200), (1, 200), (199, 200), (200, 400), (1_234, 1_400)] {
            let found = next_beat(origin, ms(200), origin + ms(now));
            assert_eq!(found, origin + ms(next), "at {now} ms");
        }
    }
}
