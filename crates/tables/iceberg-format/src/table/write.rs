use super::TableMetadata;
use crate::json::{objects, to_text};
use serde::ser::{Serialize, SerializeMap, Serializer};
use std::collections::BTreeMap;

impl TableMetadata {
    /// The metadata file, uncompressed and without spaces.
    pub fn to_json(&self) -> String {
        to_text(self)
    }

    fn write_head<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        map.serialize_entry("format-version", &self.format_version)?;
        if let Some(uuid) = self.uuid {
            map.serialize_entry("table-uuid", &uuid)?;
        }
        map.serialize_entry("location", &self.location)?;
        if self.format_version > 1 {
            map.serialize_entry("last-sequence-number", &self.last_sequence_number)?;
        }
        map.serialize_entry("last-updated-ms", &self.last_updated_ms)
    }

    fn write_versions<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        map.serialize_entry("last-column-id", &self.last_column_id)?;
        map.serialize_entry("current-schema-id", &self.current_schema_id)?;
        map.serialize_entry("schemas", &objects(&self.schemas, |s| s.json()))?;
        map.serialize_entry("default-spec-id", &self.default_spec_id)?;
        map.serialize_entry("partition-specs", &objects(&self.specs, |s| s.json()))?;
        if self.format_version == 1 {
            // For readers that predate `schemas` and `partition-specs`.
            map.serialize_entry("schema", self.current_schema().json())?;
            if let Some(fields) = self.default_partition_spec().json().get("fields") {
                map.serialize_entry("partition-spec", fields)?;
            }
        }
        map.serialize_entry("last-partition-id", &self.last_partition_id)?;
        map.serialize_entry("default-sort-order-id", &self.default_sort_order_id)?;
        map.serialize_entry("sort-orders", &objects(&self.sort_orders, |s| s.json()))?;
        map.serialize_entry("properties", &self.properties)
    }

    fn write_snapshots<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        // As Java writes it: old readers of format versions 1 and 2 require a number.
        let current = self.current_snapshot_id().or((self.format_version < 3).then_some(-1));
        map.serialize_entry("current-snapshot-id", &current)?;
        if self.format_version >= 3 {
            map.serialize_entry("next-row-id", &self.next_row_id)?;
        }
        if !self.encryption_keys.is_empty() {
            map.serialize_entry("encryption-keys", &objects(&self.encryption_keys, |k| k.json()))?;
        }
        let refs: BTreeMap<_, _> = self.refs.iter().map(|(name, r)| (name, r.json())).collect();
        map.serialize_entry("refs", &refs)?;
        map.serialize_entry("snapshots", &objects(&self.snapshots, |s| s.json()))?;
        map.serialize_entry("statistics", &objects(&self.statistics, |s| s.json()))?;
        let partitions = objects(&self.partition_statistics, |s| s.json());
        map.serialize_entry("partition-statistics", &partitions)?;
        map.serialize_entry("snapshot-log", &objects(&self.snapshot_log, |e| &e.json))?;
        map.serialize_entry("metadata-log", &objects(&self.metadata_log, |e| &e.json))
    }
}

/// The content of the metadata file. It works only with `serde_json`.
impl Serialize for TableMetadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.write_head(&mut map)?;
        self.write_versions(&mut map)?;
        self.write_snapshots(&mut map)?;
        for (name, value) in self.other.iter() {
            map.serialize_entry(name, value)?;
        }
        map.end()
    }
}
