//! The background jobs for buckets in several index groups. The control leader runs all but the throttle; their
//! progress is in the metadata.

use lakeport_jobs::{Failure, Job, JobSet};
use lakeport_lifecycle::Lifecycle;
use lakeport_metadata::ranges::{self, MovePhase, RangeMap};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_object::Engine;
use lakeport_proto::control::BucketState;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const MOVES_EVERY: Duration = Duration::from_millis(500);
/// A move that has made no progress for this long is cancelled, so that a lost target keeps no range frozen.
const STALLED_AFTER: Duration = Duration::from_mins(2);
const SYNC_EVERY: Duration = Duration::from_secs(10);
/// Without a bucket that has ranges, only a deleted one can have left releases.
const LEFTOVERS_EVERY: Duration = Duration::from_mins(10);
const BALANCE_EVERY: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct RangeJobs {
    engine: Engine,
    metadata: Arc<dyn MetadataClient>,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
}

pub(crate) fn start(
    jobs: &mut JobSet,
    lifecycle: &Lifecycle,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
) {
    let state = RangeJobs {
        engine: lifecycle.engine.clone(),
        metadata: Arc::clone(&lifecycle.metadata),
        is_leader,
    };
    jobs.spawn("range-moves", &state, RangeJobs::drive_moves);
    jobs.every("range-throttle", MOVES_EVERY, &state, |state| async move {
        state.engine.update_range_throttles().await?;
        Ok(())
    });
    jobs.spawn("range-sync", &state, RangeJobs::sync);
    jobs.spawn("range-balancer", &state, RangeJobs::balance);
}

impl RangeJobs {
    /// The maps of all buckets that have one; none on a node that is not the leader.
    async fn maps(&self) -> Result<Vec<RangeMap>, Failure> {
        if !(self.is_leader)() {
            return Ok(Vec::new());
        }
        let view = self.metadata.control(Freshness::Confirmed).await?;
        Ok(view.ranged_buckets()?)
    }

    async fn drive_moves(self, job: Job) {
        job.allow_long_rounds();
        let mut failing = HashMap::new();
        loop {
            let mut has_more = false;
            job.round(self.step_moves(&mut failing, &mut has_more)).await;
            if !has_more {
                job.pause(MOVES_EVERY).await;
            }
        }
    }

    /// One step of each move. `failing` has the time since which a bucket's steps have failed.
    async fn step_moves(
        &self,
        failing: &mut HashMap<String, Instant>,
        has_more: &mut bool,
    ) -> Result<(), Failure> {
        let before = std::mem::take(failing);
        let mut result = Ok(());
        for map in self.maps().await? {
            let Some(moving) = &map.moving else {
                continue;
            };
            let error = match self.engine.advance_move(&map.bucket).await {
                Ok(is_working) => {
                    *has_more |= is_working;
                    continue;
                }
                Err(error) => error,
            };
            let since = before.get(&map.bucket).copied().unwrap_or_else(Instant::now);
            if since.elapsed() >= STALLED_AFTER && matches!(moving.phase, MovePhase::Copying) {
                tracing::warn!(bucket = map.bucket, %error, "cancelling a stalled move of a key range");
                ranges::abort_move(&*self.metadata, &map.bucket, moving.id).await?;
            }
            result = Err(format!("bucket {}: {error}", map.bucket).into());
            failing.insert(map.bucket, since);
        }
        result
    }

    async fn sync(self, job: Job) {
        job.allow_long_rounds();
        let mut delivered = Instant::now();
        loop {
            job.round_after(SYNC_EVERY, self.sync_once(&mut delivered)).await;
        }
    }

    async fn sync_once(&self, delivered: &mut Instant) -> Result<(), Failure> {
        let maps = self.maps().await?;
        let mut result = Ok(());
        for map in &maps {
            let row = self.metadata.control(Freshness::Confirmed).await?.bucket(&map.bucket)?;
            if row.is_some_and(|row| row.state == BucketState::BucketReady)
                && let Err(error) = self.engine.reconcile_ranges(map).await
            {
                result = Err(format!("bucket {}: {error}", map.bucket).into());
            }
        }
        if !maps.is_empty() || (self.is_leader)() && delivered.elapsed() >= LEFTOVERS_EVERY {
            *delivered = Instant::now();
            self.engine.deliver_releases().await?;
        }
        result
    }

    async fn balance(self, job: Job) {
        job.allow_long_rounds();
        loop {
            job.round(async {
                self.engine.balance_ranges((self.is_leader)(), BALANCE_EVERY).await?;
                Ok::<_, Failure>(())
            })
            .await;
            job.pause(BALANCE_EVERY).await;
        }
    }
}
