//! The protocol and the metadata of one version.

use super::actions::{Commit, Object, without_nulls};
use lakeport_table_read::TableSnapshot;
use serde_json::{Value, json};

/// The properties that say at which version and time in-commit timestamps were turned on.
const ENABLEMENT: [&str; 2] =
    ["delta.inCommitTimestampEnablementVersion", "delta.inCommitTimestampEnablementTimestamp"];

/// The values of [`ENABLEMENT`]. A table that has had such timestamps from the start has neither.
pub(super) type Enablement = [Option<String>; 2];

/// The `protocol` and `metaData` actions, without null fields.
#[derive(Clone, Default)]
pub(super) struct Header {
    pub(super) protocol: Object,
    pub(super) metadata: Object,
}

impl Header {
    pub(super) fn of(snapshot: &TableSnapshot) -> Self {
        let TableSnapshot { protocol, metadata, .. } = snapshot;
        let protocol = json!({
            "minReaderVersion": protocol.min_reader_version,
            "minWriterVersion": protocol.min_writer_version,
            "readerFeatures": protocol.reader_features,
            "writerFeatures": protocol.writer_features,
        });
        let metadata = json!({
            "id": metadata.id,
            "name": metadata.name,
            "description": metadata.description,
            "format": { "provider": metadata.format_provider, "options": metadata.format_options },
            "schemaString": metadata.schema_string,
            "partitionColumns": metadata.partition_columns,
            "configuration": metadata.configuration,
            "createdTime": metadata.created_time,
        });
        Self { protocol: without_nulls(protocol), metadata: without_nulls(metadata) }
    }

    pub(super) fn apply(&mut self, commit: &Commit) {
        if let Some(protocol) = &commit.protocol {
            self.protocol.clone_from(protocol);
        }
        if let Some(metadata) = &commit.metadata {
            self.metadata.clone_from(metadata);
        }
    }

    /// The actions that turn `earlier` into this header.
    pub(super) fn actions_since(&self, earlier: &Self) -> Vec<Value> {
        let protocol =
            (self.protocol != earlier.protocol).then(|| json!({ "protocol": self.protocol }));
        let metadata =
            (self.metadata != earlier.metadata).then(|| json!({ "metaData": self.metadata }));
        protocol.into_iter().chain(metadata).collect()
    }

    pub(super) fn property(&self, name: &str) -> Option<&str> {
        self.metadata.get("configuration")?.get(name)?.as_str()
    }

    fn is_on(&self, name: &str) -> bool {
        self.property(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn has_writer_feature(&self, name: &str) -> bool {
        let features = self.protocol.get("writerFeatures").and_then(Value::as_array);
        features.is_some_and(|features| features.iter().any(|feature| feature == name))
    }

    pub(super) fn has_change_feed(&self) -> bool {
        self.is_on("delta.enableChangeDataFeed")
    }

    /// Whether commits have in-commit timestamps.
    pub(super) fn has_own_times(&self) -> bool {
        self.has_writer_feature("inCommitTimestamp") && self.is_on("delta.enableInCommitTimestamps")
    }

    pub(super) fn enablement(&self) -> Enablement {
        ENABLEMENT.map(|name| self.property(name).map(str::to_owned))
    }

    pub(super) fn set_enablement(&mut self, values: Enablement) {
        let Some(Value::Object(properties)) = self.metadata.get_mut("configuration") else {
            return;
        };
        for (name, value) in ENABLEMENT.into_iter().zip(values) {
            match value {
                Some(value) => properties.insert(name.to_owned(), value.into()),
                None => properties.remove(name),
            };
        }
    }
}
