//! Restores dropped tables from this store's recovery window, as of the moment before their drop.
//!
//! An undrop is a restore that replaces nothing, and that the node which takes the request runs. It has no record: whoever
//! repeats it skips what is there. An undrop period keeps a table's files for longer than the window is complete, so each
//! file that the table needs is checked instead of the window's times.

use super::source::time;
use super::store::Store;
use super::{Area, Place, Run, of_engine, retrying, tables};
use crate::error::{Error, Result};
use crate::node::{Replication, run_all};
use async_trait::async_trait;
use futures::FutureExt;
use lakeport_admin_api as api;
use lakeport_object::{DeltaDrop, Error as EngineError, ReadView};
use lakeport_table_write::restore::{BeforeDrop, NotRestored, Windows};
use lakeport_types::{HasClass, TimestampMs};
use parking_lot::Mutex;
use std::sync::Arc;

/// Lookups that share their round trips.
const FILES_AT_ONCE: usize = 16;
/// How far the clock that dates a drop may be from those that date the table's files.
const SKEW_MS: u64 = 60_000;

impl From<Error> for NotRestored {
    fn from(error: Error) -> Self {
        Self { class: error.class(), message: error.to_string() }
    }
}

impl Replication {
    async fn undrop_run(
        self: &Arc<Self>,
        spec: api::RestoreSpec,
        at_ms: u64,
        owner: &str,
    ) -> Result<Run> {
        if self.view().await?.is_read_only() {
            let remedy = "undrop the table on the primary";
            return Err(Error::conflict("this store is read-only", remedy));
        }
        let node = Arc::clone(self);
        Ok(Run {
            node: Arc::clone(self),
            source: Box::new(Store { node, standby: None, current_ms: 0, checks_window: false }),
            spec,
            at_ms,
            owner: owner.to_owned(),
            started_ms: self.now_ms(),
            id: "undrop".to_owned(),
            undrop: Some(Mutex::default()),
            warehouse: tokio::sync::OnceCell::new(),
        })
    }

    /// Brings a dropped Delta table back, and returns what its owner should know. It goes on without the caller.
    pub async fn undrop_delta(
        self: &Arc<Self>,
        bucket: &str,
        dropped: &DeltaDrop,
        owner: &str,
    ) -> Result<Vec<String>> {
        let spec = api::RestoreSpec {
            path: bucket.to_owned(),
            table: Some(dropped.folder.clone()),
            ..api::RestoreSpec::default()
        };
        let run = self.undrop_run(spec, dropped.at.0, owner).await?;
        let dropped = dropped.clone();
        let work = async move { run.undrop_delta(&dropped).await };
        tokio::spawn(work.boxed()).await.map_err(Error::failed)?
    }
}

impl Run {
    async fn undrop_delta(&self, dropped: &DeltaDrop) -> Result<Vec<String>> {
        let (from, to) = retrying(|| self.places().boxed()).await?;
        let area = retrying(|| self.open(from.clone(), to.clone()).boxed()).await?;
        tables::check_vacant(self, &area).await?;
        let roots = self.copy_all(&area).await?;
        Box::pin(tables::finish(self, &area, roots)).await?;
        self.check_failures().map_err(|error| {
            let remedy = format!(
                "`lakeport admin restore run ALIAS/{} --table '{}' --at {}` does the same with more options",
                from.bucket,
                dropped.folder,
                time(self.at_ms)
            );
            Error { remedy, ..error }
        })?;
        if let Some(bucket) = &area.target {
            self.node.deps.engine.end_delta_drop(bucket, dropped).await.map_err(of_engine)?;
        }
        Ok(self.undrop.iter().flat_map(|report| report.lock().notes.clone()).collect())
    }

    /// Fails with the first failure of an undrop, which is usually the cause of the others.
    fn check_failures(&self) -> Result<()> {
        match self.undrop.as_ref().and_then(|report| report.lock().failures.first().cloned()) {
            Some(first) => {
                Err(Error::conflict(format!("can't restore {}: {}", first.name, first.error), ""))
            }
            None => Ok(()),
        }
    }
}

#[async_trait]
impl Windows for Replication {
    async fn before_drop(
        self: Arc<Self>,
        warehouse: &str,
        dropped_ms: u64,
        owner: &str,
    ) -> Result<Box<dyn BeforeDrop>, NotRestored> {
        // The table returns in its last state, so no share gets rows that its owner had deleted.
        let spec = api::RestoreSpec { widen_shares: true, ..api::RestoreSpec::default() };
        let run = self.undrop_run(spec, dropped_ms, owner).await?;
        let whole = || Place { bucket: warehouse.to_owned(), prefix: String::new() };
        let area = retrying(|| run.open(whole(), whole()).boxed()).await?;
        Ok(Box::new(Warehouse { run, area }))
    }
}

struct Warehouse {
    run: Run,
    /// The whole bucket.
    area: Area,
}

impl Warehouse {
    /// Returns whether the store now has the file as it was before the drop.
    async fn restore_file(&self, key: &str) -> Result<bool> {
        let Self { run, area } = self;
        let past = run.source.get(&area.source, run.at_ms, key).await?;
        let bucket = run.node.past_handle(&area.source, ReadView::Live).await?;
        match run.node.deps.engine.recovery_record(&bucket, key).await {
            Ok(live) => {
                let past = past.and_then(|item| item.object);
                return Ok(past.is_none_or(|past| past.etag == live.etag));
            }
            Err(EngineError::NoSuchKey { .. }) => {}
            Err(error) => return Err(of_engine(error)),
        }
        let item = match past {
            Some(item) => item,
            // By the bucket's clock it was written after the drop, or deleted before.
            None => {
                let removed_after = TimestampMs(run.at_ms.saturating_sub(SKEW_MS));
                let newest = bucket.with_view(ReadView::Newest { removed_after });
                run.node.past_item(&newest, &area.source, key.to_owned(), false).await?
            }
        };
        Ok(item.object.is_some() && run.copy(area, item).await)
    }
}

#[async_trait]
impl BeforeDrop for Warehouse {
    async fn restore_folder(&self, prefix: &str) -> Result<(), NotRestored> {
        let run = &self.run;
        let place = || Place { bucket: self.area.from.bucket.clone(), prefix: prefix.to_owned() };
        let area = retrying(|| run.open(place(), place()).boxed()).await?;
        run.copy_all(&area).await?;
        Ok(run.check_failures()?)
    }

    async fn restore_files(&self, mut keys: Vec<String>) -> Result<Vec<String>, NotRestored> {
        // Deletion vectors share files.
        keys.sort();
        keys.dedup();
        let mut work = Vec::new();
        for key in keys {
            let restore = async move {
                let is_there = retrying(|| self.restore_file(&key).boxed()).await?;
                Ok((!is_there).then_some(key))
            };
            work.push(restore.boxed());
        }
        let lost = run_all(FILES_AT_ONCE, work).await?;
        self.run.check_failures()?;
        Ok(lost.into_iter().flatten().collect())
    }

    async fn restore_namespace(&self, levels: &[String]) -> Result<(), NotRestored> {
        Ok(tables::restore_namespace(&self.run, &self.area, levels).await?)
    }
}
