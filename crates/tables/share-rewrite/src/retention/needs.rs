//! The files that the promised versions of a shared table need.

use super::delta::during;
use super::locations::iceberg_sources;
use super::not_now;
use super::readers::granted_at;
use crate::rewriter::Rewriter;
use crate::table::delta_table_ref;
use async_trait::async_trait;
use futures::future::BoxFuture;
use lakeport_gateway::{Grant, RetainedFiles};
use lakeport_metadata::control::{ControlView, Promised, SharedTable, TableSource};
use lakeport_object::{ObjectInfo, ReadView};
use lakeport_table_read::low_level::NeededFiles;
use lakeport_table_read::{
    At, CatalogTable, Error, Head, IcebergFiles, IcebergState, LogLife, ObjectFacts,
    PublishedFiles, StoreError, TableRef,
};
use lakeport_types::TimestampMs;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long downloads take a file for promised without reading its table again.
const TRUSTED_FOR: Duration = Duration::from_secs(60);
/// Attempts to read a Delta folder that is rebuilt again and again.
const READS_MAX: usize = 3;
/// No object has this commit order.
const NO_OBJECT: u64 = u64::MAX;

/// Some promised versions. Equal parts need the same files.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Part {
    Delta {
        log: TableRef,
        life: LogLife,
        /// As for [`lakeport_table_read::TableReader::promised_files`].
        versions: (u64, Option<u64>),
        only_changes: bool,
        /// The identity of the last one's commit.
        commit: Option<u64>,
    },
    /// A whole Delta log, without its data files.
    Log(TableRef, LogLife),
    Iceberg(IcebergState),
}

pub(super) enum Needs {
    Delta(Option<NeededFiles>, LogLife),
    Log(TableRef, LogLife),
    Iceberg(IcebergFiles),
}

/// What tells a stored object from the others that its key has held.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) key: &'a str,
    pub(super) modified: TimestampMs,
    pub(super) removed: Option<TimestampMs>,
}

impl<'a> From<&'a ObjectInfo> for Stored<'a> {
    fn from(object: &'a ObjectInfo) -> Self {
        Self { key: &object.key, modified: object.modified, removed: object.removed }
    }
}

/// A recipient with a grant of this time may read the files that are retained for streams if they were deleted after the result.
pub(super) fn readable_since(view: &ControlView, granted: TimestampMs) -> TimestampMs {
    let oldest = view.clock().running_time().0.saturating_sub(view.history_window_ms());
    granted.max(TimestampMs(oldest))
}

impl Needs {
    pub(super) fn has_key(&self, bucket: &str, key: &str) -> bool {
        match self {
            Self::Delta(files, _) => {
                files.as_ref().is_some_and(|files| files.contains_in(bucket, key))
            }
            Self::Log(table, _) => {
                table.bucket == bucket && key.starts_with(&table.key("_delta_log/"))
            }
            Self::Iceberg(files) => files.contains(key),
        }
    }

    pub(super) fn has_object(&self, bucket: &str, object: Stored<'_>) -> bool {
        let life = match self {
            Self::Delta(_, life) | Self::Log(_, life) => *life,
            Self::Iceberg(_) => LogLife::default(),
        };
        // An object that was removed before it was written has met a clock that was set back.
        object.modified <= life.to
            && object.removed.is_none_or(|removed| removed > life.from || removed < object.modified)
            && self.has_key(bucket, object.key)
    }
}

fn iceberg_parts(
    view: &ControlView,
    table: &SharedTable,
    promised: &Promised,
) -> Result<Vec<Part>, Error> {
    let pinned = table.published.as_ref().map(Head::pinned).map(Arc::new);
    let mut parts = Vec::new();
    for source in iceberg_sources(table) {
        let found = CatalogTable::find_published(view, &source)?;
        if let Some(found) = found.filter(|found| !found.is_dropped() || table.is_held_back()) {
            parts.push(Part::Iceberg(
                found.with_head(pinned.as_ref()).with_promised(promised).promised_state()?,
            ));
        }
    }
    Ok(parts)
}

impl Rewriter {
    async fn delta_part(
        &self,
        log: TableRef,
        life: LogLife,
        first: u64,
        last: Option<u64>,
        only_changes: bool,
    ) -> Result<Part, Error> {
        let commit = self.reader.find_commit(&log, last.unwrap_or(first)).await?;
        Ok(Part::Delta {
            log,
            life,
            versions: (first, last),
            only_changes,
            commit: commit.map(|commit| commit.identity),
        })
    }

    async fn delta_parts(
        &self,
        live: &TableRef,
        head: Option<&Head>,
        promised: &Promised,
    ) -> Result<Vec<Part>, Error> {
        let logs = self.logs_of(live).await?;
        let mut parts = Vec::new();
        let served = head.map(|head| head.life).or(logs.first().copied()).unwrap_or_default();
        if let Some(head) = head {
            let others =
                promised.versions.iter().copied().filter(|version| *version != head.version);
            for version in others.chain([head.version]) {
                parts.push(
                    self.delta_part(head.locate(live.clone()), served, version, None, false)
                        .await?,
                );
            }
        }
        // A delay publishes every rebuild in its turn, and an owner only the last one.
        let is_kept = |life: &LogLife| match promised.from_time {
            Some(time) => life.to >= served.from || life.to.0.cast_signed() >= time,
            None => life.from == served.from || life.is_last(),
        };
        let mut has_earlier = false;
        for life in logs.into_iter().rev().filter(is_kept) {
            let log = during(live, life);
            let last = match self.reader.open(&log, At::Latest).await {
                Err(Error::NotATable { .. }) => continue,
                latest => latest?.version,
            };
            // Its first commit tells it from the earlier log, and readers expect no gap after that.
            if std::mem::replace(&mut has_earlier, true) {
                parts.push(Part::Log(live.clone(), life));
            }
            if let Some(first) = self.first_promised(&log, promised).await? {
                let first = if life.from > served.from { 0 } else { first.min(last) };
                for version in promised.snapshots.iter().flatten() {
                    parts.push(self.delta_part(log.clone(), life, *version, None, false).await?);
                }
                parts.push(
                    self.delta_part(log, life, first, Some(last), promised.snapshots.is_some())
                        .await?,
                );
            }
        }
        Ok(parts)
    }

    /// What some versions of a table need, including all commits that were acknowledged before `view`.
    pub(super) async fn needs(
        &self,
        view: &ControlView,
        table: &SharedTable,
        promised: &[Promised],
    ) -> Result<Vec<Arc<Needs>>, Error> {
        let TableSource::Delta { bucket, location } = &table.source else {
            return self.read_needs(view, table, promised).await;
        };
        // The view of the last log has no end. If the folder is rebuilt meanwhile, it shows the files of the new table.
        let live = delta_table_ref(bucket, location, &table.options);
        for _ in 0..READS_MAX {
            let last = self.reader.log_before(&live, None).await?;
            let needs = self.read_needs(view, table, promised).await;
            if self.reader.log_before(&live, None).await? == last {
                return needs;
            }
        }
        Err(Error::Busy)
    }

    fn read_needs<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
        promised: &'a [Promised],
    ) -> BoxFuture<'a, Result<Vec<Arc<Needs>>, Error>> {
        Box::pin(async move {
            let mut parts = Vec::new();
            for promised in promised.iter().filter(|promised| !promised.is_empty()) {
                parts.extend(match &table.source {
                    TableSource::Delta { bucket, location } => {
                        let live = delta_table_ref(bucket, location, &table.options);
                        let head = match self.delta_head(view, table).await {
                            Err(Error::NotATable { .. } | Error::NotPublished { .. }) => None,
                            head => head?,
                        };
                        self.delta_parts(&live, head.as_deref(), promised).await?
                    }
                    TableSource::Uniform(_) => iceberg_parts(view, table, promised)?,
                });
            }
            let mut all = Vec::new();
            for part in parts {
                let read = async {
                    Ok::<_, Error>(Arc::new(match part.clone() {
                        Part::Delta {
                            log, life, versions: (first, last), only_changes, ..
                        } => Needs::Delta(
                            self.reader.promised_files(&log, first, last, only_changes).await?,
                            life,
                        ),
                        Part::Log(table, life) => Needs::Log(table, life),
                        Part::Iceberg(state) => {
                            Needs::Iceberg(self.reader.promised_iceberg_files(state).await?)
                        }
                    }))
                };
                all.push(self.retention.parts.get_or_insert_async(&part, read).await?);
            }
            Ok(all)
        })
    }

    pub(super) async fn find_object(
        &self,
        view: ReadView,
        bucket: &str,
        key: &str,
    ) -> Result<Option<ObjectFacts>, Error> {
        match self.reader.table_store().for_files(view).head(bucket, key).await {
            Err(StoreError::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Whether a promised version of a table has the file at a bucket and key, and the store still has that.
    /// A file that only streams need must have been deleted within the history window, and after `granted`.
    pub(crate) async fn is_promised(
        &self,
        view: &ControlView,
        table: &SharedTable,
        bucket: &str,
        key: &str,
        granted: TimestampMs,
    ) -> Result<bool, Error> {
        if view.promised(table)?.is_empty()
            || self.find_object(ReadView::WITH_RETAINED, bucket, key).await?.is_none()
        {
            return Ok(false);
        }
        let has_key = |all: &[Arc<Needs>]| all.iter().any(|needs| needs.has_key(bucket, key));
        let for_streams = ReadView::WITH_RETAINED.without_removed_by(readable_since(view, granted));
        let is_recent = self.find_object(for_streams, bucket, key).await?.is_some();
        let recent = &self.retention.recent;
        let name = (table.id, table.data_revision(), is_recent);
        if recent.get(&name).is_some_and(|(at, all)| at.elapsed() < TRUSTED_FOR && has_key(&all)) {
            return Ok(true);
        }
        let mut promised = if is_recent { view.promised_to_streams(table)? } else { Vec::new() };
        promised.push(view.held(table, true));
        let all = self.needs(view, table, &promised).await?;
        recent.insert(name, (Instant::now(), all.clone()));
        Ok(has_key(&all))
    }

    /// Whether the object with this commit order and time may be another than the published one.
    async fn may_be_unpublished(
        &self,
        view: &ControlView,
        table: &SharedTable,
        bucket: &str,
        key: &str,
        order: u64,
        written: TimestampMs,
    ) -> Result<bool, Error> {
        if let Some(pin) = &table.published {
            let files = PublishedFiles::of_pin(table.source.bucket(), pin, LogLife::default());
            return Ok(files
                .order_in(bucket)
                .map_or(written > files.time.to, |bound| order > bound));
        }
        let Some(until) = super::published::delayed_until(view, table) else {
            return Ok(false);
        };
        let before =
            ReadView::UpTo { order: order.saturating_sub(1), removed_after: TimestampMs(0) };
        Ok(written > until
            || self
                .find_object(before, bucket, key)
                .await?
                .is_some_and(|found| found.identity < order))
    }
}

#[async_trait]
impl RetainedFiles for Rewriter {
    async fn promised_object(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        bucket: &str,
        key: &str,
        live: Option<(u64, TimestampMs)>,
    ) -> Result<Option<u64>, lakeport_object::Error> {
        if let Err(error) = self.note_download(view, table, grant, key).await {
            tracing::warn!(%error, "failed to record a stream of a shared table");
        }
        self.check_manifest(view, table, key).await?;
        let find = async {
            if let Some((order, written)) = live
                && !self.may_be_unpublished(view, table, bucket, key, order, written).await?
            {
                return Ok(None);
            }
            // The catalog writes metadata for recipients after the publication.
            let is_promised =
                self.is_promised(view, table, bucket, key, granted_at(view, grant)?).await?;
            if !is_promised
                && (live.is_none() || [".json", ".avro"].iter().any(|end| key.ends_with(end)))
            {
                return Ok(None);
            }
            let last = self.find_object(ReadView::WITH_RETAINED, bucket, key).await?;
            // Only a name that several files may have had is worth reading the log for.
            if let Some(last) = &last
                && self
                    .may_be_unpublished(view, table, bucket, key, last.identity, last.modified)
                    .await?
                && let Some(files) =
                    self.head(view, table).await?.and_then(|head| head.files.clone())
            {
                return match files.find(self.reader.table_store(), bucket, key).await {
                    // An erasure has replaced the published manifest by one without some bounds, which has its time.
                    Err(StoreError::NotFound { .. })
                        if key.rsplit('.').next() == Some("avro")
                            && last.modified <= files.time.to =>
                    {
                        Ok(None)
                    }
                    Err(StoreError::NotFound { .. }) => Ok(Some(NO_OBJECT)),
                    found => Ok(Some(found?.identity)),
                };
            }
            Ok::<_, Error>(last.map(|found| found.identity))
        };
        let found = find.await.map_err(not_now)?;
        if live.is_none()
            && found.is_none()
            && let Err(error) = self.note_missing_file(view, table, grant, bucket, key).await
        {
            tracing::warn!(%error, "failed to drop the unreadable snapshots of a shared table");
        }
        Ok(found)
    }
}
