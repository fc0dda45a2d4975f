//! The Avro schemas that manifests and manifest lists are written with.
//!
//! Field names are those of the specification: some readers use them instead of the field ids.

const INT: &str = r#""int""#;
const LONG: &str = r#""long""#;
const TEXT: &str = r#""string""#;
const BYTES: &str = r#""bytes""#;

fn required(name: &str, kind: &str, id: i32) -> String {
    format!(r#"{{"name":"{name}","type":{kind},"field-id":{id}}}"#)
}

fn optional(name: &str, kind: &str, id: i32) -> String {
    format!(r#"{{"name":"{name}","type":["null",{kind}],"default":null,"field-id":{id}}}"#)
}

fn is_one_of(field: &str, names: &[&str]) -> bool {
    let starts = |name: &&str| field.starts_with(&format!(r#"{{"name":"{name}","#));
    names.iter().any(starts)
}

fn record(name: &str, fields: &[String]) -> String {
    let fields = fields.join(",");
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

fn list(kind: &str, id: i32) -> String {
    format!(r#"{{"type":"array","items":{kind},"element-id":{id}}}"#)
}

/// A map from field ids to values, encoded as an array of key-value records. `key` is the field id of the key.
fn by_column(name: &str, kind: &str, id: i32, key: i32) -> String {
    let value = key + 1;
    let fields = [required("key", INT, key), required("value", kind, value)];
    let entry = record(&format!("k{key}_v{value}"), &fields);
    let map = format!(r#"{{"type":"array","items":{entry},"logicalType":"map"}}"#);
    optional(name, &map, id)
}

/// The `manifest_entry` schema. Its fields are in the order in which [`super::writer`] writes them.
pub(super) fn manifest_entry(format_version: u8, partition_type: &str) -> String {
    let mut file = vec![
        required("content", INT, 134),
        required("file_path", TEXT, 100),
        required("file_format", TEXT, 101),
        required("partition", partition_type, 102),
        required("record_count", LONG, 103),
        required("file_size_in_bytes", LONG, 104),
        by_column("column_sizes", LONG, 108, 117),
        by_column("value_counts", LONG, 109, 119),
        by_column("null_value_counts", LONG, 110, 121),
        by_column("nan_value_counts", LONG, 137, 138),
        by_column("lower_bounds", BYTES, 125, 126),
        by_column("upper_bounds", BYTES, 128, 129),
        optional("key_metadata", BYTES, 131),
        optional("split_offsets", &list(LONG, 133), 132),
        optional("equality_ids", &list(INT, 136), 135),
        optional("sort_order_id", INT, 140),
        optional("referenced_data_file", TEXT, 143),
    ];
    if format_version == 1 {
        file.retain(|field| {
            !is_one_of(field, &["content", "equality_ids", "referenced_data_file"])
        });
        // Deprecated, but required. It follows `file_size_in_bytes`.
        file.insert(5, required("block_size_in_bytes", LONG, 105));
        let entry = [
            required("status", INT, 0),
            required("snapshot_id", LONG, 1),
            required("data_file", &record("r2", &file), 2),
        ];
        return record("manifest_entry", &entry);
    }
    if format_version >= 3 {
        file.push(optional("first_row_id", LONG, 142));
        file.push(optional("content_offset", LONG, 144));
        file.push(optional("content_size_in_bytes", LONG, 145));
    }
    let entry = [
        required("status", INT, 0),
        optional("snapshot_id", LONG, 1),
        optional("sequence_number", LONG, 3),
        optional("file_sequence_number", LONG, 4),
        required("data_file", &record("r2", &file), 2),
    ];
    record("manifest_entry", &entry)
}

/// The `manifest_file` schema. Its fields are in the order in which [`super::list`] writes them.
pub(super) fn manifest_file(format_version: u8) -> String {
    let summary = [
        required("contains_null", r#""boolean""#, 509),
        optional("contains_nan", r#""boolean""#, 518),
        optional("lower_bound", BYTES, 510),
        optional("upper_bound", BYTES, 511),
    ];
    let mut manifest = vec![
        required("manifest_path", TEXT, 500),
        required("manifest_length", LONG, 501),
        required("partition_spec_id", INT, 502),
        required("content", INT, 517),
        required("sequence_number", LONG, 515),
        required("min_sequence_number", LONG, 516),
        required("added_snapshot_id", LONG, 503),
        required("added_files_count", INT, 504),
        required("existing_files_count", INT, 505),
        required("deleted_files_count", INT, 506),
        required("added_rows_count", LONG, 512),
        required("existing_rows_count", LONG, 513),
        required("deleted_rows_count", LONG, 514),
        optional("partitions", &list(&record("r508", &summary), 508), 507),
        optional("key_metadata", BYTES, 519),
    ];
    if format_version == 1 {
        manifest.retain(|field| {
            !is_one_of(field, &["content", "sequence_number", "min_sequence_number"])
        });
    }
    if format_version >= 3 {
        manifest.push(optional("first_row_id", LONG, 520));
    }
    record("manifest_file", &manifest)
}
