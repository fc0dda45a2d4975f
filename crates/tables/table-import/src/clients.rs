//! What an import needs from its caller: the catalog and an output.

use super::{RequestError, SchemaColumn};
use async_trait::async_trait;
use lakeport_diagnostics::Warning;
use serde_json::Value;

/// One table of an Iceberg REST catalog. Metadata and requests are the JSON of that API.
#[async_trait(?Send)]
pub trait CatalogClient {
    /// Whether the table exists. Fails if its namespace does not.
    async fn exists(&self) -> Result<bool, RequestError>;

    /// The table's current metadata.
    async fn load(&self) -> Result<Value, RequestError>;

    /// Creates the table empty, and returns its metadata. The request lacks the table's name.
    async fn create(&self, request: Value) -> Result<Value, RequestError>;

    async fn commit(&self, request: &Value) -> Result<(), RequestError>;
}

/// Receives what the user should know during an import.
pub trait Reporter: Send + Sync {
    /// A decision that the import made with certainty.
    fn note(&self, text: &str);

    /// Advice about the files.
    fn warning(&self, warning: &Warning);

    /// The columns of the new table, before any file is converted.
    fn schema(&self, columns: &[SchemaColumn]);

    /// Starts a phase. It ends when the result is dropped.
    fn start(&self, phase: Phase, total_bytes: u64) -> Box<dyn Progress>;
}

/// A long part of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Objects of a store are copied to this machine.
    Downloading,
    /// The input files are inspected.
    Reading,
    /// They are converted to Parquet.
    Writing,
    /// The data files are uploaded.
    Uploading,
}

/// Counts the bytes of a phase.
pub trait Progress: Send + Sync {
    /// So many more bytes are done.
    fn add(&self, bytes: u64);
}
