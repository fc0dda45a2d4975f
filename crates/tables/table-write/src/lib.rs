//! Everything that writes tables.
//!
//! - [`DeltaMaintenance`] compacts, checkpoints and vacuums a Delta table.
//! - [`survey_files`] and [`rewrite_files`] compact the data files of an Iceberg table; the caller plans and commits.
//!   [`survey_deletes`] and [`convert_deletes`] do the same for its delete files.
//! - [`restore`] returns a Delta table to an earlier version, and declares what the catalog does for an Iceberg table.
//! - [`WriteSpec`] says how a table's data files are written, and [`FileWriter`] writes every one of them.
//! - [`FooterCheck`] finds the data files of earlier releases that older readers reject, for both compactions.
//! - [`SnapshotBuilder`] builds every Iceberg snapshot that Lakeport commits.
//! - [`iceberg_schema`] translates the schema of a Delta table to Iceberg, for files and manifests that Iceberg engines read.
//! - [`TASKS`] are the parts of maintenance that decode a table's Parquet files, and so run in worker processes.
//! - [`low_level`] has the further parts that `lakeport-table-import` is built from.
//!
//! The crate has no HTTP client and prints nothing: callers provide the store, the catalog, the
//! clock and the output through traits.
//!
//! **Invariant:** data files are complete before one commit makes them visible, and a commit whose outcome is unknown is
//! never reported as failed.

mod conversions;
mod data_file;
mod delta_commit;
mod delta_encryption;
mod delta_features;
mod delta_maintenance;
mod fault;
mod file_io;
mod footer_repair;
mod iceberg_commit;
mod iceberg_rewrite;
pub mod iceberg_schema;
pub mod low_level;
mod redact;
pub mod restore;
mod retry;
mod tasks;

pub use conversions::{ColumnForm, Conversions};
pub use data_file::{
    AddedColumn, ColumnSource, FileStats, FileWriter, PATCH_START, Part, Partition,
    PartitionedWriter, PatchWriter, Splice, SpliceCheck, Trim, WriteError, WriteSpec, WrittenFile,
    annotated_schema,
};
pub use delta_features::ROW_TRACKING_COLUMNS;
pub use delta_maintenance::{
    COMMIT_TIME, Checkpointed, Compacted, CompactionPlan, DeltaMaintenance, Garbage, GarbageFile,
    GuardedClock, MaintenanceError, ScheduledRun, SkippedFile,
};
pub use file_io::FileIo;
pub use footer_repair::{FooterCheck, data_file_name};
pub use iceberg_commit::{
    Folder, NewDeletes, PartitionTuple, SnapshotBuilder, SnapshotCommit, SnapshotError,
    SnapshotOperation, StagedSnapshot, current_manifests, with_scheme_of,
};
pub use iceberg_rewrite::convert::{
    CONVERTED_DELETES, Converted, DeleteChanges, DeleteId, DeleteSurvey, convert_deletes,
    files_with_new_deletes, survey_deletes,
};
pub use iceberg_rewrite::{
    DerivedValue, EachBatch, IcebergReader, ParquetReader, RewriteMode, RewriteOptions, Rewritten,
    RowFilter, Selection, SkipReason, Skipped, StoredFile, Survey, SurveyedFile, rewrite_files,
    survey_files,
};
pub use iceberg_schema::CopyLayout;
pub use lakeport_table_read::arrays;
pub use redact::{MetadataFile, RedactError};
pub use retry::{COMMIT_TRIES, back_off};
pub use tasks::TASKS;

/// Most files that an overwrite removes. Its commit is built in memory, and names each of them.
pub const OVERWRITE_FILES_MAX: usize = 1_000_000;
