//! What a Parquet file says of itself at its end: columns, rows, and bounds of values.

use super::Format;
use super::columns::{Column, Kind, columns};
use super::forms::{Reencode, reencode};
use super::int96;
use super::problem::Problem;
use super::time_types::TimeTypes;
use lakeport_table_read::LocalFile;
use lakeport_table_read::low_level::{Calendar, read_footer};
use lakeport_table_write::FileStats;
use lakeport_table_write::low_level::{has_exact_writer, has_surplus_in_pages};
use parquet::arrow::parquet_to_arrow_schema;
use parquet::basic::{Compression, LogicalType};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::ColumnDescPtr;
use serde_json::Value;
use std::cell::OnceCell;
use std::slice::Iter;
use std::sync::Arc;

/// What is known of a file without reading its rows.
#[derive(Debug)]
pub(super) struct Footer {
    pub(super) columns: Vec<Column>,
    pub(super) n_rows: i64,
    pub(super) stats: FileStats,
    /// The codecs of its column chunks.
    pub(super) codecs: Vec<Compression>,
}

/// A Parquet file as its footer describes it.
#[derive(Debug)]
pub(super) struct ParquetFile {
    /// Has the columns after any conversion.
    pub(super) footer: Footer,
    /// Why no table can have the file as it is.
    pub(super) rewrite_reason: Option<String>,
    pub(super) index: Option<RangeIndex>,
    pub(super) time_types: TimeTypes,
    /// The result of [`Self::surplus`].
    surplus: OnceCell<Option<&'static str>>,
}

impl ParquetFile {
    /// Why the bytes of `file` must not be copied: they name values that no row has, such as unused categories. Decodes the
    /// file once, unless its writer is known to store only the values of rows.
    pub(super) fn surplus(&self, file: &LocalFile) -> Option<&'static str> {
        *self.surplus.get_or_init(|| {
            let found = read_footer(file).and_then(|metadata| {
                Ok(!has_exact_writer(&metadata)
                    && has_surplus_in_pages(&Arc::new(file.clone()), &metadata)?)
            });
            match found {
                Ok(false) => None,
                Ok(true) => Some("it may hold values that no row has, such as unused categories"),
                // The conversion reports the damage.
                Err(_) => Some("its pages cannot be checked"),
            }
        })
    }
}

/// A named index of evenly spaced integers, which pandas stores only in the footer.
#[derive(Debug)]
pub(super) struct RangeIndex {
    pub(super) column: Column,
    pub(super) start: i64,
    pub(super) step: i64,
}

/// Reads the footer of a file that is to go into a table.
pub(super) fn read(file: &impl ChunkReader, format: Format) -> Result<ParquetFile, Problem> {
    let metadata = read_footer(file).map_err(Problem::damaged)?;
    let descriptor = metadata.file_metadata().schema_descr();
    // Without the schema that Arrow's writers embed: other engines do not read it.
    let schema = parquet_to_arrow_schema(descriptor, None).map_err(Problem::damaged)?;
    let local = int96::local_columns(metadata.file_metadata());
    let (schema, mut rewrite_reason) = match reencode(&schema, descriptor, &local, format) {
        Some(Reencode { schema, why }) => (schema, Some(why)),
        None => (schema, None),
    };
    let calendar = Calendar::of(&metadata);
    if (0..schema.fields().len()).any(|root| calendar.may_shift(root)) {
        rewrite_reason = Some("its dates are converted from Spark's legacy calendar".to_owned());
    }
    let n_rows = count_rows(&metadata)?;
    let declared = metadata.file_metadata().num_rows();
    if n_rows != declared {
        rewrite_reason =
            Some(format!("its footer says {declared} rows but its row groups hold {n_rows}"));
    }
    let mut columns = with_uuids(columns(&schema)?, descriptor.columns());
    let time_types = TimeTypes::find(metadata.file_metadata(), &mut columns);
    let chunks = metadata.row_groups().iter().flat_map(|g| g.columns());
    let mut codecs: Vec<_> = chunks.map(ColumnChunkMetaData::compression).collect();
    codecs.dedup();
    let index = range_index(&metadata, n_rows);
    Ok(ParquetFile {
        index: index.filter(|index| super::columns::find(&columns, &index.column.name).is_none()),
        footer: Footer { columns, n_rows, stats: FileStats::of(&metadata), codecs },
        rewrite_reason: time_types.rewrite_reason().or(rewrite_reason),
        time_types,
        surplus: OnceCell::new(),
    })
}

/// The rows of all row groups. Readers go by these, and some writers get the file's total wrong.
fn count_rows(metadata: &ParquetMetaData) -> Result<i64, Problem> {
    let mut total = 0_i64;
    for (at, group) in metadata.row_groups().iter().enumerate() {
        let n_rows = group.num_rows();
        let mut flat = group.columns().iter().filter(|c| c.column_descr().max_rep_level() == 0);
        let is_consistent = n_rows >= 0 && flat.all(|chunk| chunk.num_values() == n_rows);
        let sum = total.checked_add(n_rows).filter(|_| is_consistent);
        total = sum.ok_or_else(|| {
            Problem::damaged(format!("the row count of row group {at} does not match its columns"))
        })?;
    }
    Ok(total)
}

fn range_index(metadata: &ParquetMetaData, n_rows: i64) -> Option<RangeIndex> {
    let mut entries = metadata.file_metadata().key_value_metadata()?.iter();
    let pandas = entries.find(|entry| entry.key == "pandas")?.value.as_ref()?;
    let pandas: Value = serde_json::from_str(pandas).ok()?;
    let index = &pandas["index_columns"][0];
    let name = index["name"].as_str().filter(|name| !name.is_empty())?.to_owned();
    let start = index["start"].as_i64()?;
    let step = index["step"].as_i64()?;
    // The files of a partitioned dataset all repeat the range of the whole, which pandas then ignores too.
    let excess =
        start.checked_add(step.checked_mul(n_rows)?)?.checked_sub(index["stop"].as_i64()?)?;
    let has_length =
        excess.unsigned_abs() < step.unsigned_abs() && excess.signum() != -step.signum();
    let column = Column { name, kind: Kind::Long };
    (index["kind"] == "range" && has_length).then_some(RangeIndex { column, start, step })
}

/// Tells UUIDs from other bytes. `leaves` are the columns of simple values, in the order in which the others hold them.
fn with_uuids(mut columns: Vec<Column>, leaves: &[ColumnDescPtr]) -> Vec<Column> {
    let mut leaves = leaves.iter();
    for column in &mut columns {
        mark_uuids(&mut column.kind, &mut leaves);
    }
    columns
}

fn mark_uuids(kind: &mut Kind, leaves: &mut Iter<'_, ColumnDescPtr>) {
    match kind {
        Kind::List(element) => mark_uuids(element, leaves),
        Kind::Map(key, value) => {
            mark_uuids(key, leaves);
            mark_uuids(value, leaves);
        }
        Kind::Struct(columns) => {
            for column in columns {
                mark_uuids(&mut column.kind, leaves);
            }
        }
        simple => {
            let logical_type = leaves.next().and_then(|leaf| leaf.logical_type_ref());
            if matches!(logical_type, Some(LogicalType::Uuid)) {
                *simple = Kind::Uuid;
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use arrow::array::{ArrayRef, RecordBatch, TimestampMillisecondArray, UInt32Array};
    use parquet::arrow::ArrowWriter;
    use parquet::file::properties::WriterProperties;

    /// A file with these columns, in row groups of two rows.
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    pub(crate) fn file(columns: Vec<(&str, ArrayRef)>) -> std::fs::File {
        let columns = columns.into_iter();
        let columns = columns.map(|(name, array)| (name, array, true));
        let batch = RecordBatch::try_from_iter_with_nullable(columns).unwrap();
        let file = tempfile::tempfile().unwrap();
        let properties = WriterProperties::builder().set_max_row_group_row_count(Some(2)).build();
        let out = file.try_clone().unwrap();
        let mut writer = ArrowWriter::try_new(out, batch.schema(), Some(properties)).unwrap();
        writer.write(&batch).unwrap();
        writer.close().unwrap();
        file
    }

    pub(crate) fn footer(file: &std::fs::File) -> Footer {
        let read = read(file, Format::Iceberg).unwrap();
        assert_eq!(read.rewrite_reason, None);
        read.footer
    }

    #[test]
    fn files_that_must_be_written_again() {
        let millis: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![1]));
        let unsigned: ArrayRef = Arc::new(UInt32Array::from(vec![1]));
        for (array, kind) in [(millis, Kind::LocalTimestamp), (unsigned, Kind::Long)] {
            let file = file(vec![("a", array)]);
            for format in [Format::Iceberg, Format::Delta] {
                let read = read(&file, format).unwrap();
                assert!(read.rewrite_reason.is_some(), "{kind:?} {format:?}");
                assert_eq!(read.footer.columns[0].kind, kind);
            }
        }
        assert!(read(&tempfile::tempfile().unwrap(), Format::Delta).is_err());
    }
}
