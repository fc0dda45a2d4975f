//! An unpartitioned Iceberg table of the copies that a recipient gets. The same input gives the same bytes.

use super::columns::{columns_of, iceberg_type};
use super::manifests::Totals;
use super::metadata::metadata;
use super::{AddedManifests, ConvertedTable};
use crate::{FileStats, WriteSpec, annotated_schema};
use arrow::datatypes::{DataType, Field as ArrowField, FieldRef, Fields, Schema};
use bytes::Bytes;
use lakeport_iceberg_format::{ColumnFacts, NewDataFile};
use lakeport_table_read::delta_schema::{Field, LocalTimes};
use lakeport_table_read::low_level::explain;
use lakeport_table_read::matching::children;
use lakeport_table_read::{Error, TableMetadata, TableSnapshot};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use parquet::schema::types::SchemaDescriptor;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

/// How such copies are written: with the field ids of that table.
#[derive(Clone)]
pub struct CopyLayout {
    /// The schema of each file.
    pub descriptor: SchemaDescriptor,
    spec: WriteSpec,
}

/// What a manifest says of a copy. Format: `docs/internals/formats/rewrite-cache.md`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metrics {
    num_records: i64,
    split_offsets: Vec<i64>,
    columns: Vec<ColumnMetrics>,
}

/// A field id; the numbers of bytes, values, nulls and NaNs; and both bounds in hexadecimal.
#[derive(Serialize, Deserialize)]
struct ColumnMetrics(i32, [Option<i64>; 4], [Option<String>; 2]);

fn internal(error: impl std::fmt::Display) -> Error {
    let what = format!("the copies of a shared table: {error}");
    Error::Internal { what }
}

fn with_ids(column: &Field, field: &ArrowField) -> FieldRef {
    let inner = column.children().iter().zip(children(field.data_type()));
    let inner: Fields = inner.map(|(column, field)| with_ids(column, field)).collect();
    let kind = match field.data_type() {
        DataType::Struct(_) if !column.is("variant") => DataType::Struct(inner),
        DataType::List(_) => DataType::List(Arc::clone(&inner[0])),
        DataType::Map(entry, _) => {
            DataType::Map(Arc::new(ArrowField::new_struct(entry.name(), inner, false)), false)
        }
        // Parquet stores them alike, and Iceberg has no smaller integers.
        DataType::Int8 | DataType::Int16 => DataType::Int32,
        other => other.clone(),
    };
    let id = (PARQUET_FIELD_ID_META_KEY.to_owned(), column.id.unwrap_or_default().to_string());
    Arc::new(field.clone().with_data_type(kind).with_metadata(HashMap::from([id])))
}

fn descriptor_of(columns: &[Field]) -> Result<SchemaDescriptor, Error> {
    let fields = columns.iter().map(|c| Ok(with_ids(c, &c.to_arrow(LocalTimes::Kept)?)));
    let schema = Schema::new(fields.collect::<Result<Fields, Error>>()?);
    annotated_schema(&schema, columns).map_err(internal)
}

impl CopyLayout {
    /// For copies with the schema of `metadata`, which has neither partitions nor column mapping.
    pub fn new(metadata: &TableMetadata, spec: &WriteSpec) -> Result<Self, Error> {
        let (columns, _) = columns_of(metadata)?;
        let leaf = |path: &[String]| {
            let mut level = &columns[..];
            let mut found = None;
            for name in path {
                found = level.iter().find(|column| column.name == *name);
                level = found?.children();
            }
            found?.id.zip(iceberg_type(found?))
        };
        Ok(Self { descriptor: descriptor_of(&columns)?, spec: spec.clone().with_field_ids(leaf) })
    }

    /// The metrics of a file, for [`CopiedTable::new`].
    pub fn metrics(&self, stats: &FileStats) -> String {
        let file = self.spec.iceberg_entry(String::new(), 0, stats);
        let columns = file.columns.into_iter().map(|c| {
            let bounds = [c.lower_bound, c.upper_bound].map(|bound| bound.map(hex::encode));
            ColumnMetrics(c.id, [c.size, c.n_values, c.n_nulls, c.n_nans], bounds)
        });
        let metrics = Metrics {
            num_records: file.n_records,
            split_offsets: file.split_offsets,
            columns: columns.collect(),
        };
        serde_json::json!(metrics).to_string()
    }
}

pub(super) fn data_file(path: String, size: u64, metrics: String) -> Result<NewDataFile, Error> {
    let metrics: Metrics = serde_json::from_str(&metrics).map_err(internal)?;
    let facts = |ColumnMetrics(id, [size, n_values, n_nulls, n_nans], bounds)| {
        let [lower_bound, upper_bound] = bounds.map(|bound| hex::decode(bound?).ok());
        ColumnFacts { id, size, n_values, n_nulls, n_nans, lower_bound, upper_bound }
    };
    Ok(NewDataFile {
        path,
        n_records: metrics.num_records,
        size: size.cast_signed(),
        columns: metrics.columns.into_iter().map(facts).collect(),
        split_offsets: metrics.split_offsets,
        sort_order_id: None,
    })
}

pub struct CopiedTable {
    /// As JSON.
    pub metadata: String,
    /// The manifests and their list, by name.
    pub manifests: HashMap<String, Bytes>,
}

fn table_at(view: &TableSnapshot, location: &str, id: [u8; 16]) -> Result<ConvertedTable, Error> {
    let mut table = ConvertedTable::with_identity(view, &hex::encode(id))?;
    // Engines cache by UUID, and one source can be shared under several rules.
    let own = blake3::hash(location.as_bytes());
    table.uuid = uuid::Uuid::from_slice(&own.as_bytes()[..16]).map_err(internal)?;
    Ok(table)
}

fn metadata_of(table: &ConvertedTable, location: &str, list: &str) -> Result<String, Error> {
    let mut metadata = metadata(table, location, list, Totals::default())?;
    // The files have field ids, so they need no name mapping.
    metadata["properties"] = serde_json::json!({});
    if let Some(summary) = metadata["snapshots"][0]["summary"].as_object_mut() {
        let unknown = ["total-data-files", "total-records", "total-files-size"];
        summary.retain(|name, _| !unknown.contains(&name.as_str()));
    }
    Ok(metadata.to_string())
}

fn list_name(id: [u8; 16]) -> String {
    format!("snap-{}.avro", hex::encode(id))
}

impl CopiedTable {
    /// The metadata that [`Self::new`] gives for this `id`. It needs no copy.
    pub fn metadata_only(
        view: &TableSnapshot,
        id: [u8; 16],
        location: &str,
        uri_of: impl Fn(&str) -> String,
    ) -> Result<String, Error> {
        metadata_of(&table_at(view, location, id)?, location, &uri_of(&list_name(id)))
    }

    /// `files` has the URI, size and metrics of each copy, and `uri_of` gives a manifest's URI for its name.
    /// `id` identifies the snapshot and names its manifest list.
    pub fn new(
        view: &TableSnapshot,
        mut files: Vec<(String, u64, String)>,
        id: [u8; 16],
        location: &str,
        uri_of: impl Fn(&str) -> String,
    ) -> Result<Self, Error> {
        // A name begins with the copy's id, so the order does not depend on the bytes of copies.
        files.sort_unstable_by(|a, b| a.0.rsplit('/').cmp(b.0.rsplit('/')));
        let table = table_at(view, location, id)?;
        let mut manifests = HashMap::new();
        let mut listed = Vec::new();
        let mut keep = |bytes: Vec<u8>, name: Option<String>| {
            let name =
                name.unwrap_or_else(|| format!("{}.avro", &blake3::hash(&bytes).to_hex()[..32]));
            manifests.insert(name.clone(), Bytes::from(bytes));
            uri_of(&name)
        };
        let mut added = AddedManifests::of(table.clone(), id);
        for (path, size, metrics) in files {
            added.add(&data_file(path, size, metrics)?, &[])?;
        }
        for (bytes, mut manifest) in added.finish() {
            manifest.manifest.path = keep(bytes, None);
            listed.push(manifest);
        }
        let list = table.manifest_list().write(&listed, id);
        let list =
            keep(list.map_err(|error| explain("a manifest list", error))?, Some(list_name(id)));
        let metadata = metadata_of(&table, location, &list)?;
        Ok(Self { metadata, manifests })
    }
}
