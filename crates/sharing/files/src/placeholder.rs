//! Parquet files without rows, which keep the slots of files that have no rows for a stream's recipient.

use crate::mapped::Mapped;
use crate::plan::Plan;
use crate::source_file::CHANGE_TYPE;
use arrow::datatypes::{Fields, Schema};
use bytes::Bytes;
use lakeport_sharing_policy::{Rules, internal};
use lakeport_table_read::delta_schema::{Field, LocalTimes};
use lakeport_table_read::low_level::ViewFile;
use lakeport_table_read::{Error, FileAction, TableMetadata, TableSchema, delta_schema};
use lakeport_table_write::{FileWriter, WriteSpec};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use std::collections::HashMap;
use std::sync::Arc;

/// Begins the name of a placeholder. The names of copies are hexadecimal.
pub const PLACEHOLDER_PREFIX: &str = "placeholder-";

/// A Parquet file without rows. It depends only on the schema that recipients get.
pub struct Placeholder {
    pub bytes: Bytes,
    pub hash: String,
    /// The file's metrics for a manifest. Empty unless the plan is for Iceberg clients.
    pub metrics: String,
    listed: ViewFile,
}

fn use_physical_names(field: &mut Field) {
    field.name.clone_from(&field.physical);
    field.children_mut().iter_mut().for_each(use_physical_names);
}

impl Placeholder {
    pub fn new(plan: &Plan, rules: &Rules, is_change_data: bool) -> Result<Self, Error> {
        let metadata = plan.metadata(rules)?;
        let mapping = TableSchema::parse(&metadata)?.mapping;
        let fields = delta_schema::parse(&metadata.schema_string, mapping)?.into_iter();
        let (partitions, mut stored): (Vec<_>, Vec<_>) =
            fields.partition(|field| metadata.partition_columns.contains(&field.name));
        stored.retain(|field| !field.is("void") && field.to_arrow(LocalTimes::Kept).is_ok());
        stored.extend(is_change_data.then(|| Field::primitive(CHANGE_TYPE, "string")));
        stored.iter_mut().for_each(use_physical_names);
        let column = |field: &Field| {
            let id = field.id.map(|id| (PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string()));
            Ok(field.to_arrow(LocalTimes::Kept)?.with_metadata(HashMap::<_, _>::from_iter(id)))
        };
        let schema = Schema::new(stored.iter().map(column).collect::<Result<Fields, Error>>()?);
        let spec = WriteSpec::shared_copy(&TableMetadata::default(), &stored, None);
        let mut bytes = Vec::new();
        let descriptor = plan.descriptor(&schema, &stored)?;
        let stats = FileWriter::new(&spec, &Arc::new(schema), Some(&descriptor), &mut bytes)
            .map_err(internal)?
            .finish()
            .map_err(internal)?;
        let hash = blake3::hash(&bytes).to_hex()[..32].to_owned();
        let name = format!("{PLACEHOLDER_PREFIX}{}-{is_change_data}-{hash}", plan.version);
        let listed = ViewFile {
            path: ViewFile::rewritten_path(&name),
            size: bytes.len() as u64,
            partition_values: partitions.into_iter().map(|field| (field.physical, None)).collect(),
            ..ViewFile::default()
        };
        let metrics = plan.layout.as_ref().map(|layout| layout.metrics(&stats)).unwrap_or_default();
        Ok(Self { bytes: bytes.into(), hash, metrics, listed })
    }

    /// Returns the file, under a path of its own.
    pub fn in_slot(&self, slot_id: &str, action: Option<FileAction>) -> Mapped {
        let mut file = self.listed.clone();
        file.path = format!("{}-{slot_id}.parquet", file.path);
        if matches!(action, None | Some(FileAction::Add)) {
            file.stats.push_str(r#"{"numRecords":0}"#);
        }
        Mapped::new(file, Some(&self.hash))
    }
}
