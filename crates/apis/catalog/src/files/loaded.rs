//! Parsed metadata with its text and its size in memory.

use bytes::Bytes;
use lakeport_iceberg_format::{TableMetadata, ViewMetadata, parsed_size};

/// Parsed metadata, together with the JSON text that responses return.
pub struct Loaded<T> {
    pub metadata: T,
    pub(crate) json: Bytes,
    /// The [`parsed_size`] of `json`.
    pub(crate) parsed_bytes: usize,
}

impl<T> Loaded<T> {
    fn new(metadata: T, json: String) -> Self {
        let json = without_spare_capacity(json);
        Self { metadata, parsed_bytes: parsed_size(&json), json }
    }

    /// The memory that it takes. Building the next version from it takes no more than that again.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.json.len() + self.parsed_bytes
    }
}

impl Loaded<TableMetadata> {
    /// The length of the metadata file, uncompressed.
    pub fn n_bytes(&self) -> usize {
        self.json.len()
    }

    /// Returns other metadata that is derived from this, and counts as equally large.
    #[must_use]
    pub fn with_metadata(&self, metadata: TableMetadata) -> Self {
        Self { metadata, json: self.json.clone(), parsed_bytes: self.parsed_bytes }
    }

    /// Wraps table metadata that has not been written to a file.
    pub(crate) fn of_table(metadata: TableMetadata) -> Self {
        let json = metadata.to_json();
        Self::new(metadata, json)
    }

    /// Wraps the result of a commit.
    pub(crate) fn of_change(change: lakeport_iceberg_format::Change) -> Self {
        Self::new(change.metadata, change.json)
    }
}

impl Loaded<ViewMetadata> {
    /// Wraps view metadata that has not been written to a file.
    pub(crate) fn of_view(metadata: ViewMetadata) -> Self {
        let json = metadata.to_json();
        Self::new(metadata, json)
    }
}

fn without_spare_capacity(text: String) -> Bytes {
    text.into_bytes().into_boxed_slice().into()
}
