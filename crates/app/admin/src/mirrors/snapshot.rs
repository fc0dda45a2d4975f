//! The records of all mirrors at one moment, and the states that follow from them.

use super::records::{self, Keys, PREFIX, Run, Runs, Table, Tables};
use crate::error::AdminError;
use crate::json::print_time;
use lakeport_admin_api::{MirrorState, MirroredTable};
use lakeport_audit::ArchiveStore;
use lakeport_diagnostics::shell_word;
use lakeport_metadata::control::{ControlView, ReadError, TableLocations, TableSource};
use lakeport_object::Engine;
use lakeport_proto::control::{EntryKind, EntryRow};
use lakeport_types::{BucketName, TimestampMs};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use uuid::Uuid;

/// The folder of a table, by which its record is found. It stays the same when the table is renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) bucket: String,
    pub(crate) folder: String,
}

impl Place {
    /// Returns `None` for an Iceberg table that was dropped.
    pub(crate) fn of(view: &ControlView, source: &TableSource) -> Result<Option<Self>, ReadError> {
        Ok(match source {
            TableSource::Delta { bucket, location, .. } => {
                Some(Self { bucket: bucket.clone(), folder: location.clone() })
            }
            TableSource::Uniform(name) => view.shared_entry(name)?.map(|(warehouse, entry)| Self {
                bucket: warehouse.name,
                folder: TableLocations::of(&entry).current().to_owned(),
            }),
        })
    }

    /// `BUCKET/FOLDER`
    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.bucket, self.folder).trim_end_matches('/').to_owned()
    }

    /// The command that shows its mirror.
    pub(crate) fn command(&self) -> String {
        format!("lakeport table mirrors ALIAS/{}", shell_word(&self.path()))
    }

    /// The table of the catalog that has this location, with the name of its warehouse.
    pub(super) fn entry(
        &self,
        view: &ControlView,
        is_delta: bool,
    ) -> Result<Option<(String, EntryRow)>, ReadError> {
        if is_delta {
            let found = view.entry_behind(&TableSource::at(&self.bucket, &self.folder))?;
            return Ok(found.map(|(warehouse, entry)| (warehouse.name, entry)));
        }
        let Some(warehouse) = view.warehouse(&self.bucket)? else {
            return Ok(None);
        };
        let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
        let entry = view.entry_at(id, &format!("s3://{}", self.path()))?.filter(|entry| {
            entry.kind() == EntryKind::EntryTable
                && TableLocations::of(entry).current() == self.folder
        });
        Ok(entry.map(|entry| (warehouse.name, entry)))
    }
}

/// A decoded document.
pub(super) struct Cached<T> {
    /// The ETag that was listed before it was read, so the content is at least as new.
    etag: Option<String>,
    pub(super) content: Arc<T>,
}

impl<T: DeserializeOwned + Default + Send + Sync + 'static> Cached<T> {
    async fn read(
        store: &ArchiveStore,
        key: &str,
        etag: Option<String>,
        last: Option<&Self>,
    ) -> Result<Self, AdminError> {
        let content = match last.filter(|last| last.etag == etag) {
            Some(last) => Arc::clone(&last.content),
            None => Arc::new(Box::pin(records::read::<T>(store, key)).await?.content),
        };
        Ok(Self { etag, content })
    }
}

/// The records of one bucket.
pub(super) struct Bucket {
    pub(super) keys: Keys,
    pub(super) tables: Cached<Tables>,
    pub(super) runs: Cached<Runs>,
}

#[derive(Default)]
pub(crate) struct Snapshot {
    now_ms: u64,
    pub(super) buckets: BTreeMap<String, Bucket>,
    /// The keys of the documents that are about no current bucket.
    pub(super) orphans: Vec<String>,
}

/// A mirrored table in a snapshot.
#[derive(Clone, Copy)]
pub(crate) struct Mirrored<'a> {
    pub(super) bucket: &'a str,
    pub(super) folder: &'a str,
    pub(super) table: &'a Table,
    pub(super) run: &'a Run,
    now_ms: u64,
}

/// The keys of a bucket's documents, if the bucket exists. A standby has no mirrors, as nothing can be written to it.
pub(super) fn current_keys(view: &ControlView, bucket: &str) -> Result<Option<Keys>, ReadError> {
    let found = view.bucket(bucket)?.filter(|found| found.is_visible());
    let found = found.filter(|_| !view.is_read_only() && !BucketName::is_internal(bucket));
    Ok(found.map(|found| Keys::of(bucket, found.id)))
}

impl Snapshot {
    /// Lists the documents, and reads those that differ from the ones in `last`.
    pub(super) async fn read(
        engine: &Engine,
        view: &ControlView,
        last: &Self,
        now_ms: u64,
    ) -> Result<Self, AdminError> {
        let mut snapshot = Self { now_ms, ..Self::default() };
        if view.bucket(BucketName::AUDIT_ARCHIVE)?.is_none() {
            return Ok(snapshot);
        }
        let Some(store) = ArchiveStore::open(engine).await? else {
            return Ok(snapshot);
        };
        let etags = BTreeMap::from_iter(store.etags(PREFIX.to_owned()).await?);
        for key in etags.keys() {
            let name = Keys::bucket_of(key);
            let keys = current_keys(view, name)?;
            let Some(keys) = keys.filter(|keys| *key == keys.runs || *key == keys.tables) else {
                snapshot.orphans.push(key.clone());
                continue;
            };
            if snapshot.buckets.contains_key(name) {
                continue;
            }
            let last = last.buckets.get(name).filter(|last| last.keys == keys);
            let etag = etags.get(&keys.tables).cloned();
            let tables = Cached::read(&store, &keys.tables, etag, last.map(|last| &last.tables));
            let tables = tables.await?;
            // A process is written before its tables. So reading it after them finds the process of each table.
            let last = last.filter(|last| last.tables.etag == tables.etag);
            let etag = etags.get(&keys.runs).cloned();
            let runs = Cached::read(&store, &keys.runs, etag, last.map(|last| &last.runs)).await?;
            snapshot.buckets.insert(name.to_owned(), Bucket { keys, tables, runs });
        }
        Ok(snapshot)
    }

    /// All tables, by bucket and folder.
    pub(super) fn tables(&self) -> impl Iterator<Item = Mirrored<'_>> {
        self.buckets.iter().flat_map(move |(name, bucket)| {
            bucket.tables.content.iter().filter_map(move |(folder, table)| {
                let run = bucket.runs.content.get(&table.run)?;
                Some(Mirrored { bucket: name, folder, table, run, now_ms: self.now_ms })
            })
        })
    }

    pub(crate) fn at(&self, place: &Place) -> Option<Mirrored<'_>> {
        let (name, bucket) = self.buckets.get_key_value(&place.bucket)?;
        let (folder, table) = bucket.tables.content.get_key_value(&place.folder)?;
        let run = bucket.runs.content.get(&table.run)?;
        Some(Mirrored { bucket: name, folder, table, run, now_ms: self.now_ms })
    }

    /// The state of a shared table's mirror, if that needs an operator.
    pub(crate) fn fault_of(
        &self,
        view: &ControlView,
        source: &TableSource,
    ) -> Result<Option<MirrorState>, ReadError> {
        if self.buckets.is_empty() {
            return Ok(None);
        }
        let found = Place::of(view, source)?.and_then(|place| self.at(&place));
        Ok(found.map(Mirrored::state).filter(MirrorState::is_stale))
    }

    /// A hash of all that [`Self::fault_of`] depends on in the snapshot.
    pub(crate) fn faults_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for one in self.tables().filter(|one| one.state().is_stale()) {
            (one.bucket, one.folder, one.state().as_str()).hash(&mut hasher);
        }
        hasher.finish()
    }
}

impl Mirrored<'_> {
    pub(super) fn place(self) -> Place {
        Place { bucket: self.bucket.to_owned(), folder: self.folder.to_owned() }
    }

    pub(super) fn state(self) -> MirrorState {
        self.table.state(self.run, self.now_ms)
    }

    pub(super) fn lag_seconds(self) -> Option<u64> {
        self.table.lag_seconds(self.run, self.now_ms)
    }

    /// The table as the API shows it, without its name in the catalog.
    pub(crate) fn shown(self) -> MirroredTable {
        let Table { format, source, error, vacuumed_ms, .. } = self.table;
        MirroredTable {
            bucket: self.bucket.to_owned(),
            folder: self.folder.to_owned(),
            name: None,
            format: format.clone(),
            source: source.clone(),
            state: self.state(),
            lag_seconds: self.lag_seconds(),
            error: error.clone(),
            vacuum_age_seconds: vacuumed_ms.map(|at_ms| self.now_ms.saturating_sub(at_ms) / 1_000),
            host: self.run.host.clone(),
            reported_at: print_time(TimestampMs(self.run.reported_ms)),
        }
    }
}

/// Whether a folder is `outer` or lies below it. An empty one is the whole bucket.
pub(super) fn is_within(folder: &str, outer: &str) -> bool {
    let rest = folder.strip_prefix(outer);
    outer.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
