//! Finds the commit order at which the data files of a delayed table are read.

use lakeport_metadata::control::{ControlView, Publishing, SharedTable};
use lakeport_table_read::{Error, LogLife, ObjectFacts, PublishedFiles};
use lakeport_types::TimestampMs;

/// The files of a delayed version. `commit` is its Delta commit or Iceberg metadata file, which is written after them.
pub(crate) fn delayed_files(
    view: &ControlView,
    table: &SharedTable,
    commit: Option<&ObjectFacts>,
    time: LogLife,
) -> Result<PublishedFiles, Error> {
    let bucket = table.source.bucket();
    // The key ranges of a split bucket count their commits separately.
    let is_ordered = view.bucket(bucket)?.is_some_and(|found| found.range_epoch == 0);
    let order = commit.filter(|_| is_ordered).map(|commit| (bucket.to_owned(), commit.identity));
    Ok(PublishedFiles { order, time, late: delayed_until(view, table) })
}

/// The time up to which a delayed table's writes are published.
pub(crate) fn delayed_until(view: &ControlView, table: &SharedTable) -> Option<TimestampMs> {
    match table.publishing {
        Publishing::Delayed(delay) => {
            Some(TimestampMs(view.published_until(table, delay).max(0).unsigned_abs()))
        }
        _ => None,
    }
}
