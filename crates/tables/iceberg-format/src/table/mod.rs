//! Table metadata.

mod as_of;
mod check;
mod create;
mod file;
mod for_readers;
mod foreign;
mod outline;
mod read;
mod size;
mod summary;
mod version1;
mod write;

pub use create::{CreateTable, NewTable};
pub(crate) use create::{FORMAT_VERSION_DEFAULT, remove_reserved};
pub use file::MetadataFile;
pub(crate) use read::{check_format_version, read_properties, without_trailing_slash};
pub use summary::TableSummary;

use crate::json::{Json, Object};
use crate::partition::PartitionSpec;
use crate::refs::{MAIN, SnapshotRef};
use crate::schema::Schema;
use crate::snapshot::{EncryptionKey, Snapshot, StatisticsFile};
use crate::sort::SortOrder;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

pub const FORMAT_VERSION_MAX: u8 = 3;

/// A Lakeport field that other readers ignore. See [`TableMetadata::has_all_schemas`].
const SCHEMAS_LOST: &str = "lakeport-schemas-lost";

/// The content of a table metadata file.
///
/// Every part keeps the JSON that it came from, so unknown fields are written back unchanged. A value of this type is
/// valid: ids resolve, references point to snapshots, and no sequence number exceeds `last-sequence-number`. Cloning
/// shares the parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableMetadata {
    pub(crate) format_version: u8,
    pub(crate) uuid: Option<Uuid>,
    pub(crate) location: String,
    pub(crate) last_sequence_number: i64,
    pub(crate) last_updated_ms: i64,
    pub(crate) last_column_id: i32,
    pub(crate) schemas: Vec<Schema>,
    pub(crate) current_schema_id: i32,
    pub(crate) specs: Vec<PartitionSpec>,
    pub(crate) default_spec_id: i32,
    pub(crate) last_partition_id: i32,
    pub(crate) sort_orders: Vec<SortOrder>,
    pub(crate) default_sort_order_id: i32,
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) snapshots: Vec<Snapshot>,
    pub(crate) refs: BTreeMap<String, SnapshotRef>,
    pub(crate) snapshot_log: Vec<SnapshotLogEntry>,
    pub(crate) metadata_log: Vec<MetadataLogEntry>,
    pub(crate) statistics: Vec<StatisticsFile>,
    pub(crate) partition_statistics: Vec<StatisticsFile>,
    pub(crate) next_row_id: i64,
    pub(crate) encryption_keys: Vec<EncryptionKey>,
    /// Unknown fields.
    pub(crate) other: Object,
}

/// An entry of the snapshot log: a change of the current snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotLogEntry {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    pub snapshot_id: i64,
    pub(crate) json: Arc<Object>,
}

/// An entry of the metadata log: an earlier metadata file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataLogEntry {
    /// When it was written, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    pub file: Box<str>,
    pub(crate) json: Arc<Object>,
}

impl TableMetadata {
    /// 1, 2 or 3.
    pub fn format_version(&self) -> u8 {
        self.format_version
    }

    /// `table-uuid`. Registered tables of format version 1 may have none yet.
    pub fn uuid(&self) -> Option<Uuid> {
        self.uuid
    }

    /// The same table with a UUID, if it had none. A catalog assigns one when it registers a table, and supplies the
    /// same one at each later load until a commit has written it.
    #[must_use]
    pub fn with_uuid(mut self, uuid: Uuid) -> Self {
        self.uuid.get_or_insert(uuid);
        self
    }

    /// The table location, without a trailing slash.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// The highest assigned sequence number; 0 in format version 1.
    pub fn last_sequence_number(&self) -> i64 {
        self.last_sequence_number
    }

    /// When the metadata was written, in milliseconds since the Unix epoch.
    pub fn last_updated_ms(&self) -> i64 {
        self.last_updated_ms
    }

    /// The highest assigned field id.
    pub fn last_column_id(&self) -> i32 {
        self.last_column_id
    }

    pub fn schemas(&self) -> &[Schema] {
        &self.schemas
    }

    pub fn schema(&self, id: i32) -> Option<&Schema> {
        self.schemas.iter().find(|s| s.id() == id)
    }

    pub fn current_schema(&self) -> &Schema {
        let current = self.schema(self.current_schema_id);
        current.expect("the current schema is checked when metadata is made")
    }

    /// Whether nothing shows that a schema was removed. That does not prove what data files contain: they can be
    /// imported, and old metadata of format version 1 keeps only one schema.
    pub fn has_all_schemas(&self) -> bool {
        let ids: HashSet<i32> = self.schemas.iter().map(Schema::id).collect();
        let of_snapshots = self.snapshots.iter().filter_map(|s| s.schema_id);
        self.other.get(SCHEMAS_LOST).is_none()
            && (0..).zip(&self.schemas).all(|(id, _)| ids.contains(&id))
            && of_snapshots.into_iter().all(|id| ids.contains(&id))
    }

    /// Records in the metadata that schemas were removed. The highest schema ids are reused, so nothing else would show
    /// it.
    pub(crate) fn record_lost_schemas(&mut self) {
        self.other.set(SCHEMAS_LOST, Json::Bool(true));
    }

    pub fn partition_specs(&self) -> &[PartitionSpec] {
        &self.specs
    }

    /// The partition spec of new files.
    pub fn default_partition_spec(&self) -> &PartitionSpec {
        let default = self.specs.iter().find(|s| s.id() == self.default_spec_id);
        default.expect("the default spec is checked when metadata is made")
    }

    /// The highest assigned partition field id.
    pub fn last_partition_id(&self) -> i32 {
        self.last_partition_id
    }

    pub fn sort_orders(&self) -> &[SortOrder] {
        &self.sort_orders
    }

    /// The sort order that writers should use.
    pub fn default_sort_order(&self) -> &SortOrder {
        let id = self.default_sort_order_id;
        let default = self.sort_orders.iter().find(|s| s.id() == id);
        default.expect("the default order is checked when metadata is made")
    }

    pub fn properties(&self) -> &BTreeMap<String, String> {
        &self.properties
    }

    /// All snapshots, in the order in which they were added.
    pub fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    pub fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        // Recent ones are wanted most.
        self.snapshots.iter().rfind(|s| s.id == id)
    }

    /// The current snapshot; `None` if the table has no data yet.
    pub fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot(self.current_snapshot_id()?)
    }

    pub fn current_snapshot_id(&self) -> Option<i64> {
        self.refs.get(MAIN).map(|main| main.snapshot_id)
    }

    /// Branches and tags by name, [`MAIN`] among them if the table has data.
    pub fn refs(&self) -> &BTreeMap<String, SnapshotRef> {
        &self.refs
    }

    /// The snapshot log: the changes of the current snapshot, oldest first.
    pub fn snapshot_log(&self) -> &[SnapshotLogEntry] {
        &self.snapshot_log
    }

    /// The metadata log: earlier metadata files, oldest first.
    pub fn metadata_log(&self) -> &[MetadataLogEntry] {
        &self.metadata_log
    }

    pub fn statistics(&self) -> &[StatisticsFile] {
        &self.statistics
    }

    pub fn partition_statistics(&self) -> &[StatisticsFile] {
        &self.partition_statistics
    }

    /// The next row id of row lineage; 0 before format version 3.
    pub fn next_row_id(&self) -> i64 {
        self.next_row_id
    }

    /// Wrapped keys of an encrypted table.
    pub fn encryption_keys(&self) -> &[EncryptionKey] {
        &self.encryption_keys
    }
}

impl SnapshotLogEntry {
    pub(crate) fn new(timestamp_ms: i64, snapshot_id: i64) -> Self {
        let json =
            [("timestamp-ms", Json::int(timestamp_ms)), ("snapshot-id", Json::int(snapshot_id))];
        Self { timestamp_ms, snapshot_id, json: Arc::new(json.into()) }
    }
}

impl MetadataLogEntry {
    pub(crate) fn new(timestamp_ms: i64, file: &str) -> Self {
        let json = [("timestamp-ms", Json::int(timestamp_ms)), ("metadata-file", Json::text(file))];
        Self { timestamp_ms, file: file.into(), json: Arc::new(json.into()) }
    }
}
