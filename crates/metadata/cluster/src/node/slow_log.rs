//! A node whose log is slow leads nothing that another one can lead better. Whoever waits for a change waits until
//! its leader has applied it, and that goes to the same drives.
//!
//! Often all logs are slow, because their nodes are busy or have a disk in common. Leadership must not wander then:
//! each time nobody can change the group during an election. So it goes only to a node that shows several times that
//! it is much faster, and stays for a while with whom it came to.

use super::groups::Groups;
use lakeport_jobs::{Failure, Job};
use lakeport_metadata::Plane;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How often a slow log is thought of. Each time costs every group that is led here a few entries.
const EVERY: Duration = Duration::from_secs(5);

/// Who has led a group for less keeps it, however slow. Also after an attempt to hand it on.
const STAYS: Duration = Duration::from_secs(30);

/// Runs on every node.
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
    led.look(leading.iter().map(|group| group.plane()), now);
    let Some(own) = groups.deps.writer.slow_flush() else {
        return Ok(());
    };
    for group in leading {
        let plane = group.plane();
        if !led.may_go(plane, now) {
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

/// Since when this node has led its groups, by the monotonic clock.
#[derive(Default)]
struct Led {
    since: HashMap<Plane, Duration>,
}

impl Led {
    /// Takes note of the groups that are led now.
    fn look(&mut self, leading: impl Iterator<Item = Plane>, now: Duration) {
        let before = std::mem::take(&mut self.since);
        let since = |plane: &Plane| before.get(plane).copied().unwrap_or(now);
        self.since = leading.map(|plane| (plane, since(&plane))).collect();
    }

    fn begin(&mut self, plane: Plane, now: Duration) {
        self.since.insert(plane, now);
    }

    fn may_go(&self, plane: Plane, now: Duration) -> bool {
        let since = self.since.get(&plane);
        since.is_some_and(|since| now.saturating_sub(*since) >= STAYS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::{Clock, ManualClock};
    use lakeport_types::IndexGroupId;

    /// All logs were slow, and leadership went round every few seconds.
    #[test]
    fn leadership_stays_for_a_while_where_it_came_to() {
        let (clock, mut led) = (ManualClock::default(), Led::default());
        let (old, new) = (Plane::Control, Plane::Index(IndexGroupId(1)));
        led.look([old].into_iter(), clock.monotonic());
        assert!(!led.may_go(old, clock.monotonic()));
        clock.advance(STAYS);
        led.look([old, new].into_iter(), clock.monotonic());
        assert!(led.may_go(old, clock.monotonic()));
        assert!(!led.may_go(new, clock.monotonic()));

        // Nobody took it: not again at once.
        led.begin(old, clock.monotonic());
        assert!(!led.may_go(old, clock.monotonic()));
        clock.advance(STAYS);
        led.look([old].into_iter(), clock.monotonic());
        assert!(led.may_go(old, clock.monotonic()));

        // It went, and came back.
        led.look(std::iter::empty(), clock.monotonic());
        led.look([old].into_iter(), clock.monotonic());
        assert!(!led.may_go(old, clock.monotonic()));
    }
}
