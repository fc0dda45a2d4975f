//! Reads what a table's history shows of each commit.

use super::cancel::Cancel;
use super::columns::{longs, n_records, strings};
use super::commits::{FileAction, file_column, long, part, read_commits, structure, text};
use crate::error::Error;
use arrow::array::{Array, StringArray};
use delta_kernel::Engine;
use delta_kernel::schema::StructField;
use std::sync::Arc;

pub(crate) enum LoggedAction<'a> {
    Info { own_time: Option<i64>, operation: Option<&'a str>, engine: Option<&'a str> },
    Add(LoggedFile<'a>),
    Remove(LoggedFile<'a>),
}

pub(crate) struct LoggedFile<'a> {
    pub(crate) path: &'a str,
    /// The rows in the file, if the action has statistics.
    pub(crate) n_records: Option<u64>,
    /// The rows that its deletion vector deletes.
    pub(crate) n_deleted: u64,
}

/// Passes the actions of commits to `take`, each with the index of its version in `versions`, which must rise.
pub(crate) fn read_actions(
    engine: &dyn Engine,
    versions: &[u64],
    cancel: &Cancel,
    mut take: impl FnMut(usize, LoggedAction<'_>),
) -> Result<(), Error> {
    let vector = StructField::nullable("deletionVector", structure([long("cardinality")])?);
    let file = structure([text("path"), text("stats"), vector])?;
    let info = structure([long("inCommitTimestamp"), text("operation"), text("engineInfo")])?;
    let schema = structure([
        file_column(),
        StructField::nullable("commitInfo", info),
        StructField::nullable("add", file.clone()),
        StructField::nullable("remove", file),
    ])?;
    read_commits(engine, versions, Arc::new(schema), cancel, |at, actions| {
        let info = part(actions, "commitInfo")?;
        let times = longs(info, "inCommitTimestamp")?;
        let operations = strings(info, "operation")?;
        let engines = strings(info, "engineInfo")?;
        for row in (0..info.len()).filter(|row| info.is_valid(*row)) {
            let action = LoggedAction::Info {
                own_time: times.is_valid(row).then(|| times.value(row)),
                operation: value(&operations, row),
                engine: value(&engines, row),
            };
            take(at, action);
        }
        for action in [FileAction::Add, FileAction::Remove] {
            let files = part(actions, action.as_str())?;
            let paths = strings(files, "path")?;
            let stats = strings(files, "stats")?;
            let deleted = longs(part(files, "deletionVector")?, "cardinality")?;
            for row in (0..files.len()).filter(|row| files.is_valid(*row)) {
                let n_deleted = if deleted.is_valid(row) { deleted.value(row) } else { 0 };
                let file = LoggedFile {
                    path: value(&paths, row).unwrap_or_default(),
                    n_records: value(&stats, row).and_then(n_records),
                    n_deleted: n_deleted.max(0).unsigned_abs(),
                };
                let is_added = action == FileAction::Add;
                take(
                    at,
                    if is_added { LoggedAction::Add(file) } else { LoggedAction::Remove(file) },
                );
            }
        }
        Ok(true)
    })
}

fn value(texts: &StringArray, row: usize) -> Option<&str> {
    texts.is_valid(row).then(|| texts.value(row))
}
