//! Timestamps in Parquet files that may not fit a table's microsecond columns: nanoseconds, and the legacy INT96 type.

use crate::decode::{read_pages, read_values};
use arrow::datatypes::{DataType, FieldRef, Fields, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::{LogicalType, TimeUnit as ParquetUnit, Type as Physical};
use parquet::data_type::{Int64Type, Int96Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::ColumnDescriptor;
use std::sync::Arc;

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
        match chunk.column_type() {
            Physical::INT96 => for_each::<Int96Type>(file, chunk, |value| {
                let micros = value.to_micros();
                found.has_nanos |= value.to_nanos() != micros.wrapping_mul(NANOS_PER_MICRO);
                found.exceeds_nanos |= micros.saturating_abs() >= i64::MAX / NANOS_PER_MICRO;
            })?,
            Physical::INT64 => for_each::<Int64Type>(file, chunk, |nanos| {
                found.has_nanos |= nanos % NANOS_PER_MICRO != 0;
            })?,
            _ => {}
        }
    }
    Ok(found)
}

/// Visits the values of a column chunk.
pub(crate) fn for_each<T: parquet::data_type::DataType>(
    file: &Arc<impl ChunkReader + 'static>,
    chunk: &ColumnChunkMetaData,
    mut visit: impl FnMut(T::T),
) -> Result<(), ParquetError> {
    read_values::<T>(&chunk.column_descr_ptr(), read_pages(file, chunk), |values, _, _| {
        values.iter().cloned().for_each(&mut visit);
        Ok(())
    })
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
