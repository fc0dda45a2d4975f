//! Scrub: every shard is read again within some weeks, and what has rotted is written again while there is
//! enough left to do it from.
//!
//! The interval is divided among the placement groups in the order of their numbers, and wall time says
//! whose turn it is. So nothing has to be remembered: a node that starts begins with the group whose turn
//! it is then, and what a restart cut off is read again. Of each group one node has all shards read, each
//! on the node that has it: no byte is read twice, none crosses the network. A node that is behind works on
//! several groups at a time, as many as its drives allow.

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
const FIRST_LOOK_AFTER: Duration = Duration::from_secs(60);
/// How often it is looked whose turn it is. A node that is behind is idle for so long between two rounds.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A group is read faster than its turn is long, since groups differ, and nodes are down at times.
const HASTE: u64 = 2;
/// Slower than this nothing is gained for clients.
const SPEED_MIN: u64 = 4 * 1024 * 1024;

/// Turns since the epoch: which groups have had theirs.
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

    /// The turns that are due when it is `now`'s, as places in the order of groups. Who is behind by more
    /// than all groups goes round only once.
    fn until(self, now: Self) -> impl Iterator<Item = (u64, usize)> {
        let n_groups = self.n_groups;
        let from = self.next.max((now.next + 1).saturating_sub(n_groups));
        let place = move |slot| usize::try_from(slot % n_groups).unwrap_or(0);
        (from..=now.next).map(move |slot| (slot, place(slot)))
    }
}

impl Shared {
    /// Scrubs for ever.
    pub(crate) async fn scrub(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let (mut schedule, mut pause) = (None, FIRST_LOOK_AFTER);
        loop {
            task.round_after(pause, self.scrub_due(&mut schedule)).await;
            pause = LOOK_EVERY;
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
        for (slot, place) in known.unwrap_or(now).until(now) {
            let group = map.placement_groups.values().nth(place);
            if let Some(group) = group.filter(|group| self.scrubs(group, &map)) {
                due.push((group.id, every.as_secs() * (now.next - slot) / n_groups));
            }
        }
        let round = match due.is_empty() {
            true => Round::Pending,
            false => Round::of(self.scrub_groups(due, &map, every).await),
        };
        metrics::gauge!("lakeport_scrub_behind_seconds").set(0.0);
        *schedule = Some(Schedule { next: now.next + 1, ..now });
        Ok(round)
    }

    /// Whether this node has a group scrubbed: the one with the first of its drives that is up. Groups are
    /// laid out so that each drive is the first of some.
    fn scrubs(&self, group: &PlacementGroup, map: &ClusterMap) -> bool {
        let mut drives = group.positions.iter().map(|position| position.drive);
        let first = drives.find(|drive| !map.is_known_down(*drive));
        first.is_some_and(|drive| self.duties.tends_drive(drive))
    }

    /// Scrubs groups, each given with the seconds since its turn. One that fails does not stop the others.
    async fn scrub_groups(
        &self,
        due: Vec<(PlacementGroupId, u64)>,
        map: &ClusterMap,
        every: Duration,
    ) -> Result<(), Error> {
        let ours = map.placement_groups.values();
        let ours = ours.filter(|group| self.scrubs(group, map)).count() as u64;
        let bytes = self.engine.used_bytes() / map.placement_groups.len() as u64 * ours;
        let scope = Scope::Scrub((HASTE * bytes / every.as_secs().max(1)).max(SPEED_MIN));
        let works = |drive: DriveId| !map.is_known_down(drive) && self.duties.tends_drive(drive);
        let drives = map.drives.keys().filter(|drive| works(**drive)).count();
        let limit = node_limit(drives, widest(map));
        let homes: Vec<IndexGroupId> = map.index_groups.keys().copied().collect();
        let (mut running, mut result) = (FuturesUnordered::new(), Ok(()));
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

    fn places(from: Schedule, now: Schedule) -> Vec<usize> {
        from.until(now).map(|(_, place)| place).collect()
    }

    #[test]
    fn every_group_has_its_turn() {
        let hour = 3_600_000;
        let mut next = at(1_795_132_800_000, 24);
        let mut seen = Vec::new();
        for n in 1..=24 {
            let now = at(1_795_132_800_000 + n * hour, 24);
            seen.extend(places(next, now));
            next.next = now.next + 1;
        }
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen, (0..24).collect::<Vec<_>>());
    }

    #[test]
    fn who_starts_begins_with_the_group_whose_turn_it_is() {
        let now = at(1_795_132_800_000 + 7 * 3_600_000, 24);
        assert_eq!(places(now, now), [usize::try_from(now.next % 24).unwrap()]);
        // A turn was done: nothing is due before the next one.
        let done = Schedule { next: now.next + 1, ..now };
        assert_eq!(places(done, now), Vec::<usize>::new());
        // After weeks behind, all of them once.
        let long_ago = Schedule { next: 3, ..now };
        assert_eq!(places(long_ago, now).len(), 24);
        // A clock that is set back repeats nothing.
        assert_eq!(places(now, at(0, 24)), Vec::<usize>::new());
    }
}
