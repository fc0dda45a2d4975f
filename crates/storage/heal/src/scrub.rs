//! The scrub reads every shard once in some weeks, and rebuilds corrupt ones while enough
//! redundancy remains.
//!
//! The interval is divided into one slot per placement group, in id order, and wall time determines
//! the current slot. No state is stored: a node that starts begins with the current slot's group,
//! and reads it again if a restart interrupted it. One node coordinates each group, and every shard
//! is verified on the node that has it, so no byte is read twice or crosses the network. A node
//! that is behind scrubs as many groups concurrently as its drives allow.

use crate::batch::Batch;
use crate::healer::Shared;
use crate::job::{Job, JobKind, state_of};
use crate::pass::{Pass, Scope};
use crate::workers::{groups_at_once, node_limit, widest};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_jobs::{Failure, Job as Task, Round};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_object::Error;
use lakeport_settings::SCRUB_EVERY;
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, TimestampMs};
use std::sync::Arc;
use std::time::Duration;

/// A node that starts has more urgent work.
const START_DELAY: Duration = Duration::from_secs(60);
/// How often the schedule is checked. A node that is behind idles this long between rounds.
const POLL_EVERY: Duration = Duration::from_secs(10);
/// A group is read this many times faster than its slot requires, because groups differ in size and
/// nodes are sometimes down.
const SPEED_FACTOR: u64 = 2;
/// The minimum rate in bytes per second. A lower one would not benefit clients.
const SPEED_MIN: u64 = 4 * 1024 * 1024;

/// A position in the schedule. `next` counts slots since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Schedule {
    every: Duration,
    n_groups: u64,
    next: u64,
}

impl Schedule {
    fn at(now: TimestampMs, every: Duration, n_groups: u64) -> Self {
        let next = u128::from(now.0) * u128::from(n_groups) / every.as_millis().max(1);
        Self { every, n_groups, next: u64::try_from(next).unwrap_or(u64::MAX) }
    }

    /// Returns the slots that are due up to `now`, each with the index of its group. A node that is
    /// more than a full cycle behind visits each group only once.
    fn until(self, now: Self) -> impl Iterator<Item = (u64, usize)> {
        let n_groups = self.n_groups;
        let from = self.next.max((now.next + 1).saturating_sub(n_groups));
        let index = move |slot| usize::try_from(slot % n_groups).unwrap_or(0);
        (from..=now.next).map(move |slot| (slot, index(slot)))
    }
}

impl Shared {
    pub(crate) async fn scrub(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut schedule = None;
        let mut pause = START_DELAY;
        loop {
            task.round_after(pause, self.scrub_due(&mut schedule)).await;
            pause = POLL_EVERY;
        }
    }

    async fn scrub_due(&self, schedule: &mut Option<Schedule>) -> Result<Round, Failure> {
        let known = schedule.take();
        let (view, map) = self.control(Freshness::Confirmed).await?;
        let n_groups = map.placement_groups.len() as u64;
        let Some(every) = SCRUB_EVERY.get(&view).filter(|_| n_groups > 0) else {
            return Ok(Round::Done);
        };
        drop(view);
        let now = Schedule::at(self.clock.wall(), every, n_groups);
        let known = known.filter(|t| (t.every, t.n_groups) == (every, n_groups));
        let mut due = Vec::new();
        for (slot, index) in known.unwrap_or(now).until(now) {
            let group = map.placement_groups.values().nth(index);
            if let Some(group) = group.filter(|group| self.scrubs(group, &map)) {
                due.push((group.id, every.as_secs() * (now.next - slot) / n_groups));
            }
        }
        let round = if due.is_empty() {
            Round::Pending
        } else {
            Round::of(self.scrub_groups(due, &map, every).await)
        };
        metrics::gauge!("lakeport_scrub_behind_seconds").set(0.0);
        *schedule = Some(Schedule { next: now.next + 1, ..now });
        Ok(round)
    }

    /// Whether this node coordinates a group's scrub, which it does if it has the group's first
    /// drive that is up. Groups are laid out so that each drive is the first of some.
    fn scrubs(&self, group: &PlacementGroup, map: &ClusterMap) -> bool {
        let mut drives = group.positions.iter().map(|position| position.drive);
        let first = drives.find(|drive| !map.is_known_down(*drive));
        first.is_some_and(|drive| self.duties.tends_drive(drive))
    }

    /// Scrubs groups, each given with the seconds since its turn. One that fails does not stop the
    /// others.
    async fn scrub_groups(
        &self,
        due: Vec<(PlacementGroupId, u64)>,
        map: &ClusterMap,
        every: Duration,
    ) -> Result<(), Error> {
        let ours = map.placement_groups.values();
        let ours = ours.filter(|group| self.scrubs(group, map)).count() as u64;
        let bytes = self.engine.used_bytes() / map.placement_groups.len() as u64 * ours;
        let scope = Scope::Scrub((SPEED_FACTOR * bytes / every.as_secs().max(1)).max(SPEED_MIN));
        let works = |drive: DriveId| !map.is_known_down(drive) && self.duties.tends_drive(drive);
        let drives = map.drives.keys().filter(|drive| works(**drive)).count();
        let limit = node_limit(drives, widest(map));
        let homes: Vec<IndexGroupId> = map.index_groups.keys().copied().collect();
        let mut running = FuturesUnordered::new();
        let mut result = Ok(());
        for (group, behind_s) in due {
            metrics::gauge!("lakeport_scrub_behind_seconds").set(behind_s as f64);
            let mut batch = Batch::new(scope, group, &homes);
            batch.node_limit = limit;
            running.push(self.scrub_group(group, batch));
            if running.len() >= groups_at_once(limit) {
                result = result.and(running.next().await.unwrap_or(Ok(())));
            }
        }
        while let Some(scrubbed) = running.next().await {
            result = result.and(scrubbed);
        }
        result
    }

    async fn scrub_batches(&self, batch: Batch, job: &Job) -> Result<(), Error> {
        let pass = Pass { shared: self, scope: batch.scope };
        let mut rest = Some(batch);
        while let Some(batch) = rest {
            rest = pass.run_here(batch, job).await?;
        }
        Ok(())
    }

    async fn scrub_group(&self, group: PlacementGroupId, batch: Batch) -> Result<(), Error> {
        let job = self.jobs.begin(JobKind::Scrub, self.clock.wall());
        job.update(|view| view.groups_total = 1);
        let scrubbed = self.scrub_batches(batch, &job).await;
        match &scrubbed {
            Ok(()) => {
                job.group_done(self.clock.wall());
                metrics::counter!("lakeport_scrub_groups_total").increment(1);
            }
            Err(error) => {
                tracing::warn!(%group, %error, "scrub aborted until its next scheduled run");
                job.update(|view| view.message = error.to_string());
            }
        }
        job.end(state_of(&scrubbed), self.clock.wall());
        scrubbed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn at(ms: u64, n_groups: u64) -> Schedule {
        Schedule::at(TimestampMs(ms), DAY, n_groups)
    }

    fn indexes(from: Schedule, now: Schedule) -> Vec<usize> {
        from.until(now).map(|(_, index)| index).collect()
    }

    #[test]
    fn every_group_has_a_slot() {
        let hour = 3_600_000;
        let mut next = at(1_795_132_800_000, 24);
        let mut seen = Vec::new();
        for n in 1..=24 {
            let now = at(1_795_132_800_000 + n * hour, 24);
            seen.extend(indexes(next, now));
            next.next = now.next + 1;
        }
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen, (0..24).collect::<Vec<_>>());
    }

    #[test]
    fn a_starting_node_begins_with_the_current_slot() {
        let now = at(1_795_132_800_000 + 7 * 3_600_000, 24);
        assert_eq!(indexes(now, now), [usize::try_from(now.next % 24).unwrap()]);
        // After a slot is done, nothing is due until the next one.
        let done = Schedule { next: now.next + 1, ..now };
        assert_eq!(indexes(done, now), Vec::<usize>::new());
        // A node that is weeks behind scrubs each group once.
        let long_ago = Schedule { next: 3, ..now };
        assert_eq!(indexes(long_ago, now).len(), 24);
        // A clock that is set back repeats nothing.
        assert_eq!(indexes(now, at(0, 24)), Vec::<usize>::new());
    }
}
