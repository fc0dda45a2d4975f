//! The older format: plain Parquet files, for every client.

use super::facts::TableFacts;
use super::file::{FileLines, file_id};
use super::json;
use crate::error::Error;
use lakeport_sharing_history::Label;
use lakeport_table_read::delta_schema::retain_metadata;
use lakeport_table_read::{FileAction, FileRow, TableMetadata, TableRef};
use serde_json::{Map, Value};

/// `protocol`
pub(super) fn protocol(out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"protocol\":{\"minReaderVersion\":1}}\n");
}

/// `metaData`
pub(super) fn metadata(
    out: &mut Vec<u8>,
    metadata: &TableMetadata,
    has_feed: bool,
    facts: TableFacts,
    access: &Map<String, Value>,
) -> Result<(), Error> {
    out.extend_from_slice(b"{\"metaData\":{\"id\":");
    json::string(out, &metadata.id);
    for (name, value) in [("name", &metadata.name), ("description", &metadata.description)] {
        if let Some(value) = value {
            out.extend_from_slice(format!(",\"{name}\":").as_bytes());
            json::string(out, value);
        }
    }
    out.extend_from_slice(b",\"format\":{\"provider\":\"parquet\"},\"schemaString\":");
    // All other field metadata is internal.
    let is_comment = |key: &str, value: &Value| key == "comment" && value.is_string();
    json::string(out, &retain_metadata(&metadata.schema_string, is_comment)?);
    out.extend_from_slice(b",\"partitionColumns\":");
    serde_json::to_writer(&mut *out, &metadata.partition_columns).expect("memory takes everything");
    out.extend_from_slice(if has_feed {
        b",\"configuration\":{\"enableChangeDataFeed\":\"true\"}"
    } else {
        b",\"configuration\":{}".as_slice()
    });
    for (name, number) in facts.fields() {
        out.extend_from_slice(format!(",\"{name}\":{number}").as_bytes());
    }
    for (name, value) in access {
        out.extend_from_slice(format!(",\"{name}\":{value}").as_bytes());
    }
    out.extend_from_slice(b"}}\n");
    Ok(())
}

/// `file`, or `add`, `remove` and `cdf` of a commit.
pub(super) fn file(
    out: &mut Vec<u8>,
    lines: &FileLines,
    table: &TableRef,
    action: Option<FileAction>,
    row: &FileRow<'_>,
    label: Option<&Label>,
) -> Result<(), Error> {
    if row.deletion_vector().is_some() {
        let what = "a file with a deletion vector can't be listed in the parquet format".to_owned();
        return Err(lakeport_table_read::Error::Internal { what }.into());
    }
    out.extend_from_slice(match action {
        None => b"{\"file\":{\"url\":".as_slice(),
        Some(FileAction::Add) => b"{\"add\":{\"url\":",
        Some(FileAction::Remove) => b"{\"remove\":{\"url\":",
        Some(FileAction::Cdc) => b"{\"cdf\":{\"url\":",
    });
    out.push(b'"');
    lines.url(out, table, row)?;
    out.extend_from_slice(b"\",\"id\":");
    file_id(out, row, label);
    out.extend_from_slice(b",\"partitionValues\":");
    json::string_map(out, row.partition_values());
    out.extend_from_slice(b",\"size\":");
    json::number(out, row.size());
    if let Some(stats) = lines.stats(row) {
        out.extend_from_slice(b",\"stats\":");
        json::string(out, &stats);
    }
    lines.common(out);
    out.extend_from_slice(b"}}\n");
    Ok(())
}
