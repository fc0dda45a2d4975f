//! What clients make a log of: only what reading files needs, or their own kernel refuses it.

use lakeport_table_read::{TableMetadata, TableProtocol};
use serde_json::{Map, Value, json};

/// Reader features that say how files are read. Others say how the log is, which clients never see.
fn is_about_files(feature: &str) -> bool {
    let name = feature.strip_suffix("-preview").unwrap_or(feature);
    name.starts_with("variant")
        || matches!(
            name,
            "columnMapping" | "deletionVectors" | "timestampNtz" | "typeWidening" | "geospatial"
        )
}

/// Writer features that are about the log or about who commits to it, or that promise commit
/// infos which clients don't get.
fn is_about_the_log(feature: &str) -> bool {
    matches!(
        feature,
        "catalogManaged"
            | "catalogOwned"
            | "catalogOwned-preview"
            | "inCommitTimestamp"
            | "inCommitTimestamp-preview"
            | "v2Checkpoint"
            | "vacuumProtocolCheck"
    )
}

/// `deltaProtocol`
pub(super) fn protocol(protocol: &TableProtocol) -> Value {
    let mut out = json!({
        "minReaderVersion": protocol.min_reader_version,
        "minWriterVersion": protocol.min_writer_version,
    });
    let readers = protocol.reader_features.as_ref();
    if let Some(features) = readers {
        let kept: Vec<_> = features.iter().filter(|f| is_about_files(f)).collect();
        out["readerFeatures"] = json!(kept);
    }
    if let Some(features) = &protocol.writer_features {
        // A feature of both kinds stands in both lists or in none.
        let dropped = |f: &String| {
            is_about_the_log(f) || (readers.is_some_and(|r| r.contains(f)) && !is_about_files(f))
        };
        let kept: Vec<_> = features.iter().filter(|f| !dropped(f)).collect();
        out["writerFeatures"] = json!(kept);
    }
    out
}

/// `deltaMetadata`
pub(super) fn metadata(metadata: &TableMetadata) -> Value {
    let configuration: Map<String, Value> = metadata
        .configuration
        .iter()
        .filter(|(name, _)| {
            let name = name.to_ascii_lowercase();
            !name.starts_with("delta.enableincommittimestamps")
                && !name.starts_with("delta.incommittimestampenablement")
        })
        .map(|(name, value)| (name.clone(), json!(value)))
        .collect();
    let mut out = json!({
        "id": metadata.id,
        "name": metadata.name,
        "description": metadata.description,
        "format": {"provider": metadata.format_provider, "options": metadata.format_options},
        "schemaString": metadata.schema_string,
        "partitionColumns": metadata.partition_columns,
        "configuration": configuration,
        "createdTime": metadata.created_time,
    });
    if let Value::Object(fields) = &mut out {
        fields.retain(|_, value| !value.is_null());
    }
    out
}
