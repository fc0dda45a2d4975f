//! The files that the promised versions of a shared table need.

use crate::delta_logs::during;
use crate::versions::Versions;
use futures::future::BoxFuture;
use lakeport_metadata::control::{ControlView, Promised, SharedTable, TableSource};
use lakeport_object::{ObjectInfo, ReadView};
use lakeport_sharing_files::SourceObject;
use lakeport_sharing_policy::delta_table_ref;
use lakeport_table_read::low_level::NeededFiles;
use lakeport_table_read::{
    At, Error, Head, IcebergFiles, IcebergState, LogLife, StoreError, TableReader, TableRef,
};
use lakeport_table_store::CatalogTable;
use lakeport_types::TimestampMs;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// Sets of files that a node remembers, with about ten bytes for each file.
const CACHED_TABLES: usize = 64;

/// How long downloads take a file for promised without reading its table again.
const TRUSTED_FOR: Duration = Duration::from_secs(60);

/// Attempts to read a Delta folder that is rebuilt again and again.
const READS_MAX: usize = 3;

/// Some promised versions. Equal parts need the same files.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Part {
    Delta {
        log: TableRef,
        life: LogLife,
        /// The first and last version, as for [`lakeport_table_read::TableReader::promised_files`].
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

/// The key and the times that tell a stored object from the others that its key has held.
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
    for source in table.iceberg_sources() {
        let found = CatalogTable::find_published(view, &source)?;
        if let Some(found) = found.filter(|found| !found.is_dropped() || table.is_held_back()) {
            parts.push(Part::Iceberg(
                found.with_head(pinned.as_ref()).with_promised(promised).promised_state()?,
            ));
        }
    }
    Ok(parts)
}

type Recent = (Instant, Vec<Arc<Needs>>);

/// Finds the files of promised versions, and remembers them.
pub struct PromisedFiles {
    reader: Arc<TableReader>,
    pub(super) versions: Arc<Versions>,
    parts: Cache<Part, Arc<Needs>>,
    /// Recent results, by shared table, the revision of what it shares, and whether they include what streams need.
    recent: Cache<(Uuid, u64, bool), Recent>,
}

impl PromisedFiles {
    pub fn new(versions: &Arc<Versions>) -> Self {
        Self {
            reader: Arc::clone(&versions.reader),
            versions: Arc::clone(versions),
            parts: Cache::new(CACHED_TABLES),
            recent: Cache::new(CACHED_TABLES),
        }
    }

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
        let logs = self.versions.logs.logs_of(live).await?;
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
            if let Some(first) = self.versions.logs.first_promised(&log, promised).await? {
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

    /// Returns the files that some versions of a table need, including all commits that were acknowledged before `view`.
    pub(super) async fn needs(
        &self,
        view: &ControlView,
        table: &SharedTable,
        promised: &[Promised],
    ) -> Result<Vec<Arc<Needs>>, Error> {
        let TableSource::Delta { bucket, location, .. } = &table.source else {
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
                    TableSource::Delta { bucket, location, .. } => {
                        let live = delta_table_ref(bucket, location, &table.options);
                        let head = match self.versions.logs.delta_head(view, table).await {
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
                all.push(self.parts.get_or_insert_async(&part, read).await?);
            }
            Ok(all)
        })
    }

    /// Whether a promised version of a table has the file at a bucket and key, and the store still has that.
    /// A file that only streams need must have been deleted within the history window, and after `granted`.
    pub async fn is_promised(
        &self,
        view: &ControlView,
        table: &SharedTable,
        bucket: &str,
        key: &str,
        granted: TimestampMs,
    ) -> Result<bool, Error> {
        if view.promised(table)?.is_empty()
            || self.versions.find_object(ReadView::WITH_RETAINED, bucket, key).await?.is_none()
        {
            return Ok(false);
        }
        let has_key = |all: &[Arc<Needs>]| all.iter().any(|needs| needs.has_key(bucket, key));
        let for_streams = ReadView::WITH_RETAINED.without_removed_by(readable_since(view, granted));
        let is_recent = self.versions.find_object(for_streams, bucket, key).await?.is_some();
        let recent = &self.recent;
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

    /// Whether the object that a copy was made of is still there, or is retained for one of these tables.
    pub async fn has_source(
        &self,
        object: &SourceObject,
        view: &ControlView,
        tables: &[SharedTable],
        granted: TimestampMs,
    ) -> Result<bool, Error> {
        if self.is_readable(object, ReadView::Live).await? {
            return Ok(true);
        }
        for table in tables {
            if self.is_promised(view, table, &object.bucket, &object.key, granted).await? {
                return self.is_readable(object, ReadView::CommitOrder(object.identity)).await;
            }
        }
        Ok(false)
    }

    /// Whether a view has the object. The key of an encrypted one must be usable too.
    async fn is_readable(&self, object: &SourceObject, view: ReadView) -> Result<bool, Error> {
        let store = self.reader.table_store().with_view(view);
        let bucket = &object.bucket;
        let key = &object.key;
        let facts = if object.is_encrypted {
            store.read(bucket, key, Some(0..1)).await.map(|read| read.0)
        } else {
            store.head(bucket, key).await
        };
        match facts {
            Ok(facts) => Ok(facts.identity == object.identity),
            Err(StoreError::NotFound { .. } | StoreError::Range { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
