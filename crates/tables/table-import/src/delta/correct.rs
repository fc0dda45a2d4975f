//! Corrects or removes a Delta table.

use super::super::batch::Sink;
use super::super::columns::{Column, find};
use super::super::correction::{ReadRows, StoredRows, batch_of, cannot_read, cannot_undo};
use super::super::prepare::Preparation;
use super::super::{ImportError, Outcome, aside, check_version};
use super::{Table, log, log_reader, table, unreadable, version_of};
use arrow::array::{ArrayRef, StringArray};
use arrow::compute::{CastOptions, cast_with_options};
use lakeport_env::Clock;
use lakeport_table_read::arrays::repeat;
use lakeport_table_read::low_level::{Cancel, FileShape};
use lakeport_table_read::{
    At, DELETE_KEYS_MAX, DeletionVector, Error, ListFrom, SourceEncryption, StoreError,
    TableMetadata, TableReader, TableRef, TableSnapshot, TableStore, VectorLocation, commit_path,
};
use lakeport_table_write::MaintenanceError;
use lakeport_table_write::low_level::FileReader;
use lakeport_table_write::low_level::is_preserved;
use lakeport_table_write::low_level::of_files;
use lakeport_table_write::low_level::{Change, CommitError, Committer, OldFile, Operation, owned};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest log entry that is undone. It is read into memory.
const ENTRY_BYTES_MAX: u64 = 512 << 20;
/// Objects that are listed and deleted at a time.
const LIST_PAGE: u32 = 1_000;

impl Table<'_> {
    /// Commits new descriptions. Rows that others commit meanwhile are no conflict.
    pub(super) async fn set_descriptions(
        &self,
        reader: &Arc<TableReader>,
        base: &TableSnapshot,
        mut preparation: Preparation,
    ) -> Outcome {
        table::check_protocol(base, is_preserved)
            .map_err(|why| ImportError::unsupported(self.name, &why))?;
        let mut metadata = base.metadata.clone();
        let new = &preparation.descriptions;
        let mut schema: Value = serde_json::from_str(&metadata.schema_string).unwrap_or_default();
        let old = metadata.description.as_deref();
        new.apply(&mut schema, old, "/metadata", "comment", &mut preparation.effects)?;
        if !new.columns.is_empty() {
            metadata.schema_string = schema.to_string();
        }
        if let Some(text) = &new.table {
            metadata.description = Some(text.clone()).filter(|text| !text.is_empty());
        }
        if !preparation.is_dry && !preparation.effects.changes.is_empty() {
            let operation = Operation::Correct {
                name: if new.columns.is_empty() { "SET TBLPROPERTIES" } else { "CHANGE COLUMN" },
                is_overwrite: false,
                metadata: Some(log::action(&metadata)),
            };
            let mut committer = Committer::new(&*self.store, &*self.clock, reader, base);
            committer.is_exclusive = preparation.is_exclusive();
            self.commit(committer, &operation, vec![Change::default()]).await?;
        }
        Ok(preparation.without_rows())
    }

    /// Prepares the return to the version before `base`. Returns the metadata of that, and for an
    /// append the changes that remove its files.
    pub(super) async fn plan_undo(
        &self,
        reader: &Arc<TableReader>,
        base: &TableSnapshot,
        preparation: &mut Preparation,
    ) -> Result<(TableMetadata, Vec<Change>), ImportError> {
        let version = base.version;
        let refused = |why: &str| cannot_undo(self.name, why);
        let gone = || refused("the log no longer has the version before it");
        let key = self.folder.key(&commit_path(version));
        let entry = match self.store.read_all(&self.folder.bucket, &key, ENTRY_BYTES_MAX).await {
            Err(StoreError::NotFound { .. }) => return Err(gone()),
            entry => entry?,
        };
        let lines = entry.split(|byte| *byte == b'\n');
        let mut actions = lines.filter_map(|line| serde_json::from_slice::<Value>(line).ok());
        let info = actions.next().unwrap_or_default()["commitInfo"].clone();
        let is_append = is_append(&info, version).map_err(|why| refused(&why))?;
        let before = match reader.open(self.folder, At::Version(version - 1)).await {
            Err(Error::CleanedUp { .. }) => return Err(gone()),
            before => before.map_err(unreadable)?,
        };
        let mut changes = Vec::new();
        let mut n_rows = 0;
        for add in actions.filter(|_| is_append).filter_map(|action| action.get("add").cloned()) {
            let (change, n) = removal(&add).ok_or_else(|| refused("its log entry is invalid"))?;
            changes.push(change);
            n_rows += n;
        }
        let target = self.target(&before)?;
        let effects = &mut preparation.effects;
        let time = info["timestamp"].as_i64();
        effects.undo(&format!("Version {version}"), time, is_append.then_some(n_rows));
        effects.compare(&self.target(base)?.columns, &target.columns);
        if !is_append {
            let columns = target.columns.clone();
            let read = self.rows_of(reader, &before, columns.clone());
            preparation.stored = Some(StoredRows { columns, read });
        }
        preparation.table = Some(target);
        Ok((before.metadata.clone(), changes))
    }

    /// Reads the rows of a version, with its partition values as columns.
    pub(super) fn rows_of(
        &self,
        reader: &Arc<TableReader>,
        snapshot: &Arc<TableSnapshot>,
        columns: Vec<Column>,
    ) -> ReadRows {
        let store = Arc::clone(&self.store);
        let reader = Arc::clone(reader);
        let snapshot = Arc::clone(snapshot);
        Box::new(move |sink: Sink<'_>| {
            let handle = reader.runtime();
            let table = &snapshot.table;
            let files = reader.files_in(table.clone());
            let files = FileReader(&files);
            let shape = FileShape::of(&snapshot).map_err(unreadable)?;
            let mut all = Vec::new();
            let mut source = SourceEncryption::default();
            let listed = snapshot.scan_files(&Cancel::default(), |batch| {
                for row in batch.rows() {
                    all.push((
                        OldFile::of(&row),
                        row.partition_values().map(|(name, value)| owned(name, value)).collect(),
                    ));
                }
                let what = "it has too many files for one overwrite; compact it first".to_owned();
                (all.len() <= lakeport_table_write::OVERWRITE_FILES_MAX)
                    .then_some(())
                    .ok_or(Error::Unsupported { what })
            });
            listed.map_err(unreadable)?;
            all.sort_by_key(|(file, _)| file.modified_ms);
            for (file, partition) in all {
                let constants = constants(partition, &columns)?;
                let mut taken = Ok(());
                let read = files.read_rows(&file, &shape, &mut |rows| {
                    let mut batch = batch_of(rows);
                    for (name, value) in &constants {
                        let values = repeat(value, batch.n_rows).map_err(|e| e.to_string())?;
                        batch.columns.push((name.clone(), values));
                    }
                    taken = sink(batch);
                    taken.as_ref().map_err(ToString::to_string).copied()
                });
                taken?;
                read.map_err(|error| match error {
                    MaintenanceError::Table(Error::Store(error)) => error.into(),
                    other => cannot_read(other),
                })?;
                source
                    .merge(handle.block_on(of_files(&*store, table, &[file])).map_err(unreadable)?);
            }
            Ok(source)
        })
    }
}

/// Whether a commit appended rows or replaced them. The error says why it is not an import to undo.
fn is_append(info: &Value, version: u64) -> Result<bool, String> {
    let is_own = info["engineInfo"].as_str().is_some_and(|name| name.starts_with("Lakeport/"));
    let what = match (info["operation"].as_str(), info["operationParameters"]["mode"].as_str()) {
        _ if version == 0 => "created the table",
        _ if !is_own => "was committed by another writer",
        (Some("RESTORE"), _) => "has already undone an import",
        (_, Some(mode @ ("Append" | "Overwrite"))) => return Ok(mode == "Append"),
        (Some("OPTIMIZE"), _) => "is a compaction",
        (Some("PREPARE DROP"), _) => "was left by a removal that failed",
        _ => "changed a description",
    };
    Err(format!("its latest version, {version}, {what}"))
}

/// The change that takes back an `add` action, and its rows.
fn removal(add: &Value) -> Option<(Change, u64)> {
    let path = add["path"].as_str()?.to_owned();
    let size = add["size"].as_u64()?;
    let stats: Value = serde_json::from_str(add["stats"].as_str()?).ok()?;
    let change = Change {
        partition: serde_json::from_value(add["partitionValues"].clone()).ok()?,
        removed: vec![OldFile::plain(path, size)],
        added: Vec::new(),
    };
    Some((change, stats["numRecords"].as_u64()?))
}

/// Partition values as arrays of one row. The protocol reads an empty one as null.
fn constants(
    partition: BTreeMap<String, Option<String>>,
    columns: &[Column],
) -> Result<Vec<(String, ArrayRef)>, ImportError> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let typed = partition.into_iter().filter_map(|(name, value)| {
        let column = find(columns, &name)?;
        let text = StringArray::from(vec![value.filter(|text| !text.is_empty())]);
        let value = cast_with_options(&text, &column.kind.data_type(), &strict);
        Some(value.map(|value| (column.name.clone(), value)).map_err(cannot_read))
    });
    typed.collect()
}

/// A Delta table that is about to be deleted.
pub struct DeltaRemoval {
    store: Arc<dyn TableStore>,
    reader: Arc<TableReader>,
    snapshot: Arc<TableSnapshot>,
}

impl DeltaRemoval {
    /// Opens the table. With `if_version`, it also keeps other writers from committing after that version.
    pub async fn prepare(
        name: &str,
        table: &TableRef,
        store: Arc<dyn TableStore>,
        clock: &dyn Clock,
        if_version: Option<&str>,
    ) -> Result<Self, ImportError> {
        let reader = log_reader(Arc::clone(&store));
        let reader = reader.map_err(|error| ImportError::local("starting threads", error))?;
        let snapshot = reader.open(table, At::Latest).await.map_err(unreadable)?;
        check_version(name, if_version, &version_of(&snapshot))?;
        if if_version.is_some() && table::check_protocol(&snapshot, is_preserved).is_ok() {
            // Taking the next version makes the check atomic, and its metadata action fails the transactions that are running.
            let metadata = Some(log::action(&snapshot.metadata));
            let operation =
                Operation::Correct { name: "PREPARE DROP", is_overwrite: false, metadata };
            let mut committer = Committer::new(&*store, clock, &reader, &snapshot);
            committer.is_exclusive = true;
            match Box::pin(committer.commit(&operation, vec![Change::default()])).await {
                Err(CommitError::Conflict(_)) => {
                    return Err(ImportError::Stale { table: name.to_owned() });
                }
                // A table must stay removable from a bucket that takes no writes.
                Err(
                    CommitError::Table(_)
                    | CommitError::Unsupported(_)
                    | CommitError::Unknown { .. },
                ) => {
                    let latest = reader.open(table, At::Latest).await.map_err(unreadable)?;
                    check_version(name, if_version, &version_of(&latest))?;
                }
                Ok(_) => {}
            }
        }
        Ok(Self { store, reader, snapshot })
    }

    pub fn snapshot(&self) -> &TableSnapshot {
        &self.snapshot
    }

    /// Whether an earlier removal has begun, which deletes the first live file first.
    pub async fn is_resumed(&self) -> Result<bool, ImportError> {
        let snapshot = Arc::clone(&self.snapshot);
        let first = aside(move || {
            let mut first = None;
            let scanned = snapshot.scan_files(&Cancel::default(), |batch| {
                first = batch.rows().find_map(|row| snapshot.table.resolve(row.path()).ok());
                if first.is_some() { Err(Error::Cancelled) } else { Ok(()) }
            });
            if first.is_some() { Ok(first) } else { scanned.map(|()| None).map_err(unreadable) }
        });
        let Some(key) = first.await? else {
            return Ok(false);
        };
        let found = self.store.head(&self.snapshot.table.bucket, &key).await;
        Ok(matches!(found, Err(StoreError::NotFound { .. })))
    }

    /// Deletes the files in the table's folder that its log names, the catalog's Iceberg metadata of it, its change data, and
    /// last its log, so that a run that was refused can be repeated. Returns whether other objects remain there.
    pub async fn delete(self) -> Result<bool, ImportError> {
        let Self { store, reader, snapshot } = self;
        let table = &snapshot.table.clone();
        let files = Arc::clone(&store);
        aside(move || delete_files(&*files, &reader, &snapshot).map_err(unreadable)).await?;
        let list = async |folder: &str| {
            let bucket = &table.bucket;
            let prefix = &table.key(folder);
            let from = ListFrom { bucket, prefix, is_recursive: true, after: "", max: LIST_PAGE };
            let page = store.list(&from).await?;
            Ok::<Vec<String>, StoreError>(
                page.objects.into_iter().map(|object| object.key).collect(),
            )
        };
        let records = [".lakeport-catalog/", ".lakeport-maintenance.json"];
        for prefix in records.into_iter().chain(["_change_data/", "_delta_log/"]) {
            let mut keys = list(prefix).await?;
            while !keys.is_empty() {
                store.delete_all(&table.bucket, &keys).await?;
                keys = list(prefix).await?;
            }
        }
        Ok(!list("").await?.is_empty())
    }
}

/// Live files go first: if delete protection refuses them, the table keeps its history too.
fn delete_files(
    store: &dyn TableStore,
    reader: &TableReader,
    snapshot: &TableSnapshot,
) -> Result<(), Error> {
    let table = &snapshot.table;
    let mut keys = Vec::new();
    let delete = |keys: &mut Vec<String>| {
        for keys in std::mem::take(keys).chunks(DELETE_KEYS_MAX) {
            reader.runtime().block_on(store.delete_all(&table.bucket, keys))?;
        }
        Ok::<(), Error>(())
    };
    // What a shallow clone names outside its folder belongs to another table.
    let add = |keys: &mut Vec<String>, path: &str, vector: Option<DeletionVector<'_>>| {
        keys.extend(table.resolve(path).ok());
        if let Some(Ok(VectorLocation::Object(key))) = vector.map(|v| table.resolve_vector(&v)) {
            keys.push(key);
        }
        if keys.len() < DELETE_KEYS_MAX { Ok(()) } else { delete(keys) }
    };
    snapshot.scan_files(&Cancel::default(), |batch| {
        batch.rows().try_for_each(|row| add(&mut keys, row.path(), row.deletion_vector()))
    })?;
    delete(&mut keys)?;
    snapshot.log()?.scan_removed(|file| add(&mut keys, file.path, file.vector))?;
    delete(&mut keys)
}
