//! A table as `table show` prints it.

use super::property_lines;
use crate::admin::{human_bytes, items, text};
use crate::local_time::local_ms;
use crate::output;
use lakeport_diagnostics::counted;
use serde_json::Value;

/// `table` is the catalog's answer.
pub(super) fn table_text(name: &str, table: &Value) -> String {
    let metadata = &table["metadata"];
    let mut lines = vec![
        format!("Table: {name}"),
        format!("ID: {}", text(metadata, "table-uuid")),
        format!("Format version: {}", text(metadata, "format-version")),
        format!("Location: {}", text(metadata, "location")),
        format!("Metadata file: {}", text(table, "metadata-location")),
        format!("Updated: {}", local_ms(&metadata["last-updated-ms"])),
        format!("Rows: {}", rows(metadata)),
        format!("Snapshots: {}", items(metadata, "snapshots").len()),
    ];
    let partitions = partitions(metadata);
    if !partitions.is_empty() {
        lines.push(format!("Partitioned by: {partitions}"));
    }
    let schema = current(metadata, "schemas", "current-schema-id", "schema-id");
    lines.extend(definition_lines(metadata, &schema));
    lines.join("\n")
}

/// The properties and columns of a table or view.
pub(super) fn definition_lines(metadata: &Value, schema: &Value) -> Vec<String> {
    let mut lines = property_lines(&metadata["properties"]);
    lines.push("Columns:".to_owned());
    lines.extend(column_table(schema).lines().map(|line| format!("  {line}")));
    lines
}

/// The one of several versions that counts now.
pub(super) fn current(metadata: &Value, list: &str, current: &str, id: &str) -> Value {
    let all = items(metadata, list);
    let found = all.into_iter().find(|item| item[id] == metadata[current]);
    found.unwrap_or_default()
}

/// From the summary of the last snapshot, as its writer has counted.
fn rows(metadata: &Value) -> String {
    let snapshot = current(metadata, "snapshots", "current-snapshot-id", "snapshot-id");
    if snapshot.is_null() {
        return "none yet".to_owned();
    }
    let count = |name: &str| -> Option<u64> { snapshot["summary"][name].as_str()?.parse().ok() };
    let (Some(rows), Some(files)) = (count("total-records"), count("total-data-files")) else {
        return "not counted".to_owned();
    };
    let size = count("total-files-size").map(|n| format!(", {}", human_bytes(n)));
    let deletes = count("total-delete-files").filter(|n| *n > 0);
    let deletes = deletes.map(|n| format!(", and {}", counted(n, "delete file")));
    let size = size.unwrap_or_default();
    let deletes = deletes.unwrap_or_default();
    format!("{rows} in {files} files{size}{deletes}")
}

fn partitions(metadata: &Value) -> String {
    let spec = current(metadata, "partition-specs", "default-spec-id", "spec-id");
    let fields = items(&spec, "fields").into_iter();
    let fields = fields.map(|field| {
        let name = text(&field, "name");
        let transform = text(&field, "transform");
        match transform.as_str() {
            "identity" => name,
            _ => format!("{name} ({transform})"),
        }
    });
    fields.collect::<Vec<_>>().join(", ")
}

fn column_table(schema: &Value) -> String {
    let fields = items(schema, "fields").into_iter();
    let rows = fields.map(|field| {
        let required = match field["required"] {
            Value::Bool(true) => "required",
            _ => "",
        };
        vec![
            text(&field, "name"),
            type_text(&field["type"]),
            required.to_owned(),
            text(&field, "doc"),
        ]
    });
    output::table(&["NAME", "TYPE", "", ""], rows)
}

/// A type as engines write it.
fn type_text(kind: &Value) -> String {
    match kind["type"].as_str() {
        Some("list") => format!("list<{}>", type_text(&kind["element"])),
        Some("map") => {
            let key = type_text(&kind["key"]);
            let value = type_text(&kind["value"]);
            format!("map<{key}, {value}>")
        }
        Some("struct") => {
            let fields = items(kind, "fields").into_iter();
            let fields = fields
                .map(|field| format!("{}: {}", text(&field, "name"), type_text(&field["type"])));
            format!("struct<{}>", fields.collect::<Vec<_>>().join(", "))
        }
        _ => kind.as_str().unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn table() -> Value {
        json!({ "metadata-location": "s3://lake/t/metadata/2.json", "metadata": {
            "table-uuid": "U", "format-version": 2, "location": "s3://lake/t",
            "current-schema-id": 1, "default-spec-id": 0, "current-snapshot-id": 9,
            "schemas": [
                { "schema-id": 0, "fields": [] },
                { "schema-id": 1, "fields": [
                    { "id": 1, "name": "id", "type": "long", "required": true },
                    { "id": 2, "name": "tags", "required": false, "type": {
                        "type": "list", "element-id": 3, "element": "string" } },
                    { "id": 4, "name": "at", "required": false, "type": { "type": "struct", "fields": [
                        { "id": 5, "name": "x", "type": "double" }, { "id": 6, "name": "y", "type": "double" }] } },
                ] },
            ],
            "partition-specs": [{ "spec-id": 0, "fields": [
                { "name": "region", "transform": "identity" }, { "name": "id_bucket", "transform": "bucket[4]" }] }],
            "snapshots": [{ "snapshot-id": 9, "summary": {
                "total-records": "1500", "total-data-files": "3", "total-files-size": "2048",
                "total-delete-files": "1" } }],
            "properties": { "owner": "Ada" },
        }})
    }

    #[test]
    fn at_a_glance() {
        let text = table_text("tpch.orders", &table());
        for line in [
            "Table: tpch.orders",
            "Metadata file: s3://lake/t/metadata/2.json",
            "Rows: 1500 in 3 files, 2.0 KiB, and 1 delete file",
            "Snapshots: 1",
            "Partitioned by: region, id_bucket (bucket[4])",
            "  owner: Ada",
            "  id    long                          required",
            "  tags  list<string>",
            "  at    struct<x: double, y: double>",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn a_table_without_rows() {
        let mut table = table();
        table["metadata"]["current-snapshot-id"] = Value::Null;
        assert!(table_text("t", &table).contains("\nRows: none yet\n"));
        table["metadata"]["current-snapshot-id"] = json!(-1);
        assert!(table_text("t", &table).contains("\nRows: none yet\n"));
    }
}
