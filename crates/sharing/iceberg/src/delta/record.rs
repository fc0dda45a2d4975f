//! The record that is stored next to the manifests of a converted Delta version.

use super::duckdb::adapted;
use super::table::NOT_NOW;
use crate::converted::ConvertedFiles;
use lakeport_catalog::extension::{CatalogApi, Error, Kind, Location};
use lakeport_iceberg_format::METADATA_BYTES_MAX;
use lakeport_metadata::control::SharedTable;
use lakeport_object::{BucketHandle, GetRequest};
use lakeport_table_read::low_level::NAME_MAPPING;
use lakeport_types::ObjectKey;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The Iceberg metadata of a version, or the reason why it could not be converted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refusal: Option<String>,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    metadata: Value,
    /// See [`ConvertedFiles::history_mapping`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history_mapping: Option<String>,
    /// See [`ConvertedFiles::has_vague_times`].
    #[serde(default, skip_serializing_if = "is_false")]
    has_vague_times: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}

impl Record {
    pub(crate) fn refused(why: String) -> Self {
        Self {
            refusal: Some(why),
            metadata: Value::Null,
            history_mapping: None,
            has_vague_times: false,
        }
    }

    /// Returns the metadata, adapted to the client, or the reason why the client would misread the
    /// files that it names. Only the streams of a table with all its versions get the hidden columns of removed files.
    pub(crate) fn metadata_for(
        mut self,
        table: &SharedTable,
        is_duckdb: bool,
    ) -> Result<Value, String> {
        if let Some(mapping) = self.history_mapping.take().filter(|_| table.has_all_versions()) {
            self.metadata["properties"][NAME_MAPPING] = mapping.into();
        }
        match self {
            Self { refusal: Some(why), .. } => Err(why),
            Self { has_vague_times: true, .. } if is_duckdb => Err(
                "its files have timestamps with an ambiguous time zone, which DuckDB would read as local times".to_owned(),
            ),
            _ if is_duckdb => Ok(adapted(self.metadata)),
            _ => Ok(self.metadata),
        }
    }

    pub(crate) fn manifest_list(&self) -> Option<&str> {
        self.metadata["snapshots"][0]["manifest-list"].as_str()
    }

    /// Returns the name mapping with the hidden columns of removed files.
    pub(crate) fn full_mapping(&self) -> Option<&str> {
        self.history_mapping.as_deref().or(self.metadata["properties"][NAME_MAPPING].as_str())
    }

    /// Returns a value that differs between any two conversions with different content.
    pub(crate) fn identity(&self) -> String {
        let [table, list] =
            [self.table_uuid(), self.manifest_list()].map(Option::unwrap_or_default);
        format!("{table} {list}")
    }

    pub(crate) fn table_uuid(&self) -> Option<&str> {
        self.metadata["table-uuid"].as_str()
    }

    /// Reads a record. Returns `None` if it is missing or can't be parsed.
    pub(crate) async fn read(
        api: &CatalogApi,
        bucket: &BucketHandle,
        file: &Location,
    ) -> Result<Option<Self>, Error> {
        let not_now = |error: lakeport_object::Error| {
            tracing::warn!(%error, file = file.url(), "failed to read the generated Iceberg metadata of a Delta table");
            Error::new(Kind::NotNow, NOT_NOW)
        };
        let Ok(key) = ObjectKey::new(file.key()) else {
            return Ok(None);
        };
        let found = match api.engine().get(&GetRequest::new(bucket, key)).await {
            Err(lakeport_object::Error::NoSuchKey { .. }) => return Ok(None),
            found => found.map_err(not_now)?,
        };
        let text = found.body.collect(METADATA_BYTES_MAX as u64).await;
        Ok(serde_json::from_slice(&text.map_err(not_now)?).ok())
    }

    /// Stores the record and returns it, or returns the one that a concurrent conversion stored
    /// first. The file inherits the encryption of its manifest list, or else that of `commit`.
    /// After an error no record is stored, so no node will authorise reads of its manifests.
    pub(crate) async fn keep(
        self,
        api: &CatalogApi,
        bucket: &BucketHandle,
        file: &Location,
        commit: &str,
    ) -> Result<Self, Error> {
        let text = serde_json::to_vec(&self).unwrap_or_default();
        let source = self.manifest_list().unwrap_or(commit).to_owned();
        match api.write_record(bucket, file.clone(), text.into(), source).await {
            Ok(()) => Ok(self),
            Err(error) => Self::read(api, bucket, file).await?.ok_or(error),
        }
    }
}

impl From<ConvertedFiles> for Record {
    fn from(converted: ConvertedFiles) -> Self {
        Self {
            refusal: None,
            metadata: converted.metadata,
            history_mapping: converted.history_mapping,
            has_vague_times: converted.has_vague_times,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Records that a released version wrote must stay readable.
    #[test]
    fn golden() {
        let list = "s3://lake/t/.lakeport-shared/0/m.avro";
        let converted = Record {
            refusal: None,
            metadata: json!({"snapshots": [{"manifest-list": list}]}),
            history_mapping: None,
            has_vague_times: true,
        };
        assert_eq!(converted.manifest_list(), Some(list));
        let refused = Record::refused("column 'v' has the type variant".to_owned());
        assert_eq!(refused.manifest_list(), None);
        for (text, expected) in [
            (include_str!("../../tests/data/v1/shown.json"), converted),
            (include_str!("../../tests/data/v1/not-shown.json"), refused),
        ] {
            let text = text.trim_end();
            assert_eq!(serde_json::from_str::<Record>(text).unwrap(), expected);
            assert_eq!(serde_json::to_string(&expected).unwrap(), text);
        }
    }
}
