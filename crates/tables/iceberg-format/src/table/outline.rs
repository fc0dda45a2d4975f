//! Table metadata without its history, for code that only reads or writes data files.

use super::TableMetadata;
use serde::de::{Deserialize, Deserializer, Error};

impl TableMetadata {
    /// The schemas, partition specs, sort orders and properties, without snapshots, references, logs and statistics.
    /// Never write the result as the table's metadata.
    #[must_use]
    pub fn without_history(&self) -> Self {
        let mut table = self.clone();
        if !self.has_all_schemas() {
            // A snapshot may be all that shows the loss.
            table.record_lost_schemas();
        }
        table.snapshots.clear();
        table.refs.clear();
        table.snapshot_log.clear();
        table.metadata_log.clear();
        table.statistics.clear();
        table.partition_statistics.clear();
        table
    }
}

/// Reads the content of a metadata file. It works only with `serde_json`.
impl<'de> Deserialize<'de> for TableMetadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<serde_json::value::RawValue>::deserialize(deserializer)?;
        Self::parse(text.get().as_bytes()).map_err(D::Error::custom)
    }
}
