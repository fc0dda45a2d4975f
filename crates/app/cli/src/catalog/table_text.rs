//! A table of either format as `table info` prints it.

use super::property_lines;
use crate::admin::{human_bytes, items, text};
use crate::local_time::{local, local_ms};
use crate::output::{self, escaped};
use lakeport_admin_api::{TableDescription, TableStatistics};
use lakeport_diagnostics::counted;
use serde_json::{Value, json};

/// The lines that both formats have. An empty one is left out.
struct Facts<'a> {
    name: &'a str,
    format: String,
    id: String,
    location: String,
    description: String,
    version: String,
    updated: String,
    rows: String,
    partitions: String,
    /// The lines that only this format has, with their labels.
    others: Vec<(&'static str, String)>,
    mirror: Vec<(&'static str, String)>,
}

impl Facts<'_> {
    fn text(self, metadata: &Value, schema: &Value) -> String {
        let common = [
            ("Table", self.name.to_owned()),
            ("Format", self.format),
            ("ID", self.id),
            ("Location", self.location),
            ("Description", self.description),
            ("Version", self.version),
            ("Updated", self.updated),
            ("Rows", self.rows),
            ("Partitioned by", self.partitions),
        ];
        let all = common.into_iter().chain(self.others).chain(self.mirror);
        let filled = all.filter(|(_, value)| !value.is_empty());
        let lines = filled.map(|(label, value)| format!("{label}: {}", escaped(&value, &[])));
        Vec::from_iter(lines.chain(definition_lines(metadata, schema))).join("\n")
    }
}

/// `table` is the catalog's response, and `mirror` has the lines about its mirror.
pub(crate) fn iceberg_text(
    name: &str,
    table: &Value,
    statistics: &TableStatistics,
    mirror: Vec<(&'static str, String)>,
) -> String {
    let metadata = &table["metadata"];
    let snapshot = current(metadata, "snapshots", "current-snapshot-id", "snapshot-id");
    let updated = statistics.updated_at.as_deref().map(local);
    let facts = Facts {
        name,
        format: format!("Iceberg v{}", text(metadata, "format-version")),
        id: text(metadata, "table-uuid"),
        location: text(metadata, "location"),
        description: text(&metadata["properties"], "comment"),
        version: snapshot["snapshot-id"].as_i64().map(|id| id.to_string()).unwrap_or_default(),
        updated: updated.unwrap_or_else(|| local_ms(&metadata["last-updated-ms"])),
        rows: if snapshot.is_null() {
            "none yet".to_owned()
        } else if statistics.rows.is_some() {
            rows(statistics)
        } else {
            summarised_rows(&snapshot["summary"])
        },
        partitions: partitions(metadata),
        others: vec![
            ("Metadata file", text(table, "metadata-location")),
            ("Snapshots", items(metadata, "snapshots").len().to_string()),
        ],
        mirror,
    };
    facts.text(metadata, &current(metadata, "schemas", "current-schema-id", "schema-id"))
}

/// `catalog_id` is the UUID of a table that is registered.
pub(crate) fn delta_text(
    name: &str,
    catalog_id: Option<&str>,
    table: &TableDescription,
    statistics: &TableStatistics,
    mirror: Vec<(&'static str, String)>,
) -> String {
    let facts = Facts {
        name,
        format: if catalog_id.is_some() { "Delta" } else { "Delta, not registered" }.to_owned(),
        id: catalog_id.unwrap_or(&table.id).to_owned(),
        location: table.location.clone(),
        description: table.description.clone().unwrap_or_default(),
        version: table.version.to_string(),
        updated: statistics.updated_at.as_deref().map(local).unwrap_or_default(),
        rows: rows(statistics),
        partitions: table.partition_columns.join(", "),
        others: vec![("Features", table.features.join(", "))],
        mirror,
    };
    let schema = serde_json::from_str(&table.schema_string).unwrap_or_default();
    facts.text(&json!({ "properties": table.properties }), &schema)
}

/// The properties and columns of a table or view.
pub(super) fn definition_lines(metadata: &Value, schema: &Value) -> Vec<String> {
    let mut lines = property_lines(&metadata["properties"]);
    lines.push("Columns:".to_owned());
    lines.extend(column_table(schema).lines().map(|line| format!("  {line}")));
    lines
}

/// Finds the current schema, snapshot or spec in its list.
pub(super) fn current(metadata: &Value, list: &str, current: &str, id: &str) -> Value {
    let all = items(metadata, list);
    let found = all.into_iter().find(|item| item[id] == metadata[current]);
    found.unwrap_or_default()
}

fn rows(statistics: &TableStatistics) -> String {
    let Some(files) = statistics.files else {
        return "not counted".to_owned();
    };
    let rows = statistics.rows.map_or_else(|| "not counted,".to_owned(), |n| n.to_string());
    let size = statistics.bytes.map(|n| format!(", {}", human_bytes(n))).unwrap_or_default();
    format!("{rows} in {}{size}", counted(files, "file"))
}

/// The counts of a snapshot's writer, which include the rows that delete files delete.
fn summarised_rows(summary: &Value) -> String {
    let count = |name: &str| -> Option<u64> { summary[name].as_str()?.parse().ok() };
    let totals = rows(&TableStatistics {
        rows: count("total-records"),
        files: count("total-data-files"),
        bytes: count("total-files-size"),
        ..TableStatistics::default()
    });
    let deletes = count("total-delete-files").filter(|n| *n > 0);
    totals + &deletes.map(|n| format!(", and {}", counted(n, "delete file"))).unwrap_or_default()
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

/// The schema is in Iceberg's or Delta's JSON form.
fn column_table(schema: &Value) -> String {
    let fields = items(schema, "fields").into_iter();
    let rows = fields.map(|field| {
        let is_required = field["required"] == true || field["nullable"] == false;
        let comment = field["doc"].as_str().or(field["metadata"]["comment"].as_str());
        vec![
            text(&field, "name"),
            type_text(&field["type"]),
            if is_required { "required" } else { "" }.to_owned(),
            comment.unwrap_or_default().to_owned(),
        ]
    });
    output::table(&["NAME", "TYPE", "", ""], rows)
}

/// A type as engines write it.
fn type_text(kind: &Value) -> String {
    match kind["type"].as_str() {
        Some("list") => format!("list<{}>", type_text(&kind["element"])),
        Some("array") => format!("array<{}>", type_text(&kind["elementType"])),
        Some("map") => {
            let key = type_text(kind.get("keyType").unwrap_or(&kind["key"]));
            let value = type_text(kind.get("valueType").unwrap_or(&kind["value"]));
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
        let text = iceberg_text("tpch.orders", &table(), &TableStatistics::default(), Vec::new());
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
        assert!(
            iceberg_text("t", &table, &TableStatistics::default(), Vec::new())
                .contains("\nRows: none yet\n")
        );
        table["metadata"]["current-snapshot-id"] = json!(-1);
        assert!(
            iceberg_text("t", &table, &TableStatistics::default(), Vec::new())
                .contains("\nRows: none yet\n")
        );
    }
}
