//! Tells which parties keep workers busy. Their workers run at a low priority and may be paused, so that requests, Raft and
//! the short tasks of other parties don't wait for a CPU behind them.

use lakeport_fair_queue::Party;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A party is heavy while its workers have been busy for this much more than half of the recent time.
const HEAVY_FROM: Duration = Duration::from_millis(50);

/// A party is light again after at most twice this time. That outlasts the gaps in which its query waits for other nodes.
const LOAD_MAX: Duration = Duration::from_secs(5);

/// A leaky bucket for each party, as the time at which it is empty.
#[derive(Default)]
pub(crate) struct Loads(HashMap<Party, Instant>);

impl Loads {
    /// Counts that a worker of the party has been busy for `time`.
    pub(crate) fn add(&mut self, party: &Party, time: Duration, now: Instant) {
        self.0.retain(|_, empty_at| *empty_at > now);
        let empty_at = self.0.entry(party.clone()).or_insert(now);
        *empty_at = (*empty_at + 2 * time).min(now + 2 * LOAD_MAX);
    }

    pub(crate) fn is_heavy(&self, party: &Party, now: Instant) -> bool {
        self.0.get(party).is_some_and(|empty_at| *empty_at > now + 2 * HEAVY_FROM)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_party_that_keeps_a_worker_busy_is_heavy_and_only_for_a_while() {
        let [steady, occasional] = ["steady", "occasional"].map(Party::user);
        let tick = Duration::from_millis(10);
        let mut loads = Loads::default();
        let mut now = Instant::now();
        for n in 0..1_000 {
            now += tick;
            loads.add(&steady, tick, now);
            if n % 3 == 0 {
                loads.add(&occasional, tick, now);
            }
            assert_eq!(loads.is_heavy(&steady, now), n > 8);
            assert!(!loads.is_heavy(&occasional, now));
        }
        assert!(loads.is_heavy(&steady, now + LOAD_MAX));
        assert!(!loads.is_heavy(&steady, now + 2 * LOAD_MAX));
    }
}
