//! Files in which writers of a Delta table wrote down the rows that they changed, for its change data feed.

use super::cancel::Cancel;
use super::columns::strings;
use super::commits::{file_column, list_commits, part, read_commits, structure, text};
use crate::error::Error;
use delta_kernel::Engine;
use delta_kernel::schema::StructField;
use std::sync::Arc;

/// Versions whose times are asked for at once: beside their commits the log may have other files, and a page of a
/// list has a thousand.
const LISTED_AT_ONCE: u64 = 500;

/// Hands the path of each such file to `give`, with the time of its version: those of all versions up to `last` that were
/// committed since `since_ms`, in milliseconds since the epoch. What the log has forgotten can't be told.
pub(crate) fn scan_change_files(
    engine: &dyn Engine,
    last: u64,
    since_ms: i64,
    cancel: &Cancel,
    mut give: impl FnMut(&str, i64) -> Result<(), Error>,
) -> Result<(), Error> {
    let commits = commits_since(engine, last, since_ms, cancel)?;
    let versions: Vec<u64> = commits.iter().map(|(version, _)| *version).collect();
    let cdc = StructField::nullable("cdc", structure([text("path")])?);
    let schema = Arc::new(structure([file_column(), cdc])?);
    read_commits(engine, &versions, schema, cancel, |at, actions| {
        let (_, committed_ms) = commits[at];
        let paths = strings(part(actions, "cdc")?, "path")?;
        let mut paths = paths.iter().flatten();
        paths.try_for_each(|path| give(path, committed_ms))?;
        Ok(true)
    })
}

/// The versions, and when each was committed. They are looked up from the last one backwards, as the log may be much
/// longer.
fn commits_since(
    engine: &dyn Engine,
    last: u64,
    since_ms: i64,
    cancel: &Cancel,
) -> Result<Vec<(u64, i64)>, Error> {
    let mut found = Vec::new();
    let mut end = last;
    loop {
        let start = end.saturating_sub(LISTED_AT_ONCE - 1);
        let commits = list_commits(engine, start..=end, cancel)?;
        let first = commits.first();
        let is_all = start == 0 || first.is_none_or(|(_, committed_ms)| *committed_ms < since_ms);
        found.extend(commits.into_iter().rev());
        if is_all {
            break;
        }
        end = start - 1;
    }
    found.retain(|(_, committed_ms)| *committed_ms >= since_ms);
    found.reverse();
    Ok(found)
}
