//! The newer format: actions of the log itself, with URLs for paths.

use super::facts::TableFacts;
use super::file::{FileLines, file_id, stable_id};
use super::{json, relay};
use crate::error::Error;
use lakeport_sharing_history::Label;
use lakeport_table_read::{
    DeletionVector, FileAction, FileRow, TableMetadata, TableProtocol, TableRef, VectorLocation,
};
use serde_json::{Map, Value, json};

/// Of a pair of deletion vectors, the Python client's kernel reports as changed every batch of rows that follows the
/// last changed row. A file of one batch has none.
const KERNEL_BATCH_ROWS: u64 = 1_024;

/// `protocol`
pub(super) fn protocol(out: &mut Vec<u8>, protocol: &TableProtocol, version: Option<u64>) {
    let relayed = json!({"deltaProtocol": relay::protocol(protocol)});
    state(out, "protocol", relayed, TableFacts::of_version(version));
}

/// `metaData`
pub(super) fn metadata(
    out: &mut Vec<u8>,
    metadata: &TableMetadata,
    facts: TableFacts,
    access: &Map<String, Value>,
) {
    let mut relayed = access.clone();
    relayed.insert("deltaMetadata".to_owned(), relay::metadata(metadata));
    state(out, "metaData", relayed.into(), facts);
}

fn state(out: &mut Vec<u8>, name: &str, mut relayed: Value, facts: TableFacts) {
    for (field, number) in facts.fields() {
        relayed[field] = number.into();
    }
    serde_json::to_writer(&mut *out, &json!({ name: relayed })).expect("memory takes everything");
    out.push(b'\n');
}

/// `file`, with what its commit did with it; files of a snapshot are added.
pub(super) fn file(
    out: &mut Vec<u8>,
    lines: &FileLines,
    table: &TableRef,
    action: Option<FileAction>,
    row: &FileRow<'_>,
    label: Option<&Label>,
) -> Result<(), Error> {
    let action = action.unwrap_or(FileAction::Add);
    let vector = row.deletion_vector();
    out.extend_from_slice(b"{\"file\":{\"id\":");
    file_id(out, row, label);
    if let Some(vector) = &vector {
        out.extend_from_slice(b",\"deletionVectorFileId\":");
        let offset = vector.offset.unwrap_or(-1).to_le_bytes();
        let kind = vector.storage_type.as_bytes();
        let path = vector.path_or_inline.as_bytes();
        stable_id(out, &[row.path().as_bytes(), kind, path, &offset]);
    }
    out.extend_from_slice(b",\"size\":");
    json::number(out, row.size());
    lines.common(out);
    out.extend_from_slice(b",\"deltaSingleAction\":{");
    json::string(out, action.as_str());
    out.extend_from_slice(b":{\"path\":\"");
    lines.url(out, table, row)?;
    if lines.misreads_pairs && action == FileAction::Add {
        let n_deleted = vector.map_or(0, |vector| vector.cardinality.unsigned_abs());
        if row.n_rows().is_none_or(|n| n.saturating_add(n_deleted) > KERNEL_BATCH_ROWS) {
            // Under another name it is not paired: all its old rows are deleted and all its new ones inserted.
            out.extend_from_slice(b"#added");
        }
    }
    out.extend_from_slice(b"\",\"partitionValues\":");
    json::string_map(out, row.partition_values());
    out.extend_from_slice(b",\"size\":");
    json::number(out, row.size());
    write_change(out, action, label.map_or(row.modification_time(), |label| label.modified));
    if let Some(stats) = lines.stats(row) {
        out.extend_from_slice(b",\"stats\":");
        json::string(out, &stats);
    }
    if let Some(vector) = &vector {
        write_vector(out, lines, table, vector)?;
    }
    let mut tags = row.tags().peekable();
    if tags.peek().is_some() {
        out.extend_from_slice(b",\"tags\":");
        json::string_map(out, tags);
    }
    for (name, value) in [
        (",\"baseRowId\":", row.base_row_id()),
        (",\"defaultRowCommitVersion\":", row.default_row_commit_version()),
    ] {
        if let Some(value) = value {
            out.extend_from_slice(name.as_bytes());
            json::number(out, value);
        }
    }
    if let Some(provider) = row.clustering_provider() {
        out.extend_from_slice(b",\"clusteringProvider\":");
        json::string(out, provider);
    }
    out.extend_from_slice(b"}}}}\n");
    Ok(())
}

/// When it was made or removed. Files of the change data feed are none of the table's data.
fn write_change(out: &mut Vec<u8>, action: FileAction, time: i64) {
    let name: &[u8] = match action {
        FileAction::Add => b",\"modificationTime\":",
        FileAction::Remove => b",\"extendedFileMetadata\":true,\"deletionTimestamp\":",
        FileAction::Cdc => {
            out.extend_from_slice(b",\"dataChange\":false");
            return;
        }
    };
    out.extend_from_slice(name);
    json::number(out, time);
    out.extend_from_slice(b",\"dataChange\":true");
}

fn write_vector(
    out: &mut Vec<u8>,
    lines: &FileLines,
    table: &TableRef,
    vector: &DeletionVector<'_>,
) -> Result<(), Error> {
    out.extend_from_slice(b",\"deletionVector\":{\"storageType\":");
    let by_url = |out: &mut Vec<u8>, url: &dyn Fn(&mut Vec<u8>)| {
        out.extend_from_slice(b"\"p\",\"pathOrInlineDv\":\"");
        url(out);
        out.push(b'"');
    };
    let urls = &lines.urls;
    match table.vector_in_other_bucket(vector) {
        Some((bucket, key)) => by_url(out, &|out| urls.url_in(out, bucket, &key)),
        None => match table.resolve_vector(vector)? {
            VectorLocation::Object(key) => by_url(out, &|out| urls.url(out, &key)),
            VectorLocation::Virtual(path) => by_url(out, &|out| urls.vector_url(out, &path)),
            VectorLocation::Inline => {
                out.extend_from_slice(b"\"i\",\"pathOrInlineDv\":");
                json::string(out, vector.path_or_inline);
            }
        },
    }
    if let Some(offset) = vector.offset {
        out.extend_from_slice(b",\"offset\":");
        json::number(out, offset);
    }
    out.extend_from_slice(b",\"sizeInBytes\":");
    json::number(out, vector.size_in_bytes);
    out.extend_from_slice(b",\"cardinality\":");
    json::number(out, vector.cardinality);
    out.push(b'}');
    Ok(())
}
