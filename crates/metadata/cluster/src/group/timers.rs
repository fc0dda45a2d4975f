//! Schedules a group's heartbeats, and pauses its election timer while the leader is in contact.
//!
//! openraft's own timers would wake an idle node separately for each group, and would let a witness
//! campaign as early as any other voter. Timers affect liveness only, never safety.

use super::{GroupDeps, RaftHandle, Witnesses, seen};
use crate::settings::Timing;
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

pub(super) struct Timers {
    plane: Plane,
    raft: RaftHandle,
    timing: Timing,
    /// The same for all groups of a node, so that their heartbeats share wake-ups and network writes.
    origin: Instant,
    witnesses: Witnesses,
}

impl Timers {
    pub(super) fn new(plane: Plane, raft: RaftHandle, deps: &GroupDeps) -> Self {
        let timing = deps.settings.timing;
        let witnesses = deps.witnesses.clone();
        Self { plane, raft, timing, origin: deps.started, witnesses }
    }

    /// How long after the leader's last request this replica starts no election. A witness waits
    /// until the lease and the election timeout of every other voter have expired.
    fn election_delay(&self) -> Duration {
        let Timing { heartbeat_ms, election_min_ms, election_max_ms } = self.timing;
        if self.witnesses.contains(NodeId(*self.raft.node_id())) {
            Duration::from_millis(2 * election_max_ms + heartbeat_ms)
        } else {
            Duration::from_millis(election_min_ms)
        }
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
            let age = sent.as_ref().map(|sent| sent.into_inner().elapsed());
            id == self.raft.node_id() || age.is_some_and(|age| age < recently)
        })
    }

    /// Runs until the group's core ends.
    pub(super) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        let heartbeat = Duration::from_millis(self.timing.heartbeat_ms);
        let mut last_contact = None;
        loop {
            let (leads, contact) = {
                let current = metrics.borrow_and_update();
                (current.state.is_leader(), current.last_leader_contact)
            };
            // openraft forgets the contact when this replica grants a vote.
            last_contact = last_contact.max(contact);
            let now = Instant::now();
            // A leader needs its election timer to recover from a transfer that fails.
            let paused_until = last_contact
                .map(|at| now + self.election_delay().saturating_sub(at.into_inner().elapsed()))
                .filter(|until| !leads && *until > now);
            let switches = self.raft.runtime_config();
            if switches.is_elect_enabled() != paused_until.is_none() {
                switches.elect(paused_until.is_none());
            }
            let wake = paused_until.unwrap_or_else(|| next_beat(self.origin, heartbeat, now));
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
pub(super) fn next_beat(origin: Instant, interval: Duration, now: Instant) -> Instant {
    let past = (now - origin).as_nanos() % interval.as_nanos().max(1);
    now + interval.saturating_sub(Duration::from_nanos_u128(past))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_of_all_groups_fall_on_the_same_instants() {
        let origin = Instant::now();
        let ms = Duration::from_millis;
        for (now, next) in [(0, 200), (1, 200), (199, 200), (200, 400), (1_234, 1_400)] {
            let found = next_beat(origin, ms(200), origin + ms(now));
            assert_eq!(found, origin + ms(next), "at {now} ms");
        }
    }
}
