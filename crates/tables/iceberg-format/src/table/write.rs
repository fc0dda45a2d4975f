use super::TableMetadata;
use crate::json::ObjectWriter;
use crate::refs::SnapshotRef;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

impl TableMetadata {
    /// The metadata file, uncompressed and without spaces.
    pub fn to_json(&self) -> String {
        let mut out = String::new();
        let mut writer = ObjectWriter::new(&mut out);
        self.write_head(&mut writer);
        self.write_versions(&mut writer);
        self.write_snapshots(&mut writer);
        for (name, value) in self.other.iter() {
            value.write(writer.field(name));
        }
        writer.end();
        out
    }

    fn write_head(&self, writer: &mut ObjectWriter<'_>) {
        writer.number("format-version", self.format_version);
        if let Some(uuid) = self.uuid {
            writer.text("table-uuid", &uuid.to_string());
        }
        writer.text("location", &self.location);
        if self.format_version > 1 {
            writer.number("last-sequence-number", self.last_sequence_number);
        }
        writer.number("last-updated-ms", self.last_updated_ms);
    }

    fn write_versions(&self, writer: &mut ObjectWriter<'_>) {
        writer.number("last-column-id", self.last_column_id);
        writer.number("current-schema-id", self.current_schema_id);
        writer.objects("schemas", self.schemas.iter().map(|s| s.json()));
        writer.number("default-spec-id", self.default_spec_id);
        writer.objects("partition-specs", self.specs.iter().map(|s| s.json()));
        if self.format_version == 1 {
            // For readers that predate `schemas` and `partition-specs`.
            self.current_schema().json().write(writer.field("schema"));
            if let Some(fields) = self.default_partition_spec().json().get("fields") {
                fields.write(writer.field("partition-spec"));
            }
        }
        writer.number("last-partition-id", self.last_partition_id);
        writer.number("default-sort-order-id", self.default_sort_order_id);
        writer.objects("sort-orders", self.sort_orders.iter().map(|s| s.json()));
        writer.texts("properties", &self.properties);
    }

    fn write_snapshots(&self, writer: &mut ObjectWriter<'_>) {
        match self.current_snapshot_id() {
            Some(id) => writer.number("current-snapshot-id", id),
            // As Java writes it: old readers of format versions 1 and 2 require a number.
            None if self.format_version < 3 => writer.number("current-snapshot-id", -1),
            None => writer.field("current-snapshot-id").push_str("null"),
        }
        if self.format_version >= 3 {
            writer.number("next-row-id", self.next_row_id);
        }
        if !self.encryption_keys.is_empty() {
            writer.objects("encryption-keys", self.encryption_keys.iter().map(|k| k.json()));
        }
        let mut refs = ObjectWriter::new(writer.field("refs"));
        for (name, target) in &self.refs {
            SnapshotRef::json(target).write(refs.field(name));
        }
        refs.end();
        writer.objects("snapshots", self.snapshots.iter().map(|s| s.json()));
        writer.objects("statistics", self.statistics.iter().map(|s| s.json()));
        let partitions = self.partition_statistics.iter();
        writer.objects("partition-statistics", partitions.map(|s| s.json()));
        writer.objects("snapshot-log", self.snapshot_log.iter().map(|e| &*e.json));
        writer.objects("metadata-log", self.metadata_log.iter().map(|e| &*e.json));
    }
}

/// For responses that embed the metadata. It works only with `serde_json`.
impl Serialize for TableMetadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json = RawValue::from_string(self.to_json());
        json.map_err(S::Error::custom)?.serialize(serializer)
    }
}
