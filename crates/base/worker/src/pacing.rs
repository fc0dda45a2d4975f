//! Limits the CPU time of heavy parties' workers while the machine is saturated and a light recipient is sending queries.
//!
//! A low priority is not enough there: each task also makes the node read, encode and commit, on threads that serve everybody.
//! Pausing the workers slows all of that. The limit follows the scheduling delay of the supervisor's own thread, which is what
//! the threads of requests suffer too, whatever else runs on the machine.

use lakeport_fair_queue::Party;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A thread that wakes this late has waited for a CPU.
const LATE_FROM: Duration = Duration::from_millis(1);

/// The factors by which a late and a punctual wake-up change the limit. It settles where one wake-up in thirty is late.
const DECREASE: f64 = 0.75;
const INCREASE: f64 = 1.01;

/// The workers of heavy parties always get this part of the CPUs. The node's work for them can take as much again.
const PART_MIN: f64 = 1.0 / 64.0;

/// Unused CPU time is saved for this long.
const SAVED_FOR: Duration = Duration::from_millis(20);

/// The longest pause of a worker.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A recipient counts as active for this long after a query. Its downloads follow, and a balancer may send its next queries elsewhere.
const ACTIVE_FOR: Duration = Duration::from_secs(10);

/// The recipients whose last query is remembered.
const RECIPIENTS_MAX: usize = 16;

/// A token bucket of CPU time that all heavy parties share.
pub(crate) struct Pacing {
    n_cpus: f64,
    limit_cpus: f64,
    credit_seconds: f64,
    updated: Instant,
    /// The latest query comes last.
    queries: VecDeque<(Party, Instant)>,
}

impl Pacing {
    pub(crate) fn new(n_cpus: usize, now: Instant) -> Self {
        let n_cpus = n_cpus as f64;
        let queries = VecDeque::new();
        Self { n_cpus, limit_cpus: n_cpus, credit_seconds: 0.0, updated: now, queries }
    }

    pub(crate) fn record_query(&mut self, recipient: Party, now: Instant) {
        self.queries.retain(|(other, _)| *other != recipient);
        if self.queries.len() == RECIPIENTS_MAX {
            self.queries.pop_front();
        }
        self.queries.push_back((recipient, now));
    }

    /// Counts CPU time that a heavy party's worker has used.
    pub(crate) fn charge(&mut self, used: Duration) {
        self.credit_seconds -= used.as_secs_f64();
    }

    /// Adjusts the limit after a wake-up that came `delay` late, and adds the credit for the time since the last one.
    pub(crate) fn update(&mut self, delay: Duration, now: Instant) {
        let seconds = (now - self.updated).as_secs_f64();
        self.updated = now;
        let factor = if delay >= LATE_FROM { DECREASE } else { INCREASE };
        self.limit_cpus = (self.limit_cpus * factor).clamp(self.n_cpus * PART_MIN, self.n_cpus);
        self.credit_seconds = (self.credit_seconds + self.limit_cpus * seconds).clamp(
            -self.limit_cpus * PAUSE_MAX.as_secs_f64(),
            self.limit_cpus * SAVED_FOR.as_secs_f64(),
        );
    }

    /// Whether the workers of heavy parties must pause now.
    pub(crate) fn must_pause(&self, is_heavy: impl Fn(&Party) -> bool, now: Instant) -> bool {
        let is_active_and_light =
            |(recipient, at): &(Party, Instant)| now - *at < ACTIVE_FOR && !is_heavy(recipient);
        self.credit_seconds < 0.0 && self.queries.iter().any(is_active_and_light)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N_CPUS: usize = 32;
    const TICK: Duration = Duration::from_millis(10);

    /// A node with a worker of the party "heavy" for each CPU.
    struct Node {
        pacing: Pacing,
        now: Instant,
    }

    impl Node {
        fn new() -> Self {
            let now = Instant::now();
            Self { pacing: Pacing::new(N_CPUS, now), now }
        }

        /// Returns the part of ten seconds in which the workers run, while `sender` keeps sending queries.
        fn run(&mut self, sender: Option<&str>, delay: Duration) -> f64 {
            let mut n_running = 0;
            for _ in 0..1_000 {
                if let Some(sender) = sender {
                    self.pacing.record_query(Party::user(sender), self.now);
                }
                if !self.pacing.must_pause(|party| *party == Party::user("heavy"), self.now) {
                    n_running += 1;
                    self.pacing.charge(TICK * u32::try_from(N_CPUS).unwrap());
                }
                self.now += TICK;
                self.pacing.update(delay, self.now);
            }
            f64::from(n_running) / 1_000.0
        }
    }

    #[test]
    fn workers_never_pause_with_a_spare_cpu_or_without_a_light_recipient() {
        assert!(Node::new().run(Some("light"), Duration::ZERO) > 0.999);
        assert!(Node::new().run(None, LATE_FROM) > 0.999);
        assert!(Node::new().run(Some("heavy"), LATE_FROM) > 0.999);
    }

    #[test]
    fn a_saturated_node_leaves_heavy_parties_their_minimum_and_only_while_that_helps() {
        for (sender, delay) in [(None, LATE_FROM), (Some("light"), Duration::ZERO)] {
            let mut node = Node::new();
            let part = node.run(Some("light"), LATE_FROM);
            assert!((PART_MIN..1.5 * PART_MIN).contains(&part), "{part}");
            node.run(sender, delay);
            assert!(node.run(sender, delay) > 0.999);
        }
    }
}
