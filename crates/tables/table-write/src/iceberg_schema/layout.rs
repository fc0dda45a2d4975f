//! The layout of copies for Iceberg clients, and the manifest entries of data files.

use super::columns::{columns_of, iceberg_type};
use crate::data_file::ColumnSpec;
use crate::{FileStats, WriteSpec, annotated_schema};
use arrow::datatypes::{DataType, Field as ArrowField, FieldRef, Fields, Schema};
use lakeport_iceberg_format::{ColumnFacts, NewDataFile, SimpleType};
use lakeport_table_read::delta_schema::{Field, LocalTimes};
use lakeport_table_read::matching::children;
use lakeport_table_read::{Error, TableMetadata};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use parquet::schema::types::SchemaDescriptor;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

/// The layout of copies that have the field ids of a table's Iceberg schema.
#[derive(Clone)]
pub struct CopyLayout {
    /// The schema of each file.
    pub descriptor: SchemaDescriptor,
    spec: WriteSpec,
}

/// The manifest metrics of a copy. Format: `docs/internals/formats/rewrite-cache.md`.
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
    /// Returns the layout for copies with the schema of `metadata`, which has neither partitions nor column mapping.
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

    /// Encodes the metrics of a copy, for [`copy_entry`].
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

/// Builds the manifest entry of a copy from its [metrics](CopyLayout::metrics).
pub fn copy_entry(path: String, size: u64, metrics: &str) -> Result<NewDataFile, Error> {
    let metrics: Metrics = serde_json::from_str(metrics).map_err(internal)?;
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

/// Builds the manifest entry of a file from the statistics in its footer. `measured` has the field id and type
/// of each column that gets metrics, by its path in the file.
pub fn stored_entry(
    uri: String,
    size: u64,
    stats: &FileStats,
    measured: impl IntoIterator<Item = (Vec<String>, (i32, SimpleType))>,
) -> NewDataFile {
    let columns =
        measured.into_iter().map(|(path, (id, kind))| ColumnSpec::converted(path, id, kind));
    stats.to_iceberg(uri, size, &columns.collect::<Vec<_>>())
}
