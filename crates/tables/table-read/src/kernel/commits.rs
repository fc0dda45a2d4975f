//! Commits one by one, as their writers left them in the log.

use super::cancel::Cancel;
use super::columns::{FileBatch, column, longs, strings, unexpected};
use super::error::explain;
use super::read::in_log;
use crate::error::Error;
use crate::limits::COMMITS_AT_ONCE;
use arrow::array::{Array, AsArray, BooleanArray, StringArray, StructArray};
use arrow::compute::filter;
use delta_kernel::engine::arrow_data::ArrowEngineData;
use delta_kernel::schema::{
    DataType, MapType, MetadataColumnSpec, SchemaRef, StructField, StructType,
};
use delta_kernel::{Engine, FileMeta};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The column that says which commit a row is from.
const FILE: &str = "_file";
/// What a `MERGE` says of the rows that it changed.
const MERGED_ROWS: [&str; 3] =
    ["numTargetRowsInserted", "numTargetRowsUpdated", "numTargetRowsDeleted"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileAction {
    /// The table has it from then on.
    Add,
    /// The table had it until then.
    Remove,
    /// It has the rows that were changed, and how. The table itself never has it.
    Cdc,
}

impl FileAction {
    /// What the log calls it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Remove => "remove",
            Self::Cdc => "cdc",
        }
    }
}

/// What is known of a commit before its files are listed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommitFacts {
    /// The time that it gives itself, in milliseconds since the epoch.
    pub(crate) own_time: Option<i64>,
    pub(crate) has_protocol: bool,
    pub(crate) has_metadata: bool,
    /// Whether its writer wrote down which rows it changed.
    pub(crate) has_cdc: bool,
    /// Whether it added or removed files, and rows with them.
    pub(crate) has_changes: bool,
    /// Whether one of these files has a deletion vector.
    pub(crate) has_vectors: bool,
    /// Whether it does not say how large a removed file was.
    pub(crate) lacks_sizes: bool,
    /// Whether it is a `MERGE` that wrote files again and changed no row.
    pub(crate) is_idle_merge: bool,
}

/// A commit that was parsed.
#[derive(Clone, Default)]
pub(crate) struct ParsedCommit {
    pub(crate) facts: CommitFacts,
    /// Its lines as [`read_commit_files`] gives them, unless they were too many to keep.
    pub(crate) lines: Option<Vec<StructArray>>,
}

impl ParsedCommit {
    /// Bytes that the columns of a batch of lines take besides their values, about.
    pub(crate) const BATCH_BYTES: u64 = 16 * 1024;

    pub(crate) fn memory(&self) -> u64 {
        256 + self.lines.iter().flatten().map(memory_of).sum::<u64>()
    }
}

fn memory_of(lines: &StructArray) -> u64 {
    lines.get_array_memory_size() as u64 + ParsedCommit::BATCH_BYTES
}

pub(super) fn part<'a>(of: &'a StructArray, name: &'static str) -> Result<&'a StructArray, Error> {
    let found = column(of, name)?.as_struct_opt();
    found.ok_or_else(|| unexpected(name))
}

/// Which rows have a file that counts: of those that were added or removed not the ones whose rows only
/// moved, as they do when files are put together.
fn listed(files: &StructArray, action: FileAction) -> Result<Vec<bool>, Error> {
    let changes = column(files, "dataChange")?.as_boolean_opt();
    let changes = changes.ok_or_else(|| unexpected("dataChange"))?;
    let has_changes = |row: usize| changes.is_null(row) || changes.value(row);
    let is_listed =
        |row: usize| files.is_valid(row) && (action == FileAction::Cdc || has_changes(row));
    Ok((0..files.len()).map(is_listed).collect())
}

impl CommitFacts {
    /// Adds what some lines of the commit say.
    fn note(&mut self, actions: &StructArray) -> Result<(), Error> {
        let has = |name| part(actions, name).map(|part| part.null_count() < part.len());
        self.has_protocol |= has("protocol")?;
        self.has_metadata |= has("metaData")?;
        self.has_cdc |= has("cdc")?;
        let info = part(actions, "commitInfo")?;
        let times = longs(info, "inCommitTimestamp")?;
        self.own_time = self.own_time.or(times.iter().flatten().next());
        self.is_idle_merge |= has_idle_merge(info)?;
        for action in [FileAction::Add, FileAction::Remove] {
            let files = part(actions, action.as_str())?;
            let vectors = part(files, "deletionVector")?;
            let sizes = longs(files, "size")?;
            for (row, is_listed) in listed(files, action)?.into_iter().enumerate() {
                self.has_changes |= is_listed;
                self.has_vectors |= is_listed && vectors.is_valid(row);
                self.lacks_sizes |= is_listed && sizes.is_null(row);
            }
        }
        Ok(())
    }
}

fn has_idle_merge(info: &StructArray) -> Result<bool, Error> {
    let operations = strings(info, "operation")?;
    let metrics = part(info, "operationMetrics")?;
    let counts: Vec<StringArray> =
        MERGED_ROWS.into_iter().map(|name| strings(metrics, name)).collect::<Result<_, _>>()?;
    let is_idle = |row: usize| {
        let is_none = |count: &StringArray| count.is_valid(row) && count.value(row) == "0";
        operations.value(row) == "MERGE" && counts.iter().all(is_none)
    };
    Ok((0..info.len()).any(|row| operations.is_valid(row) && is_idle(row)))
}

impl FileBatch {
    /// The files with which some lines of a commit did this; `None` when there are none.
    pub(crate) fn of_action(
        actions: &StructArray,
        action: FileAction,
    ) -> Result<Option<Self>, Error> {
        let files = part(actions, action.as_str())?;
        Self::of_lines(files, listed(files, action)?, action)
    }

    /// As [`Self::of_action`], also with the files whose rows only moved. Like a scan, it refuses an added file that
    /// lacks a required field.
    pub(crate) fn all_of_action(
        actions: &StructArray,
        action: FileAction,
    ) -> Result<Option<Self>, Error> {
        let files = part(actions, action.as_str())?;
        let present: Vec<bool> = (0..files.len()).map(|row| files.is_valid(row)).collect();
        let required: &[&'static str] = match action {
            FileAction::Add => &["partitionValues", "modificationTime", "dataChange"],
            _ => &["dataChange"],
        };
        for name in required {
            let values = column(files, name)?;
            if (0..files.len()).any(|row| present[row] && values.is_null(row)) {
                let what = format!("a file without {name}");
                return Err(Error::InvalidLog { what });
            }
        }
        Self::of_lines(files, present, action)
    }

    fn of_lines(
        files: &StructArray,
        listed: Vec<bool>,
        action: FileAction,
    ) -> Result<Option<Self>, Error> {
        let listed = BooleanArray::from(listed);
        if listed.true_count() == 0 {
            return Ok(None);
        }
        let failed = |error: arrow::error::ArrowError| Error::Internal { what: error.to_string() };
        let files = filter(files, &listed).map_err(failed)?;
        let files = files.as_struct_opt();
        let files = files.ok_or_else(|| unexpected(action.as_str()))?;
        let mut batch = Self::of_columns(files, files, files.get_array_memory_size())?;
        if action != FileAction::Add {
            batch.modified = longs(files, "deletionTimestamp")?;
            batch.stats = StringArray::new_null(batch.len());
        }
        if action == FileAction::Remove {
            // Old writers don't tell. Who needs such a file to read it was refused before.
            let sizes = batch.size.iter().map(|size| Some(size.unwrap_or(0)));
            batch.size = sizes.collect();
        }
        batch.checked().map(Some)
    }
}

fn version_of(file: &str) -> Option<u64> {
    let name = file.rsplit('/').next()?.strip_suffix(".json")?;
    // Compacted logs and checkpoints have longer names.
    let is_commit = name.len() == 20 && name.bytes().all(|b| b.is_ascii_digit());
    is_commit.then(|| name.parse().ok()).flatten()
}

/// The commits of these versions that are there, and when their files were written, in milliseconds since
/// the epoch.
pub(super) fn list_commits(
    engine: &dyn Engine,
    versions: RangeInclusive<u64>,
    cancel: &Cancel,
) -> Result<Vec<(u64, i64)>, Error> {
    let from = in_log(&format!("{:020}", versions.start()))?;
    let storage = engine.storage_handler();
    let files = storage.list_from_with_cancellation(&from, Some(cancel.token()));
    let mut commits = Vec::new();
    for file in files.map_err(explain)? {
        let file = file.map_err(explain)?;
        match version_of(file.location.path()) {
            Some(version) if version > *versions.end() => break,
            Some(version) => commits.push((version, file.last_modified)),
            None => {}
        }
    }
    Ok(commits)
}

/// Parses the commits of these versions, which must rise. It keeps their lines as long as those take at most `lines_max` bytes.
pub(crate) fn parse_commits(
    engine: &dyn Engine,
    versions: &[u64],
    lines_max: u64,
    cancel: &Cancel,
) -> Result<Vec<ParsedCommit>, Error> {
    let keeps_lines = lines_max > 0;
    let empty = ParsedCommit { lines: keeps_lines.then(Vec::new), ..ParsedCommit::default() };
    let mut parsed = vec![empty; versions.len()];
    let mut bytes = 0;
    let read = read_commits(engine, versions, facts_schema(keeps_lines)?, cancel, |at, actions| {
        let commit = &mut parsed[at];
        commit.facts.note(actions)?;
        bytes += memory_of(actions);
        match &mut commit.lines {
            Some(lines) if bytes <= lines_max => lines.push(actions.clone()),
            lines => *lines = None,
        }
        Ok(true)
    });
    match read {
        // The fault may be in a file that nobody lists.
        Err(Error::InvalidLog { .. }) if keeps_lines => parse_commits(engine, versions, 0, cancel),
        read => read.map(|()| parsed),
    }
}

/// Hands the files of commits to `take`, in lines from which [`FileBatch::of_action`] takes them, until it
/// says no. With them comes the index of their version among `versions`, which must rise.
pub(crate) fn read_commit_files(
    engine: &dyn Engine,
    versions: &[u64],
    cancel: &Cancel,
    take: impl FnMut(usize, &StructArray) -> Result<bool, Error>,
) -> Result<(), Error> {
    read_commits(engine, versions, files_schema()?, cancel, take)
}

pub(super) fn read_commits(
    engine: &dyn Engine,
    versions: &[u64],
    schema: SchemaRef,
    cancel: &Cancel,
    mut take: impl FnMut(usize, &StructArray) -> Result<bool, Error>,
) -> Result<(), Error> {
    for some in versions.chunks(COMMITS_AT_ONCE) {
        let files = some.iter().map(|version| {
            let location = in_log(&crate::commit_name(*version))?;
            Ok(FileMeta::new(location, 0, 0))
        });
        let files = files.collect::<Result<Vec<_>, Error>>()?;
        let batches = engine.json_handler().read_json_files_with_cancellation(
            &files,
            Arc::clone(&schema),
            None,
            Some(cancel.token()),
        );
        for batch in batches.map_err(explain)? {
            let data = batch.map_err(explain)?;
            let data = ArrowEngineData::try_from_engine_data(data).map_err(explain)?;
            let actions = StructArray::from(data.record_batch().clone());
            // No batch has lines of two files.
            let file = strings(&actions, FILE)?;
            let Some(file) = file.iter().flatten().next() else {
                continue;
            };
            let at = version_of(file).and_then(|version| versions.binary_search(&version).ok());
            if !take(at.ok_or_else(|| unexpected(FILE))?, &actions)? {
                return Ok(());
            }
        }
    }
    Ok(())
}

pub(super) fn structure(
    fields: impl IntoIterator<Item = StructField>,
) -> Result<StructType, Error> {
    StructType::try_new(fields).map_err(explain)
}

pub(super) fn text(name: &str) -> StructField {
    StructField::nullable(name, DataType::STRING)
}

pub(super) fn long(name: &str) -> StructField {
    StructField::nullable(name, DataType::LONG)
}

pub(super) fn file_column() -> StructField {
    StructField::create_metadata_column(FILE, MetadataColumnSpec::FilePath)
}

/// The columns of [`CommitFacts`], which need no names of files. `with_files` adds those of [`files_schema`].
fn facts_schema(with_files: bool) -> Result<SchemaRef, Error> {
    let info = structure([
        long("inCommitTimestamp"),
        text("operation"),
        StructField::nullable("operationMetrics", structure(MERGED_ROWS.map(text))?),
    ])?;
    let (file, cdc) = if with_files {
        (file_type()?, file_type()?)
    } else {
        let file = structure([
            StructField::nullable("dataChange", DataType::BOOLEAN),
            long("size"),
            StructField::nullable("deletionVector", structure([text("storageType")])?),
        ])?;
        (file, structure([text("path")])?)
    };
    let all = structure([
        file_column(),
        StructField::nullable("commitInfo", info),
        StructField::nullable("protocol", structure([long("minReaderVersion")])?),
        StructField::nullable("metaData", structure([text("id")])?),
        StructField::nullable("cdc", cdc),
        StructField::nullable("add", file.clone()),
        StructField::nullable("remove", file),
    ])?;
    Ok(Arc::new(all))
}

/// The same columns for files of every action: what one of them lacks is null.
fn file_type() -> Result<StructType, Error> {
    let texts = || MapType::new(DataType::STRING, DataType::STRING, true);
    let vector = structure([
        text("storageType"),
        text("pathOrInlineDv"),
        StructField::nullable("offset", DataType::INTEGER),
        StructField::nullable("sizeInBytes", DataType::INTEGER),
        long("cardinality"),
    ])?;
    structure([
        text("path"),
        StructField::nullable("partitionValues", texts()),
        long("size"),
        long("modificationTime"),
        long("deletionTimestamp"),
        StructField::nullable("dataChange", DataType::BOOLEAN),
        text("stats"),
        StructField::nullable("tags", texts()),
        StructField::nullable("deletionVector", vector),
        long("baseRowId"),
        long("defaultRowCommitVersion"),
        text("clusteringProvider"),
    ])
}

fn files_schema() -> Result<SchemaRef, Error> {
    let file = file_type()?;
    let actions = [FileAction::Add, FileAction::Remove, FileAction::Cdc];
    let actions = actions.map(|action| StructField::nullable(action.as_str(), file.clone()));
    let all = structure(actions.into_iter().chain([file_column()]))?;
    Ok(Arc::new(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_commits() {
        let name = "lakeport://table/_delta_log/00000000000000000012";
        assert_eq!(version_of(&format!("{name}.json")), Some(12));
        for other in [
            format!("{name}.checkpoint.parquet"),
            format!("{name}.00000000000000000013.compacted.json"),
            format!("{name}.crc"),
            format!("{name}1.json"),
            "_last_checkpoint".to_owned(),
            "/_delta_log/+0000000000000000012.json".to_owned(),
        ] {
            assert_eq!(version_of(&other), None, "{other}");
        }
        // Larger than any version.
        assert_eq!(version_of("99999999999999999999.json"), None);
    }

    #[test]
    fn columns_that_are_read() {
        for schema in [facts_schema(false), facts_schema(true), files_schema()] {
            assert!(schema.unwrap().num_fields() > 3);
        }
    }
}
