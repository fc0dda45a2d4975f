//! What writers need from a replayed Delta log. The scans block.

use super::change_files::scan_change_files;
use super::checkpoint::{write_checkpoint, writer_features};
use super::clustering::{ClusteringColumn, clustering_columns};
use super::error::explain;
use super::removed::scan_removed;
use super::{Cancel, CheckpointError, CheckpointFile, KernelSnapshot, RemovedFile};
use crate::error::Error;
use crate::snapshot::Log;
use crate::store::LocalFile;
use std::time::Duration;

impl Log {
    /// Returns the kernel's snapshot, which is the same each time. The work grows with the commits since the checkpoint.
    pub(crate) fn kernel(&self) -> Result<KernelSnapshot, Error> {
        self.basis.snapshot(self.version)
    }

    /// Identifies the objects that the version is read from: it changes when any file of the log is replaced or deleted.
    /// `None` for a version that is not the latest.
    pub fn head(&self) -> Option<u64> {
        let changes = self.revision.overwrites + self.revision.deletes;
        Some(self.head? ^ changes.reverse_bits())
    }

    /// How often files of the log had been replaced when it was read. Log cleanup does not change it.
    pub fn overwrites(&self) -> u64 {
        self.revision.overwrites
    }

    /// The names of the table's writer features, as the log spells them.
    pub fn writer_features(&self) -> Vec<String> {
        writer_features(&self.basis.configuration)
    }

    /// The highest row id that row tracking has assigned, if the log records one. Blocks.
    pub fn row_id_high_water_mark(&self) -> Result<Option<i64>, Error> {
        self.kernel()?.get_row_tracking_high_water_mark(&*self.engine).map_err(explain)
    }

    /// The physical paths of the clustering columns. Blocks.
    pub fn clustering_columns(&self) -> Result<Vec<Vec<String>>, Error> {
        Ok(clustering_columns(&*self.engine, &self.kernel()?)?
            .into_iter()
            .map(ClusteringColumn::into_path)
            .collect())
    }

    /// The table's retention of removed files; `None` if it is not set or invalid.
    pub fn deleted_file_retention(&self) -> Option<Duration> {
        let properties = self.basis.configuration.table_properties();
        properties.deleted_file_retention_duration
    }

    /// Whether this version was loaded from a checkpoint of its own.
    pub fn has_checkpoint(&self) -> bool {
        self.basis.checkpoint() == Some(self.version)
    }

    /// The names, in the log's folder, of the checkpoint and the commits from which this version is read.
    pub fn file_names(&self) -> Vec<String> {
        self.basis.file_names(self.version)
    }

    /// Writes a checkpoint of this version to an empty temporary file.
    pub fn write_checkpoint(&self, file: &LocalFile) -> Result<CheckpointFile, CheckpointError> {
        write_checkpoint(&*self.engine, &self.kernel()?, file)
    }

    /// Passes on every `remove` action that the log still holds. Stops at the first error of
    /// `each`.
    pub fn scan_removed(
        &self,
        each: impl FnMut(&RemovedFile<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        scan_removed(&*self.engine, &self.kernel()?, each)
    }

    /// Passes on the path and commit time of every change data file committed since `since_ms`.
    /// Stops at the first error of `each`.
    pub fn scan_change_files(
        &self,
        since_ms: i64,
        cancel: &Cancel,
        each: impl FnMut(&str, i64) -> Result<(), Error>,
    ) -> Result<(), Error> {
        scan_change_files(&*self.engine, self.version, since_ms, cancel, each)
    }
}
