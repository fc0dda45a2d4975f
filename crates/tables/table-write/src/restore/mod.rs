//! What a restore as of a time needs to know of table formats. The job is in `lakeport-replication`.

mod delta;

pub use delta::{DeltaState, Rollback};

use async_trait::async_trait;
use bytes::Bytes;
use lakeport_proto::control::EntryRow;
use lakeport_table_read::TableReader;
use lakeport_types::ErrorClass;
use std::sync::{Arc, Weak};

/// Why a table was not restored, or that this is unknown.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The source of a restore. Keys are those of the table's bucket, and the time `u64::MAX` is the present.
#[async_trait]
pub trait PastFiles: Send + Sync {
    /// The time to restore.
    fn at_ms(&self) -> u64;

    async fn exists(&self, key: &str, at_ms: u64) -> Result<bool, Failure>;

    async fn read(&self, key: &str, at_ms: u64) -> Result<Bytes, Failure>;

    /// The Iceberg metadata file of the time that has the highest number below that of `key` in its folder, and how far below
    /// that is. `None` unless there is exactly one.
    async fn metadata_before(&self, key: &str) -> Result<Option<(String, u64)>, Failure>;

    /// Fails unless the store has these files as they were, or would have after a run that is not dry.
    async fn require(&self, keys: Vec<String>) -> Result<(), Failure>;
}

/// What restoring a table takes, in the order of how much it undoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Its log or its catalog entry is as it was.
    Nothing,
    /// It is gone or can't be read.
    Recreate,
    /// It has later commits, another name or other properties.
    RollBack,
    /// Another table has taken its place.
    Replace,
}

/// An Iceberg table or view as it was.
#[derive(Clone, Debug)]
pub struct PastTable {
    /// Its `delta_version` may be too low.
    pub row: EntryRow,
    /// When it was next changed.
    pub until_ms: Option<u64>,
}

/// The catalog, which alone writes metadata files and moves pointers.
#[async_trait]
pub trait Catalog: Send + Sync {
    fn table_reader(&self) -> &Arc<TableReader>;

    /// Lets the catalog undrop tables. Only the first call has an effect.
    fn undrop_with(&self, windows: Weak<dyn Windows>);

    /// Goes back from a row that may have later commits to the one of the time.
    async fn rewind(&self, files: &dyn PastFiles, later: PastTable) -> Result<PastTable, Failure>;

    /// Requires every file of the current snapshot.
    async fn require_files(&self, files: &dyn PastFiles, past: &EntryRow) -> Result<(), Failure>;

    /// Finds the step for an entry of a warehouse. For a Delta table it concerns only the entry, not the log.
    async fn plan(
        &self,
        files: &dyn PastFiles,
        warehouse: &str,
        past: &EntryRow,
    ) -> Result<Step, Failure>;

    /// Takes the step that was planned. The namespace and the files must exist.
    async fn restore(
        &self,
        files: &dyn PastFiles,
        warehouse: &str,
        past: &EntryRow,
        step: Step,
        owner: &str,
    ) -> Result<(), Failure>;
}

/// Why files or namespaces of a dropped table were not restored.
#[derive(Clone, Debug)]
pub struct NotRestored {
    pub class: ErrorClass,
    /// The cause, and what to do.
    pub message: String,
}

/// The recovery windows of this store, from which the catalog undrops tables.
#[async_trait]
pub trait Windows: Send + Sync {
    /// Opens a warehouse as it was just before a drop. `owner` owns what is restored.
    async fn before_drop(
        self: Arc<Self>,
        warehouse: &str,
        dropped_ms: u64,
        owner: &str,
    ) -> Result<Box<dyn BeforeDrop>, NotRestored>;
}

/// A warehouse as it was just before a drop. Its methods restore what is missing, and replace nothing.
#[async_trait]
pub trait BeforeDrop: Send + Sync {
    /// Restores the objects with a prefix, except the server's own records.
    async fn restore_folder(&self, prefix: &str) -> Result<(), NotRestored>;

    /// Restores files that the table names. Returns the keys that are lost, or that have other contents by now.
    async fn restore_files(&self, keys: Vec<String>) -> Result<Vec<String>, NotRestored>;

    /// Creates a namespace and its parents again, as far as the catalog's history has them.
    async fn restore_namespace(&self, levels: &[String]) -> Result<(), NotRestored>;
}
