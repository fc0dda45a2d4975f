//! Everything that writes tables.
//!
//! - [`import`] creates a Delta or Iceberg table from Parquet, CSV and JSON files, or appends them to one.
//! - [`Upkeep`] compacts, checkpoints and vacuums a Delta table.
//!
//! The crate has no HTTP client and prints nothing: callers provide the store, the catalog and the output through traits.
//!
//! **Invariant:** data files are complete before one commit makes them visible, and a commit whose outcome is unknown is
//! never reported as failed.

mod delta_features;
mod delta_maintenance;
pub mod import;

pub use delta_maintenance::{
    COMMIT_TIME, Checkpointed, Compacted, CompactionPlan, Garbage, GarbageFile, SkippedFile,
    TableWriter, Upkeep, UpkeepError, WrittenNew,
};
