//! The background jobs that collect garbage and search for orphaned shards.

use crate::grace::Space;
use crate::healer::Shared;
use crate::job::{JobKind, state_of};
use lakeport_jobs::{Failure, Gauges, Job as Task, Round};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_object::Error;
use lakeport_object::maintenance::GarbageWalk;
use lakeport_proto::control::DriveState;
use lakeport_settings::{GARBAGE_GRACE, ORPHANS_EVERY};
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, TimestampMs};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum number of writes in a step. Their shards are deleted with one flush per drive.
const STEP: u32 = 256;
/// In a large cluster a step takes this many writes per drive, so that a flush covers as many
/// shards as in a small one.
const STEP_PER_DRIVE: usize = 16;
/// Bounds a step, because its rows are removed by one Raft entry that client commits wait behind.
const STEP_MAX: u32 = 2_048;
/// How often the job checks whether an orphan search is due.
const ORPHANS_POLL_EVERY: Duration = Duration::from_secs(30);
/// The number of shards that one step of an orphan search checks.
const ORPHANS_STEP: usize = 512;
/// The fence trails the writes by two renewals of a minute each, and garbage above it can't be
/// collected yet. The next walk therefore revisits garbage younger than this.
const FENCE_LAG: Duration = Duration::from_secs(5 * 60);
/// While an absent drive holds up garbage, the whole queue is rescanned only at this interval. The
/// rescan catches garbage that a long upload kept above the fence, and anything else that was
/// missed.
const FULL_WALK_EVERY: Duration = Duration::from_secs(30 * 60);

/// Returns the time from which garbage must be kept for a backup.
pub type GarbageHold =
    Box<dyn Fn(&ControlView) -> Result<Option<TimestampMs>, Failure> + Send + Sync>;

struct Walked {
    walk: GarbageWalk,
    /// Garbage that was queued before this time needs no further visit.
    until: TimestampMs,
    /// The monotonic time at which a walk last started from the oldest entry.
    full_at: Duration,
}

impl Shared {
    pub(crate) async fn collect_garbage(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut walked = HashMap::new();
        let mut pause = self.settings.garbage_every;
        loop {
            task.round_after(pause, async {
                let (view, map) = self.control(Freshness::Confirmed).await?;
                if view.is_restore_pending() {
                    task.report(Gauges::default());
                    return Ok(());
                }
                // Never fall back to the default, because an operator may have set a longer grace.
                let usual = GARBAGE_GRACE.try_get(&view)? / self.settings.grace_divisor;
                let space = Space::of(self.engine.writable_percent(&map));
                let hold = self.garbage_hold.get().filter(|_| space == Space::Ample);
                let kept_since = hold.map_or(Ok(None), |hold| hold(&view))?;
                drop(view);
                pause = space.pause(self.settings.garbage_every);
                self.garbage_round(&task, &map, space.grace(usual), kept_since, &mut walked).await
            })
            .await;
        }
    }

    async fn garbage_round(
        &self,
        task: &Task,
        map: &ClusterMap,
        grace: Duration,
        kept_since: Option<TimestampMs>,
        walked: &mut HashMap<IndexGroupId, Walked>,
    ) -> Result<(), Failure> {
        let mut waiting = 0u64;
        let mut counted = Vec::new();
        let mut result = Ok(());
        let mut oldest: Option<TimestampMs> = None;
        for home in map.index_groups.keys().copied() {
            let before = walked.remove(&home);
            if !self.duties.tends(home) {
                continue;
            }
            match self.garbage_of(home, map, grace, kept_since, before).await {
                Ok(walk) => {
                    walked.insert(home, walk);
                }
                Err(error) => result = Err(format!("index group {home}: {error}").into()),
            }
            if let Ok(queue) = self.engine.garbage_queue(home).await {
                counted.push(home);
                waiting += queue.writes;
                oldest = oldest.into_iter().chain(queue.oldest).min();
            }
        }
        let age_s = oldest.map_or(0, |at| self.clock.wall().secs().saturating_sub(at.secs()));
        let mut gauges = Gauges::default();
        gauges.set("lakeport_garbage_writes_waiting", &[], waiting as f64);
        gauges.set("lakeport_garbage_oldest_seconds", &[], age_s as f64);
        let duties = Arc::clone(&self.duties);
        task.report_while(gauges, move || counted.iter().all(|home| duties.tends(*home)));
        result
    }

    /// Collects the garbage of one index group whose grace has passed. While the drives that held
    /// up the walk `before` are still down, it visits only garbage that has become due since,
    /// because the other drives have already deleted their shards of the rest.
    async fn garbage_of(
        &self,
        home: IndexGroupId,
        map: &ClusterMap,
        grace: Duration,
        kept_since: Option<TimestampMs>,
        before: Option<Walked>,
    ) -> Result<Walked, Error> {
        let now = self.clock.monotonic();
        let waited = u64::try_from(grace.max(FENCE_LAG).as_millis()).unwrap_or(u64::MAX);
        let time = self.metadata.clock().now_for_age(grace).unwrap_or_default();
        let until = TimestampMs(time.0.saturating_sub(waited));
        let until = kept_since.map_or(until, |since| since.min(until));
        let goes_on = |before: &Walked| {
            now.saturating_sub(before.full_at) < FULL_WALK_EVERY
                && self.engine.is_held_up(&before.walk, map)
        };
        let (walk, full_at) = match before.filter(goes_on) {
            Some(before) => (before.walk.behind(before.until, grace), before.full_at),
            None => (GarbageWalk::new(home, grace), now),
        };
        let drives = map.drives.values().filter(|d| !d.is_given_up()).count();
        let max = u32::try_from(drives * STEP_PER_DRIVE).unwrap_or(STEP_MAX);
        let max = max.clamp(STEP, STEP_MAX);
        let mut walk = walk.keeping(kept_since);
        loop {
            let step = self.engine.garbage_step(&mut walk, max).await?;
            metrics::counter!("lakeport_garbage_writes_total").increment(step.dropped as u64);
            if !step.more {
                return Ok(Walked { walk, until, full_at });
            }
        }
    }

    /// Searches this node's drives for orphans at the configured interval.
    pub(crate) async fn find_orphans(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut last = Instant::now();
        loop {
            task.round_after(ORPHANS_POLL_EVERY, async {
                let (view, map) = self.control(Freshness::Confirmed).await?;
                if last.elapsed() < ORPHANS_EVERY.get(&view) || view.is_restore_pending() {
                    return Ok(Round::Pending);
                }
                drop(view);
                let searched = self.orphan_round(&map).await;
                last = Instant::now();
                Ok(Round::of(searched))
            })
            .await;
        }
    }

    async fn orphan_round(&self, map: &ClusterMap) -> Result<(), Error> {
        let job = self.jobs.begin(JobKind::Orphans, self.clock.wall());
        job.update(|view| view.groups_total = map.groups_and_retired().count() as u64);
        let mut result = Ok(());
        for (group, row) in map.groups_and_retired() {
            let mut drives: Vec<DriveId> = row.positions.iter().map(|p| p.drive).collect();
            if map.retired_groups.contains_key(group) {
                // Its moves never end, so nothing else cleans their previous drives.
                drives.extend(row.positions.iter().filter_map(|p| p.previous));
            }
            for drive in drives {
                let is_up = map.drives.get(&drive).is_some_and(|d| {
                    matches!(d.state, DriveState::DriveOk | DriveState::DriveDraining)
                });
                if !is_up || !self.duties.tends_drive(drive) {
                    continue;
                }
                // Leftovers go first, because the home group of an orphan has it deleted only from
                // the drive that it is assigned to.
                if let Err(error) = self.leftovers_of(drive, *group).await {
                    tracing::info!(%drive, %group, %error, "could not delete obsolete shards; will retry");
                }
                if let Err(error) = self.orphans_of(drive, *group).await {
                    job.update(|view| view.message = error.to_string());
                    result = Err(error);
                }
            }
            job.group_done(self.clock.wall());
        }
        job.end(state_of(&result), self.clock.wall());
        result
    }

    async fn orphans_of(&self, drive: DriveId, group: PlacementGroupId) -> Result<(), Error> {
        let mut after = None;
        loop {
            let step = self.engine.orphan_step(drive, group, after, ORPHANS_STEP).await?;
            if step.reported > 0 {
                tracing::info!(%drive, %group, n = step.reported, "orphans reported");
                metrics::counter!("lakeport_orphans_total").increment(step.reported as u64);
            }
            after = step.next_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    pub(crate) async fn control(
        &self,
        freshness: Freshness,
    ) -> Result<(ControlView, Arc<ClusterMap>), Failure> {
        let view = self.metadata.control(freshness).await?;
        let map = view.map()?.ok_or("the cluster is not initialised yet")?;
        Ok((view, map))
    }

    /// Returns the most recently confirmed map.
    pub(crate) async fn map(&self) -> Result<Arc<ClusterMap>, Failure> {
        Ok(self.control(Freshness::Confirmed).await?.1)
    }
}
