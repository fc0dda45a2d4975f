//! The objects without which a version of a Delta table can't be read: its data files, their deletion vectors,
//! and the log from the last checkpoint on.

use super::columns::{DeletionVector, FileBatch, column, strings};
use super::commits::{file_column, part, read_commits, structure, text};
use super::error::explain;
use super::{Cancel, KernelSnapshot, load, scan_files};
use crate::error::Error;
use crate::file_stream::scan_all;
use crate::limits::{SNAPSHOT_DEADLINE, SURVEY_DEADLINE};
use crate::log_files::ListedCommit;
use crate::reader::{At, TableReader};
use crate::snapshot::Log;
use crate::table_ref::{TableRef, VectorLocation};
use crate::versions::CommitReader;
use arrow::array::{Array, AsArray, StructArray};
use delta_kernel::Engine;
use delta_kernel::engine::arrow_data::ArrowEngineData;
use delta_kernel::schema::{DataType, StructField};
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;
use std::sync::Arc;

const LOG: &str = "_delta_log/";
const SIDECARS: &str = "_sidecars/";
/// Digits of the version with which the name of a log file begins.
const VERSION_DIGITS: usize = 20;

/// What one version of a Delta table needs. It takes eight bytes for each file.
#[derive(Clone)]
pub struct NeededFiles {
    table: TableRef,
    /// The last one whose files it has.
    version: u64,
    head: Option<u64>,
    /// Whether it begins with a named version, so that later checkpoints may exist.
    is_of_named_version: bool,
    /// Of the last checkpoint, or 0.
    first_version: u64,
    /// Sorted hashes of keys. A collision only keeps an object that could go.
    keys: Vec<u64>,
    hasher: RandomState,
}

enum Kind {
    /// A commit or a checkpoint of this version.
    Log(u64),
    Sidecar,
    /// Checksums, compacted commits and `_last_checkpoint`, which only speed up reading.
    Optional,
    Data,
}

fn kind_of(table: &TableRef, key: &str) -> Kind {
    let Some(name) = table.relative(key).and_then(|path| path.strip_prefix(LOG)) else {
        return Kind::Data;
    };
    if name.starts_with(SIDECARS) {
        return Kind::Sidecar;
    }
    let parsed = name.split_at_checked(VERSION_DIGITS).and_then(|(digits, rest)| {
        let is_checkpoint = rest.starts_with(".checkpoint.")
            && (rest.ends_with(".parquet") || rest.ends_with(".json"));
        digits.parse().ok().filter(|_| rest == ".json" || is_checkpoint)
    });
    parsed.map_or(Kind::Optional, Kind::Log)
}

impl NeededFiles {
    /// Whether a table could ever need an object with this key.
    pub fn may_include(table: &TableRef, key: &str) -> bool {
        !matches!(kind_of(table, key), Kind::Optional)
    }

    /// Whether the object is needed. Commits and checkpoints of later versions count as needed.
    pub fn contains(&self, key: &str) -> bool {
        match kind_of(&self.table, key) {
            Kind::Log(version) => version >= self.first_version,
            Kind::Optional => false,
            // Later checkpoints may name any of them.
            Kind::Sidecar if self.is_of_named_version => true,
            Kind::Sidecar | Kind::Data => {
                let hash = self.hasher.hash_one(key);
                self.keys.binary_search(&hash).is_ok()
            }
        }
    }

    /// The same for an object of any bucket, since a shallow clone can have files in others.
    pub fn contains_in(&self, bucket: &str, key: &str) -> bool {
        if bucket == self.table.bucket {
            self.contains(key)
        } else {
            self.keys.binary_search(&self.hasher.hash_one((bucket, key))).is_ok()
        }
    }

    /// Whether the result for this key can change without a commit, because a checkpoint was written.
    fn depends_on_checkpoint(&self, key: &str) -> bool {
        match kind_of(&self.table, key) {
            Kind::Log(version) => version >= self.first_version,
            Kind::Sidecar => true,
            Kind::Optional | Kind::Data => false,
        }
    }

    fn add(&mut self, key: &str) {
        self.keys.push(self.hasher.hash_one(key));
    }

    fn add_file(&mut self, path: &str, vector: Option<DeletionVector<'_>>) -> Result<(), Error> {
        // Files outside the table's folder are not its own.
        if let Ok(key) = self.table.resolve(path) {
            self.add(&key);
        }
        let of_vector = vector.as_ref().and_then(|one| self.table.vector_in_other_bucket(one));
        for (bucket, key) in self.table.in_other_bucket(path).into_iter().chain(of_vector) {
            self.keys.push(self.hasher.hash_one((bucket, key.as_str())));
        }
        // Some writers don't escape paths, and then the path is the key.
        if path.contains('%') {
            self.add(&self.table.key(path));
        }
        match vector.map(|vector| self.table.resolve_vector(&vector)) {
            Some(Ok(VectorLocation::Object(key))) => self.add(&key),
            None | Some(Ok(_) | Err(Error::OutsidePath { .. })) => {}
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }

    fn sorted(mut self) -> Self {
        self.keys.sort_unstable();
        self.keys.shrink_to_fit();
        self
    }

    /// Returns the log of a version, without its data files.
    fn of_log(
        log: &Log,
        kernel: &KernelSnapshot,
        table: TableRef,
        is_of_named_version: bool,
    ) -> Result<Self, Error> {
        let mut needed = Self {
            version: kernel.version(),
            first_version: kernel.log_segment().checkpoint_version.unwrap_or(0),
            head: log.head,
            keys: Vec::new(),
            hasher: RandomState::new(),
            is_of_named_version,
            table,
        };
        for name in sidecars(&*log.engine, kernel)? {
            needed.add(&needed.table.key(&format!("{LOG}{SIDECARS}{name}")));
        }
        Ok(needed)
    }

    /// Adds the files that `scan` passes to its argument.
    fn add_scanned(
        &mut self,
        scan: impl FnOnce(&mut dyn FnMut(FileBatch) -> bool) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut added = Ok(());
        scan(&mut |batch: FileBatch| {
            added =
                batch.rows().try_for_each(|row| self.add_file(row.path(), row.deletion_vector()));
            added.is_ok()
        })?;
        added
    }

    /// Adds the files that some lines of a commit name, optionally without those of compactions.
    fn add_lines(&mut self, actions: &StructArray, only_changes: bool) -> Result<(), Error> {
        for path in strings(part(actions, "cdc")?, "path")?.iter().flatten() {
            self.add_file(path, None)?;
        }
        for files in [part(actions, "add")?, part(actions, "remove")?] {
            let paths = strings(files, "path")?;
            let vectors = part(files, "deletionVector")?;
            let kinds = strings(vectors, "storageType")?;
            let vector_paths = strings(vectors, "pathOrInlineDv")?;
            let flags = column(files, "dataChange")?.as_boolean_opt().filter(|_| only_changes);
            let is_wanted = |row| flags.is_none_or(|flags| flags.is_null(row) || flags.value(row));
            for row in (0..paths.len()).filter(|row| paths.is_valid(*row) && is_wanted(*row)) {
                let vector = kinds
                    .is_valid(row)
                    .then(|| DeletionVector::at(kinds.value(row), vector_paths.value(row)));
                self.add_file(paths.value(row), vector)?;
            }
        }
        Ok(())
    }

    /// Does that for the commits of these versions. Those among `listed` are taken from the cache if it has them.
    fn add_commits(
        &mut self,
        reader: &CommitReader,
        versions: RangeInclusive<u64>,
        listed: &[ListedCommit],
        only_changes: bool,
        cancel: &Cancel,
    ) -> Result<(), Error> {
        self.version = self.version.max(*versions.end());
        let mut listed = listed.iter().peekable();
        let mut unread = Vec::new();
        for version in versions {
            let commit = listed.next_if(|commit| commit.version == version);
            let Some(parsed) = commit.and_then(|commit| reader.with_lines(commit)) else {
                unread.push(version);
                continue;
            };
            for lines in parsed.lines.iter().flatten() {
                self.add_lines(lines, only_changes)?;
            }
        }
        let vector = structure([text("storageType"), text("pathOrInlineDv")])?;
        let flag = StructField::nullable("dataChange", DataType::BOOLEAN);
        let add = structure([text("path"), flag, StructField::nullable("deletionVector", vector)])?;
        let cdc = StructField::nullable("cdc", structure([text("path")])?);
        let remove = StructField::nullable("remove", add.clone());
        let schema = structure([file_column(), StructField::nullable("add", add), remove, cdc])?;
        read_commits(&*reader.engine, &unread, Arc::new(schema), cancel, |_, lines| {
            self.add_lines(lines, only_changes).map(|()| true)
        })
    }
}

/// The file names of the last checkpoint's sidecars.
fn sidecars(engine: &dyn Engine, kernel: &KernelSnapshot) -> Result<Vec<String>, Error> {
    // Only a checkpoint in one part can have any.
    let [checkpoint] = &kernel.log_segment().listed.checkpoint_parts[..] else {
        return Ok(Vec::new());
    };
    let sidecar = StructField::nullable("sidecar", structure([text("path")])?);
    let schema = Arc::new(structure([sidecar])?);
    let files = std::slice::from_ref(&checkpoint.location);
    let batches = match checkpoint.extension.as_str() {
        "json" => engine.json_handler().read_json_files(files, schema, None),
        _ => engine.parquet_handler().read_parquet_files(files, schema, None),
    };
    let mut names = Vec::new();
    for batch in batches.map_err(explain)? {
        let batch = batch.and_then(ArrowEngineData::try_from_engine_data);
        let actions = StructArray::from(batch.map_err(explain)?.record_batch().clone());
        let paths = strings(part(&actions, "sidecar")?, "path")?;
        let files = paths.iter().flatten().filter_map(|path| path.rsplit('/').next());
        names.extend(files.map(|name| percent_decode_str(name).decode_utf8_lossy().into_owned()));
    }
    Ok(names)
}

impl TableReader {
    /// What a version of a Delta table needs. With `last`, also all later versions up to that one, and their changes. Versions
    /// that were cleaned up are left out, and `None` means that all were.
    pub fn promised_files<'a>(
        self: &'a Arc<Self>,
        table: &'a TableRef,
        first: u64,
        last: Option<u64>,
        only_changes: bool,
    ) -> BoxFuture<'a, Result<Option<NeededFiles>, Error>> {
        Box::pin(async move {
            let wanted = first;
            let first = match (self.open(table, At::Version(first)).await, last) {
                (Err(Error::CleanedUp { .. } | Error::NoSuchVersion { .. }), None) => {
                    return Ok(None);
                }
                (Err(Error::CleanedUp { earliest, .. }), _) => {
                    self.open(table, At::Version(earliest)).await?
                }
                (found, _) => found?,
            };
            let has_changes = (first.version > wanted || only_changes && wanted == 0)
                && self.find_commit(table, first.version).await?.is_some();
            let first = self.with_last_checkpoint(&first).await?;
            let index = if only_changes { None } else { self.delta_index(&first).await };
            let changes = last.map(|last| first.version + u64::from(!has_changes)..=last);
            let mut listed = Vec::new();
            if let Some(versions) = changes.clone() {
                // The listing only finds cached commits.
                let found = self.log_of(&first.table).between(versions).await;
                listed = found.unwrap_or_default().commits;
                self.cache_lines(&first, &listed).await;
            }
            let reader = Arc::clone(self);
            let read = move |cancel: &Cancel| {
                let log = first.log()?;
                let table = first.table.clone();
                let mut needed = NeededFiles::of_log(log, &log.kernel()?, table, true)?;
                if !only_changes {
                    needed.add_scanned(|take| match index {
                        Some(index) => index.scan(take),
                        None => scan_all(&reader, &first, cancel, take),
                    })?;
                }
                if let Some(versions) = changes {
                    let commits = reader.commit_reader(&first)?;
                    needed.add_commits(&commits, versions, &listed, only_changes, cancel)?;
                }
                Ok(needed.sorted())
            };
            self.pool.run(SURVEY_DEADLINE, read).await.map(Some)
        })
    }

    /// What the latest version of a Delta table needs. `known` is an earlier result, which is returned again if it is
    /// still right for all of `keys`.
    pub fn needed_files<'a>(
        &'a self,
        table: &'a TableRef,
        known: Option<Arc<NeededFiles>>,
        keys: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Arc<NeededFiles>, Error>> {
        Box::pin(async move {
            let latest = self.open(table, At::Latest).await?;
            let log = latest.log()?.clone();
            let is_current = |known: &Arc<NeededFiles>| {
                (known.version, known.head) == (latest.version, log.head)
                    && log.head.is_some()
                    && !keys.iter().any(|key| known.depends_on_checkpoint(key))
            };
            if let Some(known) = known.filter(is_current) {
                return Ok(known);
            }
            // The cached snapshot may be older than the last checkpoint, so the log is listed again.
            let table = table.clone();
            let read = move |cancel: &Cancel| {
                let kernel = load(&*log.engine, None, cancel)?.kernel;
                let mut needed = NeededFiles::of_log(&log, &kernel, table, false)?;
                needed.add_scanned(|take| scan_files(&*log.engine, kernel, cancel, take))?;
                Ok(needed.sorted())
            };
            self.pool.run(SNAPSHOT_DEADLINE, read).await.map(Arc::new)
        })
    }
}
