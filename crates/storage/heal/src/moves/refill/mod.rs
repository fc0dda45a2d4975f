//! Writes again what a lost drive had, on the drive that took its place.
//!
//! Until all of it is there, the map names the lost drive as the previous one of each position. So whoever is
//! cut off, by a crash too, is followed by another who goes on from the map.
//!
//! - **All nodes share the work**, by placement groups: the node that has most of a group's good drives reads
//!   as many as are needed, its own first, makes what is missing and sends it to the new drive. One node alone would
//!   have to take in k times what it writes, and a drive would be filled at a k-th of the network's speed.
//! - **What is nearest to losing data comes first**, and each time a group is done it is looked again which
//!   that is.
//! - **Many writes are under way at a time**, of several groups, so that drives and network always have
//!   something to do. One flush of the new drive serves all that wait for it.
//! - **Only what is missing is read for**: the new drive is asked for its list first.
//!
//! A position is released after a pass over all writes of its group that found or rebuilt everything. That
//! last pass begins when no writer can still use a map without the new drive, and first sets a placement
//! fence in each index group. A delayed commit that counts on the lost drive is therefore either seen by the
//! pass or refused. Below feature level 9 there is no fence, and a read or the next scrub finds such a write.

mod group;
mod plan;

pub(crate) use group::REFILLED_AT_ONCE;
pub(crate) use plan::{replaced, unfilled};

use super::steps::{NotYet, attempt};
use crate::healer::Shared;
use crate::job::{Job, JobKind, JobState};
use group::{Reached, Refill};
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

/// How often the map is looked at: redundancy is missing until a refill has begun.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Groups that a node works on at a time. Each has moments in which nothing moves: before its first write is
/// listed, and from its last one until the map has let go of the lost drive.
const GROUPS_AT_ONCE: usize = 8;
/// From when this node sees a new drive until no writer uses a map without it, as in [`super::filler`].
const SETTLE: Duration = Duration::from_secs(2);
/// Wait before the next attempt at a group, which doubles each time. Short at first: what fails right after a drive
/// was replaced mostly does because a node has yet to hear of it, and this node's share of the work waits.
const RETRY_MIN: Duration = LOOK_EVERY;
const RETRY_MAX: Duration = Duration::from_secs(60);

/// What this process knows of the groups it refills.
#[derive(Default)]
struct Refills {
    running: JoinSet<(PlacementGroupId, Result<Reached, NotYet>)>,
    groups: HashMap<PlacementGroupId, Attempt>,
    /// From the first group until there is none.
    job: Option<Arc<Job>>,
    /// When this node was last told where a new drive is.
    told: Option<Instant>,
}

struct Attempt {
    /// The group as it was when it was first seen.
    epoch: u64,
    seen: Instant,
    /// What it could lose when it was last looked at.
    margin: usize,
    /// When the last one began.
    began: Instant,
    /// When the next may begin; none while one is running.
    due: Option<Instant>,
    pause: Duration,
    /// Shards that the last one could not bring.
    left: u64,
}

impl Shared {
    /// Refills for ever.
    pub(crate) async fn refill_drives(self: Arc<Self>, task: Task) {
        let (mut refills, mut ended) = (Refills::default(), None::<Result<_, JoinError>>);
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
                () = self.replaced.notified() => refills.hurry(),
                () = tokio::time::sleep(LOOK_EVERY) => {}
            }
        }
    }

    /// The newest map, while there may be something to do. Only that shows what was released just now.
    async fn map_to_refill(&self, refills: &Refills) -> Result<Option<Arc<ClusterMap>>, Failure> {
        let map = self.map().await?;
        let mut groups = map.placement_groups.values();
        let is_idle = refills.job.is_none() && groups.all(|group| unfilled(group, &map) == 0);
        match is_idle {
            true => Ok(None),
            false => Ok(Some(self.newest_map().await?)),
        }
    }

    fn begin_refills(self: &Arc<Self>, map: &ClusterMap, refills: &mut Refills) {
        let plan = Plan::of(map, &*self.duties);
        refills.keep(&plan, map);
        if refills.groups.is_empty() {
            if let Some(job) = refills.job.take() {
                // What an attempt said is over.
                job.update(|view| view.message.clear());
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
        for gap in plan.gaps {
            if refills.running.len() >= GROUPS_AT_ONCE {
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
                job: Arc::clone(&job),
            };
            refills.running.spawn(async move { (id, attempt(Box::pin(refill.run())).await) });
        }
    }
}

impl Refills {
    /// Takes note of what there is to do, and forgets what is done.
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
                pause: RETRY_MIN,
                left: 0,
            });
            // A drive that came back may have what was lacking.
            if attempt.margin < gap.margin && attempt.due.is_some() {
                (attempt.due, attempt.pause) = (Some(now), RETRY_MIN);
            }
            attempt.margin = gap.margin;
        }
    }

    /// Takes a group up if it is time for it, and says since when its epoch is known.
    fn begin(&mut self, group: PlacementGroupId) -> Option<Instant> {
        let (attempt, now) = (self.groups.get_mut(&group)?, Instant::now());
        attempt.due.take_if(|due| *due <= now)?;
        attempt.began = now;
        Some(attempt.seen)
    }

    /// A new drive was found. What failed because it was not yet, which the map does not wait for, is tried again
    /// at once.
    fn hurry(&mut self) {
        let now = Instant::now();
        self.told = Some(now);
        let failed = self.groups.values_mut().filter(|a| a.pause > RETRY_MIN);
        for attempt in failed.filter(|attempt| attempt.due.is_some()) {
            (attempt.due, attempt.pause) = (Some(now), RETRY_MIN);
        }
    }

    fn end(
        &mut self,
        group: PlacementGroupId,
        result: Result<Reached, NotYet>,
        now: TimestampMs,
    ) -> Round {
        let mut round = Round::Pending;
        let Some(attempt) = self.groups.get_mut(&group) else {
            return round;
        };
        attempt.left = match result {
            Err(NotYet::Missing(left)) => left,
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
                // What it lacked may have been found meanwhile.
                let was_told = self.told.is_some_and(|told| told > attempt.began);
                let pause = match was_told {
                    true => Duration::ZERO,
                    false => attempt.pause,
                };
                attempt.pause = (attempt.pause * 2).min(RETRY_MAX);
                Some(Instant::now() + pause)
            }
        };
        round
    }
}
