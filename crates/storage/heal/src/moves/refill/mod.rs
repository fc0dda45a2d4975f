//! Rebuilds the shards of a lost drive on its replacement.
//!
//! Until the rebuild is complete, the map names the lost drive as the previous drive of each
//! position, so the work resumes from the map after an interruption or a crash.
//!
//! - **All nodes share the work**, by placement group. The node with most of a group's healthy
//!   drives reads as many shards as it needs, local ones first, reconstructs the missing ones and
//!   sends them to the new drive. A single node would have to receive k times what it writes, which
//!   would limit the rebuild to 1/k of the network's speed.
//! - **The groups with the least redundancy go first**, and the order is recomputed whenever a
//!   group finishes.
//! - **Many writes of several groups are in flight**, to keep the drives and the network busy. One
//!   flush of the new drive serves all writes that wait for it.
//! - **Only writes with missing shards are read**, because the new drive is listed first.
//!
//! A position is released after a pass over all writes of its group that found or rebuilt
//! everything. That last pass begins when no writer can still use a map without the new drive, and
//! first sets a placement fence in each index group. A delayed commit that relies on the lost drive
//! is therefore either seen by the pass or refused.

mod group;
mod plan;

pub(crate) use plan::{replaced, unfilled};

use super::steps::{MoveError, attempt};
use crate::healer::Shared;
use crate::job::{Job, JobKind, JobState};
use group::{Reached, Refill};
use lakeport_env::Backoff;
use lakeport_jobs::{Failure, Job as Task, Round};
use lakeport_metadata::control::ClusterMap;
use lakeport_object::maintenance::Placed;
use lakeport_types::{PlacementGroupId, TimestampMs};
use plan::{Gap, Plan};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

/// How often the map is polled. The interval is short because redundancy is reduced meanwhile.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The time from seeing a new drive until no writer uses a map without it, as in [`super::filler`].
const SETTLE: Duration = Duration::from_secs(2);
/// The backoff between attempts at a group. It starts short, because a failure right after a
/// replacement usually means only that a node has not yet seen the new drive.
const BACKOFF: Backoff = Backoff::doubling(POLL_EVERY, Duration::from_secs(60));

#[derive(Default)]
struct Refills {
    running: JoinSet<(PlacementGroupId, Result<Reached, MoveError>)>,
    groups: HashMap<PlacementGroupId, Attempt>,
    /// One job spans the time from the first group until none remains.
    job: Option<Arc<Job>>,
    /// When this node was last notified of a replacement drive.
    notified_at: Option<Instant>,
}

struct Attempt {
    /// The group's epoch at the time `seen`.
    epoch: u64,
    seen: Instant,
    /// The number of positions that the group could still lose, by the last plan.
    margin: usize,
    /// When the last attempt started.
    began: Instant,
    /// When the next attempt may start; `None` while one is running.
    due: Option<Instant>,
    n_failures: u32,
    /// Shards that the last attempt could not rebuild.
    left: u64,
}

impl Shared {
    pub(crate) async fn refill_drives(self: Arc<Self>, task: Task) {
        let mut refills = Refills::default();
        let mut ended = None::<Result<_, JoinError>>;
        loop {
            task.round(async {
                let round = match ended.take().transpose()? {
                    Some((group, result)) => refills.end(group, result, self.clock.wall()),
                    None => Round::Pending,
                };
                if let Some(map) = self.map_to_refill(&refills).await? {
                    self.begin_refills(&map, &mut refills);
                }
                Ok(if refills.groups.is_empty() { Round::Done } else { round })
            })
            .await;
            tokio::select! {
                Some(attempt) = refills.running.join_next() => ended = Some(attempt),
                () = self.replaced.notified() => refills.retry_failed(),
                () = task.pause(POLL_EVERY) => {}
            }
        }
    }

    /// Returns the map if there may be work. It is read linearizably, because a cached map may not
    /// show the latest releases.
    async fn map_to_refill(&self, refills: &Refills) -> Result<Option<Arc<ClusterMap>>, Failure> {
        let map = self.map().await?;
        let mut groups = map.placement_groups.values();
        let is_idle = refills.job.is_none() && groups.all(|group| unfilled(group, &map) == 0);
        if is_idle { Ok(None) } else { Ok(Some(self.newest_map().await?)) }
    }

    fn begin_refills(self: &Arc<Self>, map: &ClusterMap, refills: &mut Refills) {
        let plan = Plan::of(map, &*self.duties);
        refills.keep(&plan, map);
        if refills.groups.is_empty() {
            if let Some(job) = refills.job.take() {
                // The errors of earlier attempts no longer apply.
                job.update(|view| {
                    view.message.clear();
                    view.shards_left = 0;
                });
                job.end(JobState::Done, self.clock.wall());
            }
            return;
        }
        let begin = || Arc::new(self.jobs.begin(JobKind::Heal, self.clock.wall()));
        let job = Arc::clone(refills.job.get_or_insert_with(begin));
        job.update(|view| {
            view.groups_total = view.groups_done + refills.groups.len() as u64;
            view.shards_left = refills.groups.values().map(|attempt| attempt.left).sum();
        });
        let limits = self.rebuild_limits(map);
        for gap in plan.gaps {
            if refills.running.len() >= limits.refilled_groups {
                return;
            }
            let id = gap.group;
            let (Some(placed), Some(seen)) = (Placed::of(map, id), refills.begin(id)) else {
                continue;
            };
            let refill = Refill {
                shared: Arc::clone(self),
                placed,
                positions: gap.positions,
                seen,
                share: (plan.workers, plan.receivers),
                node_limit: limits.refilled_writes,
                job: Arc::clone(&job),
            };
            refills.running.spawn(async move { (id, attempt(Box::pin(refill.run())).await) });
        }
    }
}

impl Refills {
    /// Adds the plan's groups, and drops idle ones that are finished or whose epoch has changed.
    fn keep(&mut self, plan: &Plan, map: &ClusterMap) {
        let now = Instant::now();
        let epoch_of = |id: PlacementGroupId| map.placement_groups.get(&id).map(|g| g.epoch);
        let gaps: HashMap<PlacementGroupId, &Gap> =
            plan.gaps.iter().map(|gap| (gap.group, gap)).collect();
        self.groups.retain(|id, attempt| {
            let is_same = gaps.contains_key(id) && epoch_of(*id) == Some(attempt.epoch);
            attempt.due.is_none() || is_same
        });
        for (id, gap) in gaps {
            let attempt = self.groups.entry(id).or_insert(Attempt {
                epoch: epoch_of(id).unwrap_or_default(),
                seen: now,
                margin: gap.margin,
                began: now,
                due: Some(now),
                n_failures: 0,
                left: 0,
            });
            // A drive that has returned may have the shards that the last attempt lacked.
            if attempt.margin < gap.margin && attempt.due.is_some() {
                (attempt.due, attempt.n_failures) = (Some(now), 0);
            }
            attempt.margin = gap.margin;
        }
    }

    /// Starts an attempt at a group if one is due, and returns when its epoch was first seen.
    fn begin(&mut self, group: PlacementGroupId) -> Option<Instant> {
        let attempt = self.groups.get_mut(&group)?;
        let now = Instant::now();
        attempt.due.take_if(|due| *due <= now)?;
        attempt.began = now;
        Some(attempt.seen)
    }

    /// Retries failed groups at once, because a new drive has become reachable. The map may name a
    /// drive before that, so they may have failed for this reason alone.
    fn retry_failed(&mut self) {
        let now = Instant::now();
        self.notified_at = Some(now);
        let failed = self.groups.values_mut().filter(|a| a.n_failures > 0);
        for attempt in failed.filter(|attempt| attempt.due.is_some()) {
            (attempt.due, attempt.n_failures) = (Some(now), 0);
        }
    }

    fn end(
        &mut self,
        group: PlacementGroupId,
        result: Result<Reached, MoveError>,
        now: TimestampMs,
    ) -> Round {
        let mut round = Round::Pending;
        let Some(attempt) = self.groups.get_mut(&group) else {
            return round;
        };
        attempt.left = match result {
            Err(MoveError::Missing(left)) => left,
            _ => 0,
        };
        attempt.due = match result {
            Ok(Reached::Release) => {
                self.groups.remove(&group);
                if let Some(job) = &self.job {
                    job.group_done(now);
                }
                return Round::Done;
            }
            Ok(Reached::TooEarly) => Some(attempt.seen + SETTLE),
            Err(error) => {
                tracing::info!(%group, %error, "rebuild of a replacement drive incomplete; will retry");
                if let Some(job) = &self.job {
                    job.update(|view| view.message = format!("placement group {group}: {error}"));
                }
                round = Round::Failed(error.into());
                // A drive that became reachable during the attempt justifies an immediate retry.
                let was_notified =
                    self.notified_at.is_some_and(|notified_at| notified_at > attempt.began);
                let pause =
                    if was_notified { Duration::ZERO } else { BACKOFF.pause(attempt.n_failures) };
                attempt.n_failures += 1;
                Some(Instant::now() + pause)
            }
        };
        round
    }
}
