//! The building blocks of `lakeport-table-write`. Code that only reads tables needs none of them.
//!
//! They are the replayed Delta log ([`Log`]), reads confined to a table ([`Files`]), the deletes of an Iceberg snapshot
//! ([`DeleteIndex`]), the one reader of Parquet files ([`open_parquet`]) and the one writer of their footers ([`write_footer`]),
//! and the rules for names and timestamps that
//! readers and writers must share.
//!
//! Most of them block, so they run inside [`TableReader::run_blocking`]. None exposes a type of `delta_kernel`.

pub use crate::calendar::Calendar;
pub use crate::decode::{
    Batches, decode_footer, decode_schema, open_parquet, read_footer, read_footer_to_rewrite,
    read_pages, read_pages_with_statistics, read_values, row_group_rows,
};
pub use crate::footer::{
    ChunkWriter, FinishedFile, RowWriter, has_new_column_order, has_portable_column_index,
    without_bounds, write_footer,
};
pub use crate::iceberg::delete_reader::DeleteReader;
pub use crate::iceberg::deletes::{
    Applicable, DeleteFile, DeleteIndex, DeleteTarget, Group, Scope,
};
pub use crate::iceberg::equality::{DeletedKeys, KeyColumn, KeyColumns, Told, common_type};
pub use crate::iceberg::fallbacks::NAME_MAPPING;
pub use crate::iceberg::files::{
    FileBody, Files, ParquetFile, PartReader, Windows, explain, explain_store, split_uri,
};
pub use crate::iceberg::footers::{NameMapping, any_id};
pub use crate::iceberg::for_view::{IcebergFacts, IcebergOrigin};
pub use crate::iceberg::manifests::manifests_of;
pub use crate::iceberg::placement::{PartitionCheck, Placement, fields_by_id};
pub use crate::iceberg::state::{key_columns, without_partitions};
pub use crate::iceberg::transform::{EPOCH_YEAR, Transform, murmur3, shortest};
pub use crate::kernel::{
    Cancel, CheckpointError, CheckpointFile, FileShape, NeededFiles, RemovedFile,
};
pub use crate::kernel::{VectorContent, ViewFile, ViewVector};
pub use crate::limits::COMMITS_MAX;
pub use crate::log_files::LogEntry;
pub use crate::parallel::in_parallel;
pub use crate::predicate::{ColumnRef, Comparison, Literal, LiteralType, Predicate, parse_filter};
pub use crate::predicate::{Kind as ValueKind, Value as ParsedValue};
pub use crate::retained::{ANCHOR_SPACINGS, SURVIVOR_DISTANCE_MAX, SURVIVOR_SPACING};
pub use crate::snapshot::Log;
pub use crate::timestamps::{
    NANOS_PER_MICRO, Precision, is_int96, may_have_nanos, precision, read_as_micros,
};

use crate::error::Error;
use crate::kernel::{self, FileBatch};
use crate::log_files::LogFolder;
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use crate::store::StoreError;
use crate::table_ref::TableRef;
use futures::stream::BoxStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// Most manifests of one snapshot.
pub const MANIFESTS_MAX: usize = crate::limits::MANIFESTS_MAX;
/// Time limit for reading all manifests of a table before a compaction.
pub const SURVEY_DEADLINE: Duration = crate::limits::SURVEY_DEADLINE;
/// Time limit for rewriting one group of data files.
pub const REWRITE_DEADLINE: Duration = crate::limits::REWRITE_DEADLINE;
/// Time limit for writing the Iceberg metadata of one version of a Delta table.
pub const SHOW_DEADLINE: Duration = crate::limits::SHOW_DEADLINE;

/// Runs work on a thread of the caller's, and turns a panic of a decoder into
/// [`Error::InvalidLog`].
pub fn guarded<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    kernel::guarded(work)
}

impl TableSnapshot {
    /// Passes on all live files of a Delta table. Blocks. Stops at the first error of `each`.
    pub fn scan_files(
        &self,
        cancel: &Cancel,
        mut each: impl FnMut(&FileBatch) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.is_view {
            return Ok(());
        }
        let log = self.log()?;
        let mut seen = Ok(());
        kernel::scan_files(&*log.engine, log.kernel()?, cancel, |batch| {
            seen = each(&batch);
            seen.is_ok()
        })?;
        seen
    }
}

impl TableReader {
    pub fn delete_reader(&self) -> DeleteReader {
        DeleteReader(Arc::clone(&self.deletes))
    }

    /// Runs blocking work on one of the reader's threads. Dropping the call cancels the work. Fails
    /// with [`Error::Busy`] if no thread is free, and with [`Error::Deadline`] if time runs out.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        deadline: Duration,
        work: impl FnOnce(&Cancel) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.pool.run(deadline, work).await
    }

    pub fn table_store(&self) -> &crate::ReadOnlyStore {
        &self.store
    }

    /// The runtime on which blocking work waits for the store.
    pub fn runtime(&self) -> &Handle {
        &self.handle
    }

    /// Lists the commits and complete checkpoints of a Delta table from a version on, page by page as they are read.
    pub fn log_entries(
        &self,
        table: &TableRef,
        from: u64,
    ) -> BoxStream<'static, Result<LogEntry, StoreError>> {
        LogFolder::new(&self.store, table).entries_from(from)
    }

    /// The version that `_last_checkpoint` of a Delta table names.
    pub async fn hinted_checkpoint(&self, table: &TableRef) -> Result<Option<u64>, StoreError> {
        LogFolder::new(&self.store, table).hinted_checkpoint().await
    }
}
