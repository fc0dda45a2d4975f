//! The building blocks of `lakeport-table-write`. Code that only reads tables needs none of them.
//!
//! Most of them block, so they run inside [`TableReader::run_blocking`]. None exposes a type of `delta_kernel`.

pub use crate::kernel::{Cancel, CheckpointError, CheckpointFile, FileShape, NewFile, RemovedFile};
pub use crate::snapshot::Log;
pub use crate::timestamps::{Precision, may_have_nanos, precision};

use crate::error::Error;
use crate::log_files::LogFolder;
use crate::reader::TableReader;
use crate::store::StoreError;
use crate::table_ref::TableRef;
use std::time::Duration;
use tokio::runtime::Handle;

impl TableReader {
    /// Runs blocking work on one of the reader's threads. Dropping the call cancels the work.
    ///
    /// # Errors
    /// The work's own error, [`Error::Busy`] if no thread is free, or [`Error::Deadline`].
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        deadline: Duration,
        work: impl FnOnce(&Cancel) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.pool.run(deadline, work).await
    }

    /// The runtime on which blocking work waits for the store.
    pub fn runtime(&self) -> &Handle {
        &self.handle
    }

    /// The version that `_last_checkpoint` of a Delta table names.
    ///
    /// # Errors
    /// When the store is unavailable.
    pub async fn hinted_checkpoint(&self, table: &TableRef) -> Result<Option<u64>, StoreError> {
        LogFolder::new(&self.store, table).hinted_checkpoint().await
    }
}
