//! Timestamps in Parquet files that may not fit a table's microsecond columns: nanoseconds, and the legacy INT96 type.

use arrow::datatypes::{DataType, FieldRef, Fields, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::{LogicalType, TimeUnit as ParquetUnit, Type as Physical};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::reader::ChunkReader;
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::schema::types::ColumnDescriptor;
use std::sync::Arc;

/// Rows that are decoded at a time.
const BATCH_ROWS: usize = 8_192;

pub const NANOS_PER_MICRO: i64 = 1_000;

/// What the values of a timestamp column need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Precision {
    /// Some value has digits below the microsecond.
    pub has_nanos: bool,
    /// Some value is outside the years 1677 to 2262, the range of 64-bit nanoseconds.
    pub exceeds_nanos: bool,
}

pub fn is_int96(column: &ColumnDescriptor) -> bool {
    column.physical_type() == Physical::INT96
}

/// Whether the column can hold timestamps with digits below the microsecond.
pub fn may_have_nanos(column: &ColumnDescriptor) -> bool {
    is_int96(column)
        || matches!(column.logical_type_ref(), Some(LogicalType::Timestamp(kind)) if kind.unit == ParquetUnit::NANOS)
}

/// Reads all values of a leaf column for which [`may_have_nanos`] holds.
pub fn precision<R: ChunkReader + 'static>(
    file: &Arc<R>,
    metadata: &ParquetMetaData,
    leaf: usize,
) -> Result<Precision, ParquetError> {
    let mut found = Precision::default();
    for group in metadata.row_groups() {
        let chunk = group.column(leaf);
        let n_rows = usize::try_from(group.num_rows())?;
        let pages = SerializedPageReader::new(Arc::clone(file), chunk, n_rows, None)?;
        match get_column_reader(chunk.column_descr_ptr(), Box::new(pages)) {
            ColumnReader::Int96ColumnReader(reader) => for_each(reader, |value| {
                let micros = value.to_micros();
                found.has_nanos |= value.to_nanos() != micros.wrapping_mul(NANOS_PER_MICRO);
                found.exceeds_nanos |= micros.saturating_abs() >= i64::MAX / NANOS_PER_MICRO;
            })?,
            ColumnReader::Int64ColumnReader(reader) => for_each(reader, |nanos| {
                found.has_nanos |= nanos % NANOS_PER_MICRO != 0;
            })?,
            _ => {}
        }
    }
    Ok(found)
}

pub(crate) fn for_each<T: parquet::data_type::DataType>(
    mut reader: ColumnReaderImpl<T>,
    mut visit: impl FnMut(T::T),
) -> Result<(), ParquetError> {
    let mut definitions = Vec::new();
    let mut repetitions = Vec::new();
    let mut values = Vec::new();
    loop {
        definitions.clear();
        repetitions.clear();
        let definitions = Some(&mut definitions);
        let repetitions = Some(&mut repetitions);
        let (n_rows, _, n_levels) =
            reader.read_records(BATCH_ROWS, definitions, repetitions, &mut values)?;
        values.drain(..).for_each(&mut visit);
        if n_rows == 0 && n_levels == 0 {
            return Ok(());
        }
    }
}

/// Makes the reader decode some INT96 leaf columns as microseconds. Its default, nanoseconds, wraps around for dates
/// such as 9999-12-31. `leaves` has one flag for each leaf column of the file.
pub fn read_as_micros(
    metadata: ArrowReaderMetadata,
    options: ArrowReaderOptions,
    leaves: &[bool],
) -> Result<ArrowReaderMetadata, ParquetError> {
    if !leaves.contains(&true) {
        return Ok(metadata);
    }
    let mut leaves = leaves.iter().copied();
    let fields = metadata.schema().fields().iter();
    let fields: Fields = fields.map(|field| in_micros(field, &mut leaves)).collect();
    let options = options.with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(Arc::clone(metadata.metadata()), options)
}

fn in_micros<I: Iterator<Item = bool>>(field: &FieldRef, leaves: &mut I) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::Struct(fields) => {
            DataType::Struct(fields.iter().map(|f| in_micros(f, leaves)).collect())
        }
        DataType::List(element) => DataType::List(in_micros(element, leaves)),
        DataType::Map(entry, is_sorted) => DataType::Map(in_micros(entry, leaves), *is_sorted),
        primitive => match leaves.next() {
            Some(true) => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            _ => primitive.clone(),
        },
    };
    Arc::new(field.as_ref().clone().with_data_type(data_type))
}
