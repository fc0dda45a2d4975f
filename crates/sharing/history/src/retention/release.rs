//! Releases retained objects: when no promise covers them, when space is short, and when their owner erases them.

use crate::reads::Reads;
use crate::retention::chains::Chains;
use crate::retention::checksums::ChecksumSweep;
use crate::retention::error::unavailable;
use crate::retention::locations::{LocationIndex, locations_of};
use crate::retention::needs::PromisedFiles;
use crate::retention::survey::{Keep, Need, RetainedBytes, Survey};
use crate::versions::Versions;
use futures::future::BoxFuture;
use lakeport_gateway::Gateway;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, DELETED_CHECKSUMS, PROMISE_RENEWALS, TableSource};
use lakeport_object::{BucketHandle, Engine, Retained, RetainedName};
use lakeport_sharing_files::{Erased, folder_of};
use lakeport_table_read::Error;
use lakeport_types::{BucketName, TimestampMs};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The shortest pause between two rounds.
const ROUND_EVERY: Duration = Duration::from_secs(2);

/// A round is followed by a pause this many times as long, so that large tables don't keep the leader busy.
const PAUSE_PER_ROUND: u32 = 5;

const PAUSE_MAX: Duration = Duration::from_mins(5);

/// Promises also end without any change, so everything is checked at least this often.
const SWEEP_EVERY: Duration = Duration::from_mins(30);

/// Files give way in steps of this part of the history window, which bounds the memory for ordering them.
const GIVE_WAY_STEPS: u64 = 1 << 20;

const ALL: TimestampMs = TimestampMs(u64::MAX);

const FIRST_COMMIT: &str = "_delta_log/00000000000000000000.json";

#[derive(Default)]
struct Progress {
    /// When all buckets were checked, and the revision of what ends promises.
    swept: Option<(Instant, u64)>,
    forgot: Option<Instant>,
    /// The usage of each bucket after its last check, and the revision of the promises then.
    kept: HashMap<String, (Retained, u64)>,
}

/// Measures and releases the objects that shares retain.
pub struct Retention {
    pub engine: Engine,
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) locations: Arc<LocationIndex>,
    pub(crate) promised: Arc<PromisedFiles>,
    pub(crate) chains: Arc<Chains>,
}

impl Retention {
    /// Starts the job that releases retained objects and forgets old history, while `is_leader` holds.
    pub fn start_releasing(
        self: &Arc<Self>,
        jobs: &mut JobSet,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    ) {
        jobs.spawn(
            "share-retention",
            &(Arc::clone(self), is_leader),
            |(retention, is_leader), job| async move {
                job.allow_long_rounds();
                let mut last = Progress::default();
                let mut took = Duration::ZERO;
                loop {
                    let pause = (took * PAUSE_PER_ROUND).clamp(ROUND_EVERY, PAUSE_MAX);
                    job.idle(job.pause(pause)).await;
                    let began = Instant::now();
                    job.round(retention.release_round(is_leader(), &mut last)).await;
                    took = began.elapsed();
                }
            },
        );
    }

    async fn release_round(&self, is_leader: bool, last: &mut Progress) -> Result<(), Failure> {
        if !is_leader {
            return Ok(());
        }
        let view = self.gateway.metadata().control(Freshness::Confirmed).await?;
        let is_paused =
            view.is_read_only() || view.is_maintenance_suspended() || view.cluster_time().is_err();
        if is_paused {
            return Ok(());
        }
        let every =
            SWEEP_EVERY.min(Duration::from_millis(view.history_window_ms() / PROMISE_RENEWALS));
        let revision = view
            .sharing_revision()
            .max(view.settings_revision())
            .max(view.counters().last_drop_revision);
        let is_swept = last.swept.is_some_and(|(at, old)| old == revision && at.elapsed() < every);
        let buckets: Vec<String> = if is_swept {
            self.locations.current(&view)?.buckets.keys().cloned().collect()
        } else {
            last.kept.clear();
            view.buckets("", None, usize::MAX)?.into_iter().map(|bucket| bucket.name).collect()
        };
        let promises = view.history_revision();
        let mut result = Ok(());
        drop(view);
        for name in buckets {
            result = result.and(self.release_if_changed(name, promises, last).await);
        }
        result?;
        if !is_swept {
            last.swept = Some((Instant::now(), revision));
        }
        if last.forgot.is_none_or(|at| at.elapsed() >= every) {
            self.reads.forget_history().await?;
            Box::pin(self.forget_checksums()).await?;
            last.forgot = Some(Instant::now());
        }
        Ok(())
    }

    async fn forget_checksums(&self) -> Result<(), Error> {
        let view = self.versions.catalog().await?;
        if !view.has_level(DELETED_CHECKSUMS)? {
            return Ok(());
        }
        let mut sweep = ChecksumSweep::new(&self.versions).await?;
        for bucket in view.buckets("", None, usize::MAX)? {
            if let Some(bucket) = self.existing_bucket(&bucket.name).await? {
                sweep.run(&self.engine, &bucket).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn existing_bucket(&self, name: &str) -> Result<Option<BucketHandle>, Error> {
        // Internal buckets have other names, and retain nothing.
        let Ok(name) = BucketName::new(name) else {
            return Ok(None);
        };
        match self.engine.bucket(&name).await {
            Err(lakeport_object::Error::NoSuchBucket { .. }) => Ok(None),
            found => found.map(Some).map_err(unavailable),
        }
    }

    async fn release_if_changed(
        &self,
        name: String,
        promises: u64,
        last: &mut Progress,
    ) -> Result<(), Error> {
        let Some(bucket) = self.existing_bucket(&name).await? else {
            return Ok(());
        };
        let usage = self.engine.retained_usage(&bucket).await.map_err(unavailable)?;
        let known = last.kept.remove(&name);
        if usage.objects > 0
            && (known == Some((usage, promises))
                || self.release_unpromised(&bucket, "").await? == Erased::default())
        {
            last.kept.insert(name, (usage, promises));
        }
        Ok(())
    }

    /// Releases the retained objects with a prefix that no shared table needs.
    pub fn release_unpromised<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Erased, Error>> {
        Box::pin(async move {
            self.release(bucket, prefix, Keep::promised(&self.versions.catalog().await?), ALL).await
        })
    }

    /// Releases what is retained for the shares of a source table. Files that another table has promised too stay.
    pub(crate) async fn erase_retained(&self, source: &TableSource) -> Result<Erased, Error> {
        let view = self.versions.catalog().await?;
        let folder = folder_of(source);
        let mut found = Vec::new();
        // A standby follows the releases of its primary.
        if view.is_read_only() {
            return Ok(Erased::default());
        }
        view.for_each_shared_table(|_, table| {
            if folder_of(&table.source) == folder {
                found.push(locations_of(&view, &table));
            }
        })?;
        let found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
        let mut all = Erased::default();
        for (bucket, prefix) in found.into_iter().flatten().collect::<BTreeSet<_>>() {
            if let Some(bucket) = self.existing_bucket(&bucket).await? {
                let keep = Keep { erased: Some(&folder), ..Keep::promised(&view) };
                all += self.release(&bucket, &prefix, keep, ALL).await?;
            }
        }
        Ok(all)
    }

    /// Releases what only streams need, oldest first, until that adds up to `bytes` or nothing is left.
    pub fn give_way(&self, bytes: u64) -> BoxFuture<'_, Result<Erased, Error>> {
        Box::pin(async move {
            let view = self.versions.catalog().await?;
            let mut by_time = BTreeMap::<u64, u64>::new();
            let mut all = Erased::default();
            // A standby follows the releases of its primary.
            if view.is_read_only() {
                return Ok(all);
            }
            let step_ms = (view.history_window_ms() / GIVE_WAY_STEPS).max(1);
            let keep = Keep::PUBLISHED;
            let mut buckets = Vec::new();
            for name in self.locations.current(&view)?.buckets.keys() {
                let Some(bucket) = self.existing_bucket(name).await? else { continue };
                let mut survey = Survey::new(&self.engine, &self.promised, &bucket, "", keep);
                while let Some(objects) = survey.next().await? {
                    for (object, _) in objects.iter().filter(|(_, need)| *need != Need::Published) {
                        *by_time
                            .entry(object.removed.unwrap_or_default().0.next_multiple_of(step_ms))
                            .or_default() += object.size;
                    }
                }
                buckets.push(bucket);
            }
            let mut sum = 0;
            let due = by_time.into_iter().take_while(|(_, size)| {
                sum += size;
                sum - size < bytes
            });
            let Some((through_ms, _)) = due.last() else { return Ok(all) };
            for bucket in &buckets {
                all += self.release(bucket, "", keep, TimestampMs(through_ms)).await?;
            }
            Ok(all)
        })
    }

    /// Releases the objects that were removed by `through`, and that are not needed.
    pub(super) async fn release(
        &self,
        bucket: &BucketHandle,
        prefix: &str,
        keep: Keep<'_>,
        through: TimestampMs,
    ) -> Result<Erased, Error> {
        let mut erased = Erased::default();
        let mut first_commits = Vec::new();
        let engine = &self.engine;
        let mut survey = Survey::new(&self.engine, &self.promised, bucket, prefix, keep);
        while let Some(mut objects) = survey.next().await? {
            objects.retain(|(object, need)| *need == Need::None && object.removed <= Some(through));
            // The survey has found that no stream needs the later ones.
            let maybe_promised = objects
                .iter()
                .map(|(object, _)| object)
                .filter(|object| !keep.links && object.removed <= Some(keep.streams_after));
            self.chains
                .shorten_chains(bucket.name.as_str(), maybe_promised.map(Into::into).collect())
                .await?;
            let mut names = Vec::new();
            for (object, _) in &objects {
                erased += Erased { files: u64::from(!object.delete_marker), bytes: object.size };
                // These go last, because they tell the logs of a folder apart.
                let list = if object.key.ends_with(FIRST_COMMIT) {
                    &mut first_commits
                } else {
                    &mut names
                };
                list.push(RetainedName::from(object));
            }
            engine.release_retained(bucket, &names).await.map_err(unavailable)?;
        }
        engine.release_retained(bucket, &first_commits).await.map_err(unavailable)?;
        Ok(erased)
    }

    /// Returns the bytes that one share retains, or all shares. A file that several shares need counts for each of them.
    pub fn retained_bytes(
        &self,
        share: Option<Uuid>,
    ) -> BoxFuture<'_, Result<RetainedBytes, Error>> {
        Box::pin(async move {
            let view = self.versions.catalog().await?;
            let mut sum = RetainedBytes::default();
            let is_own = |id: &Uuid| {
                share.is_none()
                    || view.table_by_id(*id).ok().flatten().map(|found| found.share) == share
            };
            for (name, tables) in &self.locations.current(&view)?.buckets {
                if tables.values().flatten().any(is_own)
                    && let Some(bucket) = self.existing_bucket(name).await?
                {
                    let mut survey = Survey::new(
                        &self.engine,
                        &self.promised,
                        &bucket,
                        "",
                        Keep::promised(&view),
                    )
                    .of_share(share);
                    while let Some(objects) = survey.next().await? {
                        for (object, need) in objects {
                            match need {
                                Need::Published => sum.published += object.size,
                                Need::Stream => sum.for_streams += object.size,
                                Need::None => {}
                            }
                        }
                    }
                }
            }
            Ok(sum)
        })
    }

    /// A commit order that separates the objects which a bucket has now from later ones; `None` if the bucket is gone.
    pub async fn order_to_pin(
        &self,
        view: &ControlView,
        bucket: &str,
    ) -> Result<Option<u64>, Error> {
        match view.bucket(bucket)? {
            Some(bucket) => Ok(Some(
                Box::pin(self.engine.aligned_order(&view.range_map(&bucket)?))
                    .await
                    .map_err(lakeport_sharing_files::unavailable)?,
            )),
            None => Ok(None),
        }
    }
}
