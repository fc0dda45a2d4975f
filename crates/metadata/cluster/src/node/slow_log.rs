//! Transfers leadership away from a node whose Raft log is slow. A change is acknowledged only
//! after the leader has applied it, which writes to the same slow drives.
//!
//! Often all logs are slow, because the nodes are busy or share a disk. Leadership must not flap
//! then, since every election blocks the group's writes. It therefore moves only to a node that
//! repeatedly proves much faster, and then stays there for a minimum time.

use super::groups::Groups;
use lakeport_jobs::{Failure, Job};
use lakeport_metadata::Plane;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How often the log's speed is checked. If it is slow, each check costs a few entries in every
/// group that this node leads.
const EVERY: Duration = Duration::from_secs(5);

/// A leader keeps a group for at least this long, however slow it is. An attempted transfer
/// restarts the timer.
const MIN_TENURE: Duration = Duration::from_secs(30);

pub(super) async fn run(groups: Arc<Groups>, job: Job) {
    let mut led = Led::default();
    loop {
        job.round_after(EVERY, check(&groups, &mut led)).await;
    }
}

async fn check(groups: &Groups, led: &mut Led) -> Result<(), Failure> {
    let leading = groups.all().into_iter().filter(|group| group.leads());
    let leading: Vec<_> = leading.collect();
    let now = groups.deps.clock.monotonic();
    led.observe(leading.iter().map(|group| group.plane()), now);
    let Some(own) = groups.deps.writer.slow_flush() else {
        return Ok(());
    };
    for group in leading {
        let plane = group.plane();
        if !led.may_transfer(plane, now) {
            continue;
        }
        if let Some(faster) = group.faster_voter(own).await {
            tracing::warn!(%plane, to = %faster, ?own, "this node's Raft log is slow; transferring leadership");
            group.hand_over_to(faster).await;
            led.begin(plane, groups.deps.clock.monotonic());
        }
    }
    Ok(())
}

/// The monotonic time at which this node began to lead each group.
#[derive(Default)]
struct Led {
    since: HashMap<Plane, Duration>,
}

impl Led {
    /// Starts the timer of newly led groups, and forgets those that are no longer led.
    fn observe(&mut self, leading: impl Iterator<Item = Plane>, now: Duration) {
        let before = std::mem::take(&mut self.since);
        let since = |plane: &Plane| before.get(plane).copied().unwrap_or(now);
        self.since = leading.map(|plane| (plane, since(&plane))).collect();
    }

    fn begin(&mut self, plane: Plane, now: Duration) {
        self.since.insert(plane, now);
    }

    fn may_transfer(&self, plane: Plane, now: Duration) -> bool {
        let since = self.since.get(&plane);
        since.is_some_and(|since| now.saturating_sub(*since) >= MIN_TENURE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::{Clock, ManualClock};
    use lakeport_types::IndexGroupId;

    /// Otherwise leadership would rotate every few seconds when all logs are slow.
    #[test]
    fn a_new_leader_keeps_its_group_for_the_minimum_tenure() {
        let clock = ManualClock::default();
        let mut led = Led::default();
        let old = Plane::Control;
        let new = Plane::Index(IndexGroupId(1));
        led.observe([old].into_iter(), clock.monotonic());
        assert!(!led.may_transfer(old, clock.monotonic()));
        clock.advance(MIN_TENURE);
        led.observe([old, new].into_iter(), clock.monotonic());
        assert!(led.may_transfer(old, clock.monotonic()));
        assert!(!led.may_transfer(new, clock.monotonic()));

        // A failed transfer is not retried at once.
        led.begin(old, clock.monotonic());
        assert!(!led.may_transfer(old, clock.monotonic()));
        clock.advance(MIN_TENURE);
        led.observe([old].into_iter(), clock.monotonic());
        assert!(led.may_transfer(old, clock.monotonic()));

        // Leadership was lost and regained.
        led.observe(std::iter::empty(), clock.monotonic());
        led.observe([old].into_iter(), clock.monotonic());
        assert!(!led.may_transfer(old, clock.monotonic()));
    }
}
