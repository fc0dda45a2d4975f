//! The jobs that maintain the rewrite cache: one evicts and erases copies, the other saves mappings.

use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_sharing_files::{Copier, Resources};
use lakeport_sharing_history::CopyErasure;
use lakeport_types::BucketName;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How soon a smaller cache size takes effect.
const SETTING_EVERY: Duration = Duration::from_secs(1);

/// How often the cache is checked for objects that are too old, or have lost their source.
const SWEEP_EVERY: Duration = Duration::from_secs(3_600);

/// How long newly mapped files are collected, so that one write saves those of many requests.
const SAVE_AFTER: Duration = Duration::from_secs(1);

/// Starts the job that saves the files which this node has mapped.
pub(crate) fn start_saving(copier: &Arc<Copier>, jobs: &mut JobSet) {
    jobs.spawn("save-mappings", copier, |copier, job| async move {
        job.allow_long_rounds();
        loop {
            job.idle(copier.saver.wait_for_files()).await;
            job.round_after(SAVE_AFTER, async { copier.saver.save().await.map_err(Failure::from) })
                .await;
        }
    });
}

/// The state that the job last acted on, and when it did.
#[derive(Default)]
struct Progress {
    /// The size limit.
    /// With the settings' revision, since a limit may have been raised and lowered again between two rounds.
    evicted: Option<((u64, u64), Instant)>,
    /// The revision at which a table was last dropped.
    dropped: u64,
    orphans: Option<Instant>,
}

/// The state of the job `rewrite-cache`.
pub(crate) struct CacheJob {
    pub(crate) resources: Arc<Resources>,
    pub(crate) erasure: Arc<CopyErasure>,
}

impl CacheJob {
    /// Starts the job that evicts what is too old, has lost its source or exceeds a lowered or shrunk size, while `is_leader` holds.
    pub(crate) fn start(self, jobs: &mut JobSet, is_leader: Arc<dyn Fn() -> bool + Send + Sync>) {
        let state = (Arc::new(self), is_leader);
        jobs.spawn("rewrite-cache", &state, |(cache_job, is_leader), job| async move {
            job.allow_long_rounds();
            let mut last = Progress::default();
            loop {
                let round = cache_job.maintain(&*is_leader, &mut last);
                job.round_after(SETTING_EVERY, round).await;
            }
        });
    }

    async fn maintain(
        &self,
        is_leader: &(dyn Fn() -> bool + Send + Sync),
        last: &mut Progress,
    ) -> Result<(), Failure> {
        self.resources.unstored.clear_if_idle();
        if !is_leader() {
            return Ok(());
        }
        let metadata = self.resources.cache.gateway.metadata();
        let view = metadata.control(Freshness::Confirmed).await?;
        let configured = lakeport_settings::SHARING_REWRITE_CACHE.get(&view);
        let limit = self.resources.cache.affordable(configured);
        let is_in_use = view.bucket(BucketName::REWRITE_CACHE)?.is_some();
        let dropped = view.counters().last_drop_revision;

        let wanted = (limit, view.settings_revision());

        drop(view);
        let is_recent = |at: Instant| at.elapsed() < SWEEP_EVERY;
        let is_swept = last.evicted.is_some_and(|(old, at)| old == wanted && is_recent(at));
        if is_in_use && !is_swept {
            self.resources.cache.sweep(limit).await?;
            last.evicted = Some((wanted, Instant::now()));
        }
        if last.dropped != dropped {
            self.resources.cache.erase_dropped().await?;
            last.dropped = dropped;
        }

        if !last.orphans.is_some_and(is_recent) {
            // Also after a failure: one unreadable entry must not make every round read all the others.
            last.orphans = Some(Instant::now());
            self.erasure.erase_orphans().await?;
        }
        Ok(())
    }
}
