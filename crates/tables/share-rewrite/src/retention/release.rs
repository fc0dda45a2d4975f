//! Releases retained objects: when no promise covers them, and when their owner erases them.

use super::locations::{Locations, locations_of, table_by_id};
use super::needs::Needs;
use crate::cache::folder_of;
use crate::erasure::Erased;
use crate::rewriter::Rewriter;
use futures::future::BoxFuture;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{PROMISE_RENEWALS, SHARE_HISTORY, TableSource};
use lakeport_object::{BucketHandle, ObjectInfo, Retained, RetainedName};
use lakeport_table_read::{Error, StoreError};
use lakeport_types::BucketName;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest pause between two rounds.
const ROUND_EVERY: Duration = Duration::from_secs(2);
/// A round is followed by a pause this many times as long, so that large tables don't keep the leader busy.
const PAUSE_PER_ROUND: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// Promises also end without any change, so everything is checked at least this often.
const SWEEP_EVERY: Duration = Duration::from_mins(30);
/// Retained objects that are checked together. Each check reads all promised versions of a table that has had a commit since
/// the last one, which a streaming writer's table always has.
const CHECKED_AT_ONCE: usize = 50_000;
const FIRST_COMMIT: &str = "_delta_log/00000000000000000000.json";

#[derive(Default)]
struct Progress {
    /// When all buckets were checked, and the revision of what ends promises.
    swept: Option<(Instant, u64)>,
    forgot: Option<Instant>,
    /// What each bucket retained after its last check, and the revision of the promises then.
    kept: HashMap<String, (Retained, u64)>,
}

fn unavailable(error: impl std::fmt::Display) -> Error {
    StoreError::Unavailable { what: format!("the retained files: {error}") }.into()
}

impl Rewriter {
    /// Starts the job that releases retained objects and forgets old history, while `is_leader` holds.
    pub fn start_releasing(
        self: &Arc<Self>,
        jobs: &mut JobSet,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    ) {
        jobs.spawn(
            "share-retention",
            &(Arc::clone(self), is_leader),
            |(rewriter, is_leader), job| async move {
                job.allow_long_rounds();
                let (mut last, mut took) = (Progress::default(), Duration::ZERO);
                loop {
                    let pause = (took * PAUSE_PER_ROUND).clamp(ROUND_EVERY, PAUSE_MAX);
                    job.idle(job.pause(pause)).await;
                    let began = Instant::now();
                    job.round(rewriter.release_round(is_leader(), &mut last)).await;
                    took = began.elapsed();
                }
            },
        );
    }

    async fn release_round(&self, is_leader: bool, last: &mut Progress) -> Result<(), Failure> {
        if !is_leader {
            return Ok(());
        }
        let view = self.cache.gateway.metadata().control(Freshness::Confirmed).await?;
        let is_paused =
            view.is_read_only() || view.is_maintenance_suspended() || view.cluster_time().is_err();
        if is_paused || !view.has_level(SHARE_HISTORY)? {
            return Ok(());
        }
        let every =
            SWEEP_EVERY.min(Duration::from_millis(view.history_window_ms() / PROMISE_RENEWALS));
        let revision = view
            .sharing_revision()
            .max(view.settings_revision())
            .max(view.counters().last_drop_revision);
        let is_swept = last.swept.is_some_and(|(at, old)| old == revision && at.elapsed() < every);
        let buckets: Vec<String> = match is_swept {
            true => self.locations(&view)?.buckets.keys().cloned().collect(),
            false => {
                last.kept.clear();
                view.buckets("", None, usize::MAX)?.into_iter().map(|bucket| bucket.name).collect()
            }
        };
        let (promises, mut result) = (view.history_revision(), Ok(()));
        drop(view);
        for name in buckets {
            result = result.and(self.release_if_changed(name, promises, last).await);
        }
        result?;
        if !is_swept {
            last.swept = Some((Instant::now(), revision));
        }
        if last.forgot.is_none_or(|at| at.elapsed() >= every) {
            self.forget_history().await?;
            last.forgot = Some(Instant::now());
        }
        Ok(())
    }

    async fn existing_bucket(&self, name: &str) -> Result<Option<BucketHandle>, Error> {
        // Internal buckets have other names, and retain nothing.
        let Ok(name) = BucketName::new(name) else {
            return Ok(None);
        };
        match self.cache.engine.bucket(&name).await {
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
        let usage = self.cache.engine.retained_usage(&bucket).await.map_err(unavailable)?;
        let known = last.kept.remove(&name);
        if usage.objects > 0
            && (known == Some((usage, promises))
                || self.release(&bucket, "", None).await? == Erased::default())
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
        Box::pin(self.release(bucket, prefix, None))
    }

    /// Releases what is retained for the shares of a source table. Files that another table has promised too stay.
    pub(crate) async fn erase_retained(&self, source: &TableSource) -> Result<Erased, Error> {
        let (view, folder, mut found) = (self.catalog().await?, folder_of(source), Vec::new());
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
                let erased = self.release(&bucket, &prefix, Some(&folder)).await?;
                all = Erased { files: all.files + erased.files, bytes: all.bytes + erased.bytes };
            }
        }
        Ok(all)
    }

    /// `erasing` is the [`folder_of`] a table whose promises don't count.
    async fn release(
        &self,
        bucket: &BucketHandle,
        prefix: &str,
        erasing: Option<&str>,
    ) -> Result<Erased, Error> {
        let engine = &self.cache.engine;
        let (mut erased, mut after, mut first_commits) = (Erased::default(), None, Vec::new());
        let mut listed = Vec::new();
        loop {
            let page =
                engine.list_retained(bucket, prefix, after.as_ref()).await.map_err(unavailable)?;
            listed.extend(page.objects);
            after = page.next;
            if after.is_some() && listed.len() < CHECKED_AT_ONCE {
                continue;
            }
            let (mut names, objects) = (Vec::new(), std::mem::take(&mut listed));
            for object in self.unneeded(bucket.name.as_str(), objects, erasing).await? {
                erased.files += u64::from(!object.delete_marker);
                erased.bytes += object.size;
                // These go last, because they tell the logs of a folder apart.
                let list = if object.key.ends_with(FIRST_COMMIT) {
                    &mut first_commits
                } else {
                    &mut names
                };
                list.push(RetainedName::from(&object));
            }
            if after.is_none() {
                names.append(&mut first_commits);
            }
            if !names.is_empty() {
                engine.release_retained(bucket, &names).await.map_err(unavailable)?;
            }
            if after.is_none() {
                return Ok(erased);
            }
        }
    }

    /// Tables are read after the objects were listed, so every version that had one of them is known.
    async fn unneeded(
        &self,
        bucket: &str,
        objects: Vec<ObjectInfo>,
        erasing: Option<&str>,
    ) -> Result<Vec<ObjectInfo>, Error> {
        if objects.is_empty() {
            return Ok(objects);
        }
        let view = self.catalog().await?;
        let locations = Locations::read(&view)?;
        let mut by_table: HashMap<_, Vec<usize>> = HashMap::new();
        for (at, object) in objects.iter().enumerate() {
            for id in locations.around(bucket, &object.key) {
                by_table.entry(id).or_default().push(at);
            }
        }
        let mut is_needed = vec![false; objects.len()];
        for (id, inside) in by_table {
            let table = table_by_id(&view, id)?;
            let Some(table) = table.filter(|table| Some(&*folder_of(&table.source)) != erasing)
            else {
                continue;
            };
            let all = self.needs(&view, &table).await.inspect_err(|error| {
                tracing::warn!(%error, bucket, table = table.name, "a shared table can't be read, so all its deleted files stay retained");
            });
            for at in inside {
                let has_it = |needs: &Arc<Needs>| needs.has_object(bucket, &objects[at]);
                is_needed[at] |= all.as_ref().map_or(true, |all| all.iter().any(has_it));
            }
        }
        Ok(objects
            .into_iter()
            .zip(is_needed)
            .filter_map(|(object, is_needed)| (!is_needed).then_some(object))
            .collect())
    }
}
