//! Finds the files that a Delta table's log added while its schema had a column that it no longer has.

use super::columns::CurrentColumns;
use super::{PathSet, Suspects, path_hash};
use crate::delta_schema::{Field, Kind};
use crate::error::Error;
use crate::iceberg::{Digest, digest};
use crate::index::{self, ByMemory};
use crate::kernel::{Cancel, FileAction, FileBatch, read_commit_files};
use crate::limits::SNAPSHOT_DEADLINE;
use crate::reader::{At, TableReader};
use crate::schema::ColumnMapping;
use crate::snapshot::{TableMetadata, TableSnapshot};
use crate::store::{ReadOnlyStore, StoreError};
use crate::table_ref::TableRef;
use futures::{StreamExt, stream};
use memchr::memmem;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Commits that are searched for schemas at once. Earlier ones count as cleaned up.
const COMMITS_MAX: u64 = 10_000;
const CONCURRENT_READS: usize = 16;
/// Bytes of the schemas that are kept of one log. Earlier ones count as unknown.
const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// Bytes of one line of a commit.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Paths of one table that are kept, at up to 18 bytes each. With more, every file is in doubt.
const PATHS_MAX: usize = 2_000_000;
/// Entries that the caches' tables are sized for, and the bytes of each cache.
const CACHED_LOGS: usize = 1_024;
const CACHE_BYTES: u64 = 48 << 20;
/// Columns that writers collect statistics of, unless the table says otherwise.
const INDEXED_COLUMNS: usize = 32;

/// The metadata actions of consecutive commits.
#[derive(Clone)]
struct Schemas {
    /// The commits that were searched.
    versions: RangeInclusive<u64>,
    /// Of the last commit's object. Another one means that the log was written again.
    identity: u64,
    actions: BTreeMap<u64, Arc<TableMetadata>>,
    /// Whether an earlier action was left out.
    is_cut: bool,
}

/// What was read of logs.
pub(crate) struct LogCaches {
    schemas: Cache<Digest, Arc<Schemas>, ByMemory>,
    paths: Cache<Digest, Arc<PathSet>, ByMemory>,
}

impl LogCaches {
    pub(crate) fn new() -> Self {
        Self {
            schemas: index::cache(CACHED_LOGS, CACHE_BYTES),
            paths: index::cache(CACHED_LOGS, CACHE_BYTES),
        }
    }
}

impl Weighter<Digest, Arc<Schemas>> for ByMemory {
    fn weight(&self, _: &Digest, schemas: &Arc<Schemas>) -> u64 {
        256 + schemas.bytes() as u64
    }
}

impl Weighter<Digest, Arc<PathSet>> for ByMemory {
    fn weight(&self, _: &Digest, paths: &Arc<PathSet>) -> u64 {
        256 + 9 * paths.capacity() as u64
    }
}

impl Schemas {
    fn bytes(&self) -> usize {
        self.actions.values().map(|action| 256 + action.schema_string.len()).sum()
    }
}

#[derive(Deserialize)]
struct Line {
    #[serde(rename = "metaData")]
    metadata: Option<Action>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Action {
    schema_string: Option<String>,
    configuration: Option<BTreeMap<String, Option<String>>>,
}

/// The metadata action in some whole lines of a commit, with only its schema and properties.
fn action_in(lines: &[u8]) -> Option<TableMetadata> {
    let action = memmem::find_iter(lines, b"\"metaData\"").find_map(|at| {
        let start = memchr::memrchr(b'\n', &lines[..at]).map_or(0, |end| end + 1);
        let mut values = serde_json::Deserializer::from_slice(&lines[start..]).into_iter::<Line>();
        values.next()?.ok()?.metadata
    })?;
    let properties = action.configuration.into_iter().flatten();
    Some(TableMetadata {
        schema_string: action.schema_string?,
        configuration: properties.filter_map(|(name, value)| Some((name, value?))).collect(),
        ..TableMetadata::default()
    })
}

fn commit_key(table: &TableRef, version: u64) -> String {
    table.key(&crate::commit_path(version))
}

/// A commit that was searched.
struct Searched {
    version: u64,
    identity: u64,
    action: Option<TableMetadata>,
}

/// Searches the bytes of a commit, which is many times faster than parsing its lines. `None` if it is gone.
async fn search(
    store: &ReadOnlyStore,
    table: &TableRef,
    version: u64,
) -> Result<Option<Searched>, Error> {
    let key = commit_key(table, version);
    let (facts, _, mut body) = match store.read(&table.bucket, &key, None).await {
        Err(StoreError::NotFound { .. }) => return Ok(None),
        read => read?,
    };
    let mut action = None;
    let mut unfinished = Vec::new();
    while action.is_none()
        && let Some(piece) = body.next().await.transpose()?
    {
        let ends = memchr::memchr(b'\n', &piece).zip(memchr::memrchr(b'\n', &piece));
        let mut rest = &piece[..];
        if let Some((first, last)) = ends {
            unfinished.extend_from_slice(&piece[..first]);
            action = action_in(&unfinished).or_else(|| action_in(&piece[first..last]));
            unfinished.clear();
            rest = &piece[last..];
        }
        unfinished.extend_from_slice(rest);
        if unfinished.len() > LINE_BYTES_MAX {
            return Err(Error::InvalidLog {
                what: format!("version {version} has too long a line"),
            });
        }
    }
    let action = action.or_else(|| action_in(&unfinished));
    Ok(Some(Searched { version, identity: facts.identity, action }))
}

/// Whether a table has assigned a column id that none of its columns has.
fn has_unused_id(metadata: &TableMetadata, columns: &CurrentColumns) -> bool {
    fn n_ids(field: &Field) -> usize {
        let nested = field.metadata.get("delta.columnMapping.nested.ids");
        let nested = nested.and_then(|ids| ids.as_object()).map_or(0, serde_json::Map::len);
        let inner = if matches!(field.kind, Kind::Variant(_)) { &[] } else { field.children() };
        usize::from(field.mapping_id().is_some()) + nested + inner.iter().map(n_ids).sum::<usize>()
    }
    n_assigned(metadata) > Some(columns.fields.iter().map(n_ids).sum())
}

fn n_assigned(metadata: &TableMetadata) -> Option<usize> {
    let last = metadata.property("delta.columnMapping.maxColumnId");
    last.filter(|_| ColumnMapping::of(metadata) != ColumnMapping::None)?.parse().ok()
}

/// The suspects of a table whose retained commits drop no column, and whose earlier ones are unknown.
fn before_the_log(metadata: &TableMetadata, columns: &CurrentColumns) -> Suspects {
    let n_indexed = metadata.property("delta.dataSkippingNumIndexedCols");
    if has_unused_id(metadata, columns) {
        Suspects::All
    } else if n_assigned(metadata).is_some() {
        Suspects::None
    } else if metadata.property("delta.dataSkippingStatsColumns").is_some() {
        Suspects::All
    } else {
        // The value -1 means all columns.
        let n_indexed = n_indexed.map_or(INDEXED_COLUMNS, |n| n.parse().unwrap_or(usize::MAX));
        Suspects::WithPartialStats { n_indexed }
    }
}

impl TableReader {
    /// The files of a Delta snapshot that may have other columns than `columns`, whatever their statistics name.
    pub(super) async fn suspects_in_log(
        &self,
        snapshot: &TableSnapshot,
        columns: &CurrentColumns,
    ) -> Result<Suspects, Error> {
        let table = &snapshot.table;
        let schemas = self.schemas_of(snapshot).await?;
        let Some(schemas) = schemas.filter(|all| *all.versions.start() <= snapshot.version) else {
            return Ok(before_the_log(&snapshot.metadata, columns));
        };
        let actions: Vec<_> = schemas.actions.range(..=snapshot.version).collect();
        // An earlier schema may be one that the kernel never had to accept.
        let is_included = |earlier: &TableMetadata| {
            CurrentColumns::of_delta(earlier).is_ok_and(|earlier| columns.includes(&earlier))
        };
        let mut versions = Vec::new();
        for (at, (version, metadata)) in actions.iter().enumerate() {
            if !is_included(metadata) {
                let next = actions.get(at + 1).map_or(snapshot.version, |(next, _)| **next);
                versions.extend(**version..next);
            } else if has_unused_id(metadata, &CurrentColumns::of_delta(metadata)?) {
                // A clone adds the files of its source, with the columns that were dropped there.
                versions.push(**version);
            }
        }
        if schemas.is_cut {
            return Ok(Suspects::All);
        }
        if *schemas.versions.start() > 0 {
            let mut drops_none = versions.is_empty();
            if let Some((version, _)) = actions.first().filter(|_| drops_none) {
                drops_none = match self.open(table, At::Version(**version - 1)).await {
                    Ok(before) => is_included(&before.metadata),
                    Err(Error::CleanedUp { .. } | Error::InvalidLog { .. }) => false,
                    Err(error) => return Err(error),
                };
            }
            let earlier = before_the_log(&snapshot.metadata, columns);
            return Ok(if drops_none { earlier } else { Suspects::All });
        }
        if versions.is_empty() {
            return Ok(Suspects::None);
        }
        let paths = self.paths_added_by(snapshot, versions).await?;
        Ok(paths.map_or(Suspects::All, Suspects::Paths))
    }

    /// The metadata actions up to a snapshot, or beyond it. `None` if its own commit is gone.
    async fn schemas_of(&self, snapshot: &TableSnapshot) -> Result<Option<Arc<Schemas>>, Error> {
        let table = &snapshot.table;
        let store = self.store.with_view(table.log_view);
        let key = digest(&(table.for_log(), &snapshot.metadata.id, snapshot.log()?.overwrites()));
        let mut known = self.logs.schemas.get(&key);
        if let Some(schemas) = &known {
            let last = commit_key(table, *schemas.versions.end());
            let found = store.head(&table.bucket, &last).await;
            known.take_if(|all| !found.is_ok_and(|facts| facts.identity == all.identity));
        }
        let next = known.as_ref().map_or(0, |schemas| schemas.versions.end() + 1);
        if next > snapshot.version {
            return Ok(known);
        }
        let wanted = next.max(snapshot.version.saturating_sub(COMMITS_MAX))..=snapshot.version;
        let commits = stream::iter(wanted.rev()).map(|version| search(&store, table, version));
        let mut commits = commits.buffered(CONCURRENT_READS);
        let mut found: Option<Schemas> = None;
        while let Some(commit) = commits.next().await.transpose()?.flatten() {
            let schemas = found.get_or_insert_with(|| Schemas {
                versions: commit.version..=commit.version,
                identity: commit.identity,
                actions: BTreeMap::new(),
                is_cut: false,
            });
            schemas.versions = commit.version..=snapshot.version;
            if let Some(action) = commit.action {
                schemas.actions.insert(commit.version, Arc::new(action));
                schemas.is_cut = schemas.bytes() > SCHEMA_BYTES_MAX;
            }
            if schemas.is_cut {
                break;
            }
        }
        let Some(mut schemas) = found else { return Ok(None) };
        if let Some(known) = known.filter(|_| *schemas.versions.start() == next) {
            schemas.versions = *known.versions.start()..=snapshot.version;
            schemas.actions.extend(known.actions.clone());
            schemas.is_cut |= known.is_cut || schemas.bytes() > SCHEMA_BYTES_MAX;
        }
        if schemas.is_cut {
            schemas.actions.clear();
        }
        let schemas = Arc::new(schemas);
        self.logs.schemas.insert(key, Arc::clone(&schemas));
        Ok(Some(schemas))
    }

    /// The paths that some commits added. `None` if they are too many, or a commit is gone.
    async fn paths_added_by(
        &self,
        snapshot: &TableSnapshot,
        versions: Vec<u64>,
    ) -> Result<Option<Arc<PathSet>>, Error> {
        let log = snapshot.log()?.clone();
        let table = snapshot.table.for_log();
        let key = digest(&(table, &snapshot.metadata.id, log.revision, &versions));
        let read = move |cancel: &Cancel| {
            let mut paths = PathSet::new();
            read_commit_files(&*log.engine, &versions, cancel, |_, lines| {
                if let Some(files) = FileBatch::all_of_action(lines, FileAction::Add)? {
                    paths.extend(files.rows().map(|row| path_hash(row.path())));
                }
                Ok(paths.len() <= PATHS_MAX)
            })?;
            Ok(Arc::new(paths))
        };
        let read = self.pool.run(SNAPSHOT_DEADLINE, read);
        match self.logs.paths.get_or_insert_async(&key, read).await {
            Ok(paths) => Ok(Some(paths).filter(|paths| paths.len() <= PATHS_MAX)),
            Err(Error::InvalidLog { .. } | Error::Store(StoreError::NotFound { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
