use super::TableMetadata;
use std::collections::HashSet;
use uuid::Uuid;

/// What a catalog keeps of a table besides its metadata location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSummary {
    pub uuid: Option<Uuid>,
    pub location: String,
    /// 1, 2 or 3.
    pub format_version: u8,
    /// The highest sequence number of a snapshot.
    pub last_sequence_number: i64,
    /// The next row id of row lineage.
    pub next_row_id: i64,
    pub current_snapshot_id: Option<i64>,
    pub current_schema_id: i32,
    /// When the metadata was written, in milliseconds since the Unix epoch.
    pub last_updated_ms: i64,
}

impl TableMetadata {
    /// The few numbers that a catalog keeps at hand.
    pub fn summary(&self) -> TableSummary {
        TableSummary {
            uuid: self.uuid,
            location: self.location.clone(),
            format_version: self.format_version,
            last_sequence_number: self.last_sequence_number,
            next_row_id: self.next_row_id,
            current_snapshot_id: self.current_snapshot_id(),
            current_schema_id: self.current_schema_id,
            last_updated_ms: self.last_updated_ms,
        }
    }

    /// The table for `snapshots=refs`: with only the snapshots that branches and tags reference, and their statistics.
    /// The snapshot log stays complete. Never write the result as the table's metadata.
    #[must_use]
    pub fn with_referenced_snapshots(&self) -> Self {
        let referenced: HashSet<i64> = self.refs.values().map(|r| r.snapshot_id).collect();
        let mut table = self.clone();
        table.snapshots.retain(|s| referenced.contains(&s.id));
        table.statistics.retain(|s| referenced.contains(&s.snapshot_id));
        let partitions = &mut table.partition_statistics;
        partitions.retain(|s| referenced.contains(&s.snapshot_id));
        table
    }
}
