//! Gives the copy the source's checkpoints, where they describe it.

use super::DeltaTable;
use super::actions::{Commit, RawCommit};
use super::header::Header;
use super::log::{LOG, Log, SIDECARS};
use super::readers::{unopened, unreadable};
use super::window::read_commit;
use crate::mirror::folder::{Side, lacks};
use crate::mirror::rounds::{Round, waiting};
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Int64Type};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::{Advice, ClientError};
use lakeport_table_read::low_level::{Cancel, CheckpointError, SURVEY_DEADLINE, explain_store};
use lakeport_table_read::worker::{Host, Task};
use lakeport_table_read::{At, Error, LocalFile, TableReader, TableSnapshot};
use lakeport_table_write::{ParquetReader, StoredFile};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// Names the last checkpoint, so that readers need not list the whole log.
pub(super) const HINT: &str = "_delta_log/_last_checkpoint";
/// Checkpoints of one table that are examined at a time. Each takes a thread of the reader.
const CHECKPOINTS_AT_ONCE: usize = 4;
/// The columns of a checkpoint that the table's reader does not pass on.
const OTHER_ACTIONS: [&str; 3] = ["txn", "domainMetadata", "sidecar"];

/// Returns the [`OTHER_ACTIONS`] of a Parquet checkpoint as lines of JSON.
#[derive(Serialize, Deserialize)]
struct ReadOtherActions {
    key: String,
}

impl Task for ReadOtherActions {
    const NAME: &'static str = "mirror-checkpoint";
    type Output = String;

    fn run(self, host: &Host) -> Result<String, Error> {
        let files = host.files();
        let object = files.wait(files.store.head(&files.table.bucket, &self.key));
        let file = StoredFile { size: object.map_err(explain_store)?.size, key: self.key };
        let reader = ParquetReader::open(files, &file)?;
        let columns = reader.columns().iter().enumerate();
        let wanted = columns.filter(|(_, column)| OTHER_ACTIONS.contains(&column.name().as_str()));
        let roots: Vec<usize> = wanted.map(|(at, _)| at).collect();
        let mut lines = String::new();
        if !roots.is_empty() {
            reader.read(&roots, None, None, &mut |_, rows| {
                write_actions(&rows, &mut lines);
                Ok(())
            })?;
        }
        Ok(lines)
    }
}

fn write_actions(rows: &RecordBatch, lines: &mut String) {
    for (kind, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let Some(actions) = column.as_struct_opt() else { continue };
        for row in (0..actions.len()).filter(|row| actions.is_valid(*row)) {
            let fields = actions.fields().iter().zip(actions.columns());
            let fields = fields.filter(|(_, values)| values.is_valid(row));
            let fields = fields.filter_map(|(field, values)| {
                let value = match values.data_type() {
                    DataType::Utf8 => Value::from(values.as_string::<i32>().value(row)),
                    DataType::Int64 => values.as_primitive::<Int64Type>().value(row).into(),
                    DataType::Boolean => values.as_boolean().value(row).into(),
                    _ => return None,
                };
                Some((field.name().clone(), value))
            });
            let action = Value::from_iter([(kind.name().clone(), Value::from_iter(fields))]);
            // Writing to a string can't fail.
            let _ = writeln!(lines, "{action}");
        }
    }
}

/// Reads the transactions, domains and sidecars of a commit or a checkpoint.
pub(super) async fn read_other_actions(
    reader: &TableReader,
    side: &Side,
    version: u64,
    path: &str,
) -> Result<Commit, ClientError> {
    let bytes = if path.ends_with("json") {
        side.read(path).await?.ok_or_else(|| lacks(path))?
    } else {
        let files = reader.files_in(side.table.clone());
        let task = ReadOtherActions { key: side.table.key(path) };
        let read = move |cancel: &Cancel| files.until(cancel).run(&task);
        reader.run_blocking(SURVEY_DEADLINE, read).await.map_err(unreadable)?.into()
    };
    RawCommit { version, bytes }.parse()
}

fn version_in_hint(hint: &[u8]) -> Option<u64> {
    serde_json::from_slice::<Value>(hint).ok()?["version"].as_u64()
}

/// The copy's new checkpoint of one version.
enum Added {
    Copied,
    /// The mirror has written its own, which this hint names.
    Own(Value),
}

impl DeltaTable<'_> {
    /// The version that the copy's hint names.
    pub(super) async fn hinted_checkpoint(&self) -> Result<Option<u64>, ClientError> {
        Ok(self.folder.target.read(HINT).await?.and_then(|hint| version_in_hint(&hint)))
    }

    /// Copies the checkpoints of a first copy. The newest goes first, because it may be what lets the table be opened.
    pub(super) async fn copy_first_checkpoints(
        &self,
        theirs: &Log,
        ours: &Log,
        versions: RangeInclusive<u64>,
        is_required: bool,
        round: &Round,
    ) -> Result<(), ClientError> {
        let mut versions = theirs.checkpoints.range(versions).map(|(version, _)| *version).rev();
        let Some(newest) = versions.next() else {
            return Ok(());
        };
        if self.copy_checkpoint(theirs, ours, newest, round).await? {
            self.write_hint(newest, Added::Copied).await?;
        } else if is_required {
            return Err(waiting(&format!(
                "the source lacks a file of the checkpoint of version {newest}"
            )));
        }
        let copies = stream::iter(versions)
            .map(|one| Box::pin(self.copy_checkpoint(theirs, ours, one, round)));
        let at_once =
            if theirs.sidecars.is_empty() { self.parallel() } else { CHECKPOINTS_AT_ONCE };
        copies.buffer_unordered(at_once).try_collect::<Vec<_>>().await.map(drop)
    }

    /// Adds the checkpoints that the copy lacks among some of its versions. `ours` may be listed before its last commits.
    pub(super) async fn copy_checkpoints(
        &self,
        theirs: &Log,
        ours: &Log,
        versions: Range<u64>,
        round: &Round,
    ) -> Result<(), ClientError> {
        let is_new = |version: u64, paths: &[String]| {
            let own = ours.checkpoints.get(&version);
            (ours.has(version) || Some(version) > ours.latest())
                && !own.is_some_and(|own| paths.iter().all(|path| own.contains(path)))
                && !self.unfit_checkpoints.borrow().contains(&version)
        };
        let new =
            theirs.checkpoints.range(versions).filter(|(version, paths)| is_new(**version, paths));
        let new: Vec<u64> = new.map(|(version, _)| *version).collect();
        let copies = stream::iter(new).map(|version| async move {
            let added = Box::pin(self.add_checkpoint(theirs, ours, version, round)).await?;
            Ok::<_, ClientError>(added.map(|added| (version, added)))
        });
        let added: Vec<_> = copies.buffered(CHECKPOINTS_AT_ONCE).try_collect().await?;
        match added.into_iter().flatten().next_back() {
            Some((version, added)) if ours.checkpoints.keys().all(|other| *other <= version) => {
                self.write_hint(version, added).await
            }
            _ => Ok(()),
        }
    }

    async fn add_checkpoint(
        &self,
        theirs: &Log,
        ours: &Log,
        version: u64,
        round: &Round,
    ) -> Result<Option<Added>, ClientError> {
        let Some(commit) = read_commit(&self.folder.target, version).await? else {
            return Ok(None);
        };
        // Inside a gap the copy has other files than the source.
        if commit.gap_mark().is_some_and(|mark| !mark.is_end) {
            self.unfit_checkpoints.borrow_mut().insert(version);
            return Ok(None);
        }
        if commit.own_time().is_some() {
            let copy = self.readers.open_copy(self.target(), version).await?;
            let source =
                self.readers.source.open(&self.folder.source.table, At::Version(version)).await;
            let source = source.map_err(|error| unopened(version, error))?;
            // The source's checkpoint would bring back its own time for the start of in-commit timestamps.
            if Header::of(&copy).enablement() != Header::of(&source).enablement() {
                let mut hint = None;
                if !ours.checkpoints.contains_key(&version) {
                    hint = self.write_checkpoint(copy, round).await?;
                }
                self.unfit_checkpoints.borrow_mut().insert(version);
                return Ok(hint.map(Added::Own));
            }
        }
        Ok(self.copy_checkpoint(theirs, ours, version, round).await?.then_some(Added::Copied))
    }

    /// Copies a checkpoint after its sidecars. Returns `false` if the source lacks one of these files.
    async fn copy_checkpoint(
        &self,
        theirs: &Log,
        ours: &Log,
        version: u64,
        round: &Round,
    ) -> Result<bool, ClientError> {
        let paths = theirs.checkpoints.get(&version).cloned().unwrap_or_default();
        let classic = format!("{LOG}{version:020}.checkpoint.parquet");
        // A classic name can hide the first sidecars of a table, which may all be late.
        let is_newest = theirs.checkpoints.keys().next_back() == Some(&version);
        let mut sidecars = BTreeSet::new();
        for path in &paths {
            let has_id = path.contains('-');
            if has_id || (*path == classic && (is_newest || !theirs.sidecars.is_empty())) {
                let source = &self.folder.source;
                let found =
                    match read_other_actions(&self.readers.source, source, version, path).await {
                        // An older checkpoint may be archived or cleaned up, and the table does not need it.
                        Err(_) if !is_newest => return Ok(false),
                        found => found?,
                    };
                let names = found.sidecars.iter().filter_map(|path| path.rsplit('/').next());
                let names = names.map(|name| percent_decode_str(name).decode_utf8_lossy());
                sidecars.extend(names.map(|name| format!("{SIDECARS}{name}")));
            }
        }
        sidecars.retain(|path| !ours.sidecars.contains(path));
        Ok(self.folder.copy(sidecars, round).await?.is_empty()
            && self.folder.copy(paths, round).await?.is_empty())
    }

    /// Writes a checkpoint from the copy's own log, and returns its hint.
    async fn write_checkpoint(
        &self,
        snapshot: Arc<TableSnapshot>,
        round: &Round,
    ) -> Result<Option<Value>, ClientError> {
        let version = snapshot.version;
        let write = move |_: &Cancel| {
            let log = snapshot.log()?;
            let written =
                LocalFile::anonymous(&std::env::temp_dir()).map_err(CheckpointError::Local);
            Ok(written.and_then(|file| {
                let made = log.write_checkpoint(&file)?;
                let mut bytes = vec![0; usize::try_from(made.size).unwrap_or(0)];
                file.read_exact_at(&mut bytes, 0).map_err(CheckpointError::Local)?;
                Ok((made, Bytes::from(bytes)))
            }))
        };
        let written = self.readers.target.run_blocking(SURVEY_DEADLINE, write).await;
        let (made, bytes) = match written.map_err(unreadable)? {
            Ok(written) => written,
            Err(CheckpointError::Unsupported(why)) => {
                round.warn(
                    Advice::SlowReads,
                    format!("the copy gets no further checkpoints: {why}"),
                );
                return Ok(None);
            }
            Err(CheckpointError::Local(error)) => {
                return Err(ClientError::local("a checkpoint", error));
            }
            Err(CheckpointError::Table(error)) => return Err(unreadable(error)),
        };
        self.folder.write(&format!("{LOG}{version:020}.checkpoint.parquet"), bytes, false).await?;
        Ok(Some(json!({ "version": version, "size": made.n_actions })))
    }

    /// Lets the hint name a new checkpoint. If the source's names another one, the old hint stays, and is still right.
    async fn write_hint(&self, version: u64, added: Added) -> Result<(), ClientError> {
        let hint = match added {
            Added::Copied => self.folder.source.read(HINT).await?,
            Added::Own(hint) => Some(hint.to_string().into()),
        };
        match hint.filter(|hint| version_in_hint(hint) == Some(version)) {
            Some(hint) => self.folder.write(HINT, hint, true).await,
            None => Ok(()),
        }
    }
}
