//! Removes from a table's metadata files what they say about the rows of deleted data files.
//!
//! A file keeps its actions, so that a stream can list its last batch again. It also keeps its length, because engines cache
//! that and other files record it.

use arrow::array::{Array, AsArray, BooleanArray, RecordBatch, StructArray};
use arrow::compute::nullif;
use arrow::datatypes::{DataType, Fields, Schema, TimeUnit};
use bytes::Bytes;
use lakeport_table_read::low_level::RowWriter;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder,
};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

pub type RedactError = Box<dyn std::error::Error + Send + Sync>;
/// Whether a data file is gone, by its path in the metadata. It also gets the file's partition, empty if it has none.
type IsErased<'a> = &'a mut dyn FnMut(&str, &[u8]) -> bool;

/// A kind of file that can have statistics of data files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataFile {
    /// A commit, compacted commits, or a checkpoint in JSON.
    DeltaActions,
    DeltaCheckpoint,
    /// A part of a checkpoint, which records its size.
    DeltaSidecar,
    /// It can list all files of its version. Readers do without it, so it is deleted instead.
    DeltaChecksum,
    IcebergManifest,
}

impl MetadataFile {
    /// By a path relative to the table's location.
    pub fn of(path: &str) -> Option<Self> {
        match (path.strip_prefix("_delta_log/"), path.rsplit('.').next()?) {
            (Some(_), "json") => Some(Self::DeltaActions),
            (Some(_), "crc") => Some(Self::DeltaChecksum),
            (Some(name), "parquet") if name.starts_with("_sidecars/") => Some(Self::DeltaSidecar),
            (Some(_), "parquet") => Some(Self::DeltaCheckpoint),
            (None, "avro") if !path.starts_with("data/") => Some(Self::IcebergManifest),
            _ => None,
        }
    }

    /// The file without predicates, and without the bounds of erased files. `None` if it has neither.
    pub fn redact(
        self,
        bytes: &Bytes,
        is_erased: IsErased<'_>,
    ) -> Result<Option<Vec<u8>>, RedactError> {
        match self {
            Self::DeltaActions => actions(bytes, is_erased),
            Self::DeltaCheckpoint | Self::DeltaSidecar => match checkpoint(bytes, is_erased)? {
                Some(new) if self == Self::DeltaSidecar && new.len() > bytes.len() => {
                    Err("it would grow without the statistics".into())
                }
                new => Ok(new),
            },
            Self::DeltaChecksum => {
                let mut checksum: Value = serde_json::from_slice(bytes).unwrap_or_default();
                let files = checksum.get_mut("allFiles").and_then(Value::as_array_mut);
                Ok(files
                    .into_iter()
                    .flatten()
                    .any(|file| redact_file(file, is_erased))
                    .then(Vec::new))
            }
            Self::IcebergManifest => {
                Ok(lakeport_iceberg_format::redact_manifest(bytes, is_erased)?)
            }
        }
    }
}

fn partition_of<'a>(values: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Vec<u8> {
    let values: BTreeMap<_, _> = values.filter_map(|(name, value)| Some((name, value?))).collect();
    values
        .into_iter()
        .flat_map(|(name, value)| [name, "=", value, "/"])
        .collect::<String>()
        .into_bytes()
}

/// The number of records stays, since a file with a deletion vector must have it.
fn redact_file(file: &mut Value, is_erased: IsErased<'_>) -> bool {
    let values = file["partitionValues"].as_object().into_iter().flatten();
    let partition = partition_of(values.map(|(name, value)| (name.as_str(), value.as_str())));
    if file["path"].as_str().is_some_and(|path| is_erased(path, &partition))
        && let Some(stats) = file["stats"].as_str().filter(|stats| stats.contains("Values"))
    {
        let n_records = serde_json::from_str::<Value>(stats)
            .ok()
            .and_then(|stats| stats["numRecords"].as_u64());
        file["stats"] = n_records.map(|n| json!({ "numRecords": n }).to_string()).into();
        return true;
    }
    false
}

fn actions(bytes: &[u8], is_erased: IsErased<'_>) -> Result<Option<Vec<u8>>, RedactError> {
    let mut lines = Vec::new();
    for line in bytes.split(|byte| *byte == b'\n') {
        let mut action: Value =
            if line.trim_ascii().is_empty() { Value::Null } else { serde_json::from_slice(line)? };
        let mut is_changed = false;
        for kind in ["add", "remove", "cdc"] {
            is_changed |= action.get_mut(kind).is_some_and(|file| redact_file(file, is_erased));
        }
        if let Some(Value::Object(parameters)) =
            action.pointer_mut("/commitInfo/operationParameters")
        {
            let n_before = parameters.len();
            parameters.retain(|name, value| {
                *value == "[]"
                    || !["predicate", "replacewhere"]
                        .iter()
                        .any(|word| name.to_lowercase().contains(word))
            });
            is_changed |= parameters.len() < n_before;
        }
        let mut new = if is_changed { action.to_string().into_bytes() } else { line.to_vec() };
        new.resize(new.len().max(line.len()), b' ');
        lines.push(new);
    }
    Ok(Some(lines.join(&b'\n')).filter(|new| new != bytes))
}

/// The `add` or `remove` column without the statistics of erased files, and whether it had any.
fn redact_files(
    files: &StructArray,
    is_erased: IsErased<'_>,
) -> Result<(StructArray, bool), RedactError> {
    let paths = files
        .column_by_name("path")
        .and_then(|paths| paths.as_string_opt::<i32>())
        .ok_or("its files have no paths")?;
    let partition = |row| {
        let pairs = files.column_by_name("partitionValues")?.as_map_opt()?.value(row);
        let names = pairs.column(0).as_string_opt::<i32>()?;
        let values = pairs.column(1).as_string_opt::<i32>()?;
        Some(partition_of(names.iter().flatten().zip(values)))
    };
    let erased = (0..files.len()).map(|row| {
        files.is_valid(row) && is_erased(paths.value(row), &partition(row).unwrap_or_default())
    });
    let erased = BooleanArray::from(erased.collect::<Vec<_>>());
    let (fields, mut columns, nulls) = files.clone().into_parts();
    let mut is_changed = false;
    for (field, column) in fields.iter().zip(&mut columns) {
        if matches!(field.name().as_str(), "stats" | "stats_parsed") {
            let new = nullif(column, &erased)?;
            is_changed |= new.null_count() > column.null_count();
            *column = new;
        }
    }
    Ok((StructArray::try_new(fields, columns, nulls)?, is_changed))
}

/// Spark's INT96 timestamps are read as nanoseconds by default, which Delta does not have.
fn without_int96(fields: &Fields) -> Fields {
    let converted = fields.iter().map(|field| {
        field.as_ref().clone().with_data_type(match field.data_type() {
            DataType::Timestamp(TimeUnit::Nanosecond, None) => {
                DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
            }
            DataType::Struct(inner) => DataType::Struct(without_int96(inner)),
            other => other.clone(),
        })
    });
    converted.collect()
}

fn checkpoint(bytes: &Bytes, is_erased: IsErased<'_>) -> Result<Option<Vec<u8>>, RedactError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let stored = ArrowReaderMetadata::load(bytes, options.clone())?;
    let options =
        options.with_schema(Arc::new(Schema::new(without_int96(stored.schema().fields()))));
    let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(bytes.clone(), options)?;
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true);
    let options = ArrowWriterOptions::new()
        .with_properties(properties.build())
        .with_skip_arrow_metadata(true);
    let mut writer = RowWriter::new(Vec::new(), Arc::clone(reader.schema()), options)?;
    let mut is_changed = false;
    for batch in reader.build()? {
        let (schema, mut columns, _) = batch?.into_parts();
        for (field, column) in schema.fields().iter().zip(&mut columns) {
            if let ("add" | "remove", Some(files)) = (field.name().as_str(), column.as_struct_opt())
            {
                let (files, has_lost) = redact_files(files, is_erased)?;
                (*column, is_changed) = (Arc::new(files), is_changed || has_lost);
            }
        }
        writer.write(&RecordBatch::try_new(schema, columns)?)?;
    }
    writer.finish()?;
    let mut new = std::mem::take(writer.sink());
    // Nothing refers to the place of the footer, so the padding goes before it.
    let footer_len = u32::from_le_bytes(new[new.len() - 8..new.len() - 4].try_into()?) as usize + 8;
    let at = new.len() - footer_len;
    let padding = bytes.len().saturating_sub(new.len());
    new.splice(at..at, std::iter::repeat_n(0, padding));
    Ok(is_changed.then_some(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_loses_its_predicates_and_the_bounds_of_erased_files() {
        let add = |path: &str, name: &str| json!({"add": {"path": path, "stats": json!({"numRecords": 1, "minValues": {"name": name}}).to_string()}});
        let info = json!({"commitInfo": {"operationParameters": {"mergePredicate": "name = 'mia'", "mode": "Append"}}});
        let old = Bytes::from(format!("{info}\n{}\n{}\n", add("gone", "mia"), add("live", "ben")));
        let redact = |bytes: &Bytes| {
            MetadataFile::DeltaActions.redact(bytes, &mut |path, _| path == "gone").unwrap()
        };
        let new = Bytes::from(redact(&old).unwrap());
        let actions: Vec<Value> =
            serde_json::Deserializer::from_slice(&new).into_iter().map(Result::unwrap).collect();
        assert_eq!(actions[0], json!({"commitInfo": {"operationParameters": {"mode": "Append"}}}));
        assert_eq!(
            actions[1..],
            [json!({"add": {"path": "gone", "stats": r#"{"numRecords":1}"#}}), add("live", "ben")]
        );
        assert_eq!((new.len(), redact(&new)), (old.len(), None));
    }
}
