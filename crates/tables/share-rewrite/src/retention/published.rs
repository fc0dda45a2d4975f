//! Records and finds the commit order at which the data files of a pinned or delayed table are read.

use crate::cache::unavailable;
use crate::rewriter::Rewriter;
use lakeport_metadata::control::{ControlView, Publishing, SharedTable, TableSource};
use lakeport_object::ReadView;
use lakeport_table_read::{CatalogTable, Error, Head, LogLife, ObjectFacts, PublishedFiles};
use lakeport_types::TimestampMs;

/// The files of a delayed version. `commit` is its Delta commit or Iceberg metadata file, which is written after them.
pub(super) fn delayed_files(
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
pub(super) fn delayed_until(view: &ControlView, table: &SharedTable) -> Option<TimestampMs> {
    match table.publishing {
        Publishing::Delayed(delay) => {
            Some(TimestampMs(view.published_until(table, delay).max(0).unsigned_abs()))
        }
        _ => None,
    }
}

impl Rewriter {
    /// A commit order that separates the objects which a bucket has now from later ones; `None` if the bucket is gone.
    pub async fn order_to_pin(
        &self,
        view: &ControlView,
        bucket: &str,
    ) -> Result<Option<u64>, Error> {
        match view.bucket(bucket)? {
            Some(bucket) => Ok(Some(
                Box::pin(self.cache.engine.aligned_order(&view.range_map(&bucket)?))
                    .await
                    .map_err(unavailable)?,
            )),
            None => Ok(None),
        }
    }

    /// Adds its files to the head of a pinned or delayed Iceberg table, or of a Delta table whose log is gone.
    pub(crate) async fn with_files(
        &self,
        view: &ControlView,
        table: &SharedTable,
        head: Option<Head>,
    ) -> Result<Option<Head>, Error> {
        let (Some(mut head), bucket) = (head, table.source.bucket()) else {
            return Ok(None);
        };
        if let Some(pin) = &table.published {
            head.files = Some(PublishedFiles::of_pin(bucket, pin, LogLife::default()));
        } else if let TableSource::Uniform(source) = &table.source
            && let Some(row) = CatalogTable::find_published(view, source)?
                .map(|found| found.row(head.version))
                .transpose()?
        {
            let commit = match row.metadata_location.splitn(4, '/').nth(3) {
                Some(key) => self.find_object(ReadView::WITH_RETAINED, bucket, key).await?,
                None => None,
            };
            let time =
                TimestampMs(if row.committed_ms > 0 { row.committed_ms } else { row.timestamp_ms });
            head.files =
                Some(delayed_files(view, table, commit.as_ref(), LogLife::default().until(time))?);
        }
        Ok(Some(head))
    }
}
