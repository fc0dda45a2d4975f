//! Encodes a trimmed file column by column, so that its dictionaries and bounds have only the values of its rows.

use super::Trim;
use crate::data_file::spec::COPY_WRITER;
use crate::data_file::splice::constant_bounds;
use crate::data_file::stats::FileStats;
use crate::data_file::surplus::{calendar_marks, invalid};
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{Float32Type, Float64Type};
use lakeport_table_read::low_level::{Calendar, ChunkWriter, read_pages, read_values};
use parquet::basic::{Compression, Repetition, Type as Physical};
use parquet::column::page::PageReader;
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, DoubleType, FixedLenByteArray,
    FixedLenByteArrayType, FloatType, Int32Type, Int64Type, Int96, Int96Type,
};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::properties::WriterProperties;
use parquet::file::reader::ChunkReader;
use parquet::file::statistics::Statistics;
use parquet::file::writer::SerializedColumnWriter;
use parquet::schema::types::ColumnDescriptor;
use std::io::Write;
use std::sync::Arc;

/// Rows of one row group, each of which takes a bit of memory, whatever a footer claims.
const GROUP_ROWS_MAX: usize = 1 << 30;
/// Rows of a constant column that are encoded at once.
const BATCH_ROWS: usize = 1_024;

/// Writes the rows at the positions that `is_kept` accepts. The same input gives the same bytes. If no row is left, it
/// writes nothing and returns `None`.
pub(crate) fn copy(
    file: &Arc<impl ChunkReader + 'static>,
    footer: &ParquetMetaData,
    trim: &Trim,
    constants: &[ArrayRef],
    is_kept: &dyn Fn(u64) -> bool,
    sink: impl Write + Send,
) -> Result<Option<FileStats>> {
    let head = footer.file_metadata();
    let n_rows: i128 = footer.row_groups().iter().map(|group| i128::from(group.num_rows())).sum();
    if n_rows != i128::from(head.num_rows()) {
        return Err(wrong_row_count());
    }
    if !(0..u64::try_from(n_rows)?).any(is_kept) {
        return Ok(None);
    }
    let calendar = Calendar::of(footer);
    let marks = if trim.converts_times {
        Vec::from_iter(calendar.mark_of_rebased())
    } else {
        calendar_marks(head)
    };
    let properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .set_key_value_metadata(Some(marks))
        .set_created_by(COPY_WRITER.to_owned());
    let schema = trim.schema(head.schema_descr(), constants)?;
    let added = &schema.columns()[schema.num_columns() - constants.len()..];
    let mut writer = ChunkWriter::new(sink, schema.root_schema_ptr(), properties.build())?;
    let mut first = 0;
    for group in footer.row_groups() {
        let n_rows = usize::try_from(group.num_rows()).ok().filter(|n| *n <= GROUP_ROWS_MAX);
        let n_rows = n_rows.ok_or_else(wrong_row_count)?;
        let rows = BooleanBuffer::collect_bool(n_rows, |row| is_kept(first + row as u64));
        first += n_rows as u64;
        let n_kept = rows.count_set_bits();
        if n_kept == 0 {
            continue;
        }
        let mut columns = writer.next_row_group()?;
        let too_many = || invalid("too many columns");
        for leaf in trim.kept(head.schema_descr()) {
            let chunk = group.columns().get(leaf).ok_or_else(too_many)?;
            let mut column = columns.next_column()?.ok_or_else(too_many)?;
            let copy = ChunkCopy {
                chunk,
                pages: read_pages(file, chunk),
                rows: &rows,
                is_blanked: trim.blanked.binary_search(&leaf).is_ok(),
            };
            copy.write(trim.converts_times.then_some(&calendar), &mut column)?;
            column.close()?;
        }
        for (leaf, value) in added.iter().zip(constants) {
            let mut column = columns.next_column()?.ok_or_else(too_many)?;
            write_constant(&mut column, leaf, value, n_kept)?;
            column.close()?;
        }
        columns.close()?;
    }
    Ok(Some(FileStats::of_trimmed(&writer.finish()?.computed)))
}

fn wrong_row_count() -> ParquetError {
    invalid("its pages do not have the number of rows that its footer states")
}

/// A stored column chunk, and the rows that are kept of it.
struct ChunkCopy<'a> {
    chunk: &'a ColumnChunkMetaData,
    pages: Box<dyn PageReader>,
    rows: &'a BooleanBuffer,
    is_blanked: bool,
}

impl ChunkCopy<'_> {
    /// Converts times if `calendar` is given.
    fn write(
        self,
        calendar: Option<&Calendar<'_>>,
        column: &mut SerializedColumnWriter<'_>,
    ) -> Result<()> {
        let leaf = self.chunk.column_descr();
        let rebase = |value: i64| match calendar {
            Some(calendar) => calendar.rebase_value(leaf, value).map_err(ParquetError::General),
            None => Ok(value),
        };
        match leaf.physical_type() {
            Physical::INT32 => self.convert::<Int32Type, Int32Type>(column, &0, |value| {
                Ok(rebase((*value).into())?.try_into()?)
            }),
            Physical::INT64 => {
                self.convert::<Int64Type, Int64Type>(column, &0, |value| rebase(*value))
            }
            Physical::INT96 if calendar.is_some() => {
                self.convert::<Int96Type, Int64Type>(column, &0, |value| rebase(value.to_micros()))
            }
            Physical::INT96 => self.keep::<Int96Type>(column, &Int96::new()),
            Physical::BOOLEAN => self.keep::<BoolType>(column, &false),
            Physical::FLOAT => self.keep::<FloatType>(column, &0.0),
            Physical::DOUBLE => self.keep::<DoubleType>(column, &0.0),
            Physical::BYTE_ARRAY => self.keep::<ByteArrayType>(column, &ByteArray::from("")),
            Physical::FIXED_LEN_BYTE_ARRAY => {
                let len = if self.is_blanked { leaf.type_length().try_into()? } else { 0 };
                let zeros = FixedLenByteArray::from(vec![0; len]);
                self.keep::<FixedLenByteArrayType>(column, &zeros)
            }
        }
    }

    fn keep<T: DataType>(
        self,
        column: &mut SerializedColumnWriter<'_>,
        blank: &T::T,
    ) -> Result<()> {
        self.convert::<T, T>(column, blank, |value| Ok(value.clone()))
    }

    /// A blanked column gets nulls, or `blank` if it is required.
    fn convert<In: DataType, Out: DataType>(
        self,
        column: &mut SerializedColumnWriter<'_>,
        blank: &Out::T,
        convert: impl Fn(&In::T) -> Result<Out::T>,
    ) -> Result<()> {
        let leaf = self.chunk.column_descr();
        let defined = leaf.max_def_level();
        let is_optional = leaf.self_type().get_basic_info().repetition() == Repetition::OPTIONAL;
        let mut rows = self.rows.iter();
        let mut is_kept = false;
        read_values::<In>(
            &self.chunk.column_descr_ptr(),
            self.pages,
            |stored, definitions, repetitions| {
                let mut values = Vec::with_capacity(stored.len());
                let mut kept_definitions = Vec::with_capacity(definitions.len());
                let mut kept_repetitions = Vec::with_capacity(repetitions.len());
                let n_levels = definitions.len().max(stored.len());
                let mut stored = stored.iter();
                for level in 0..n_levels {
                    let mut definition = definitions.get(level).copied();
                    let repetition = repetitions.get(level).copied();
                    if repetition.unwrap_or(0) == 0 {
                        is_kept = rows.next().ok_or_else(wrong_row_count)?;
                    }
                    let value = definition.is_none_or(|own| own == defined).then(|| stored.next());
                    if !is_kept {
                        continue;
                    }
                    match value.flatten() {
                        None => {}
                        Some(_) if self.is_blanked && is_optional => definition = Some(defined - 1),
                        Some(_) if self.is_blanked => values.push(blank.clone()),
                        Some(value) => values.push(convert(value)?),
                    }
                    kept_definitions.extend(definition);
                    kept_repetitions.extend(repetition);
                }
                if values.is_empty() && kept_definitions.is_empty() {
                    return Ok(());
                }
                let [definitions, repetitions] = [&kept_definitions, &kept_repetitions]
                    .map(|levels| (!levels.is_empty()).then_some(&levels[..]));
                column.typed::<Out>().write_batch(&values, definitions, repetitions).map(drop)
            },
        )?;
        if rows.next().is_some() { Err(wrong_row_count()) } else { Ok(()) }
    }
}

fn write_constant(
    column: &mut SerializedColumnWriter<'_>,
    leaf: &ColumnDescriptor,
    value: &ArrayRef,
    n_rows: usize,
) -> Result<()> {
    let unfit = || invalid("a partition value does not fit its column");
    let is_valid = value.is_valid(0);
    if let Some(floats) = value.as_primitive_opt::<Float32Type>() {
        return repeat::<FloatType>(column, is_valid.then_some(&floats.value(0)), n_rows);
    }
    if let Some(doubles) = value.as_primitive_opt::<Float64Type>() {
        return repeat::<DoubleType>(column, is_valid.then_some(&doubles.value(0)), n_rows);
    }
    match constant_bounds(value, leaf, 0).ok_or_else(unfit)? {
        Statistics::Boolean(only) => repeat::<BoolType>(column, only.min_opt(), n_rows),
        Statistics::Int32(only) => repeat::<Int32Type>(column, only.min_opt(), n_rows),
        Statistics::Int64(only) => repeat::<Int64Type>(column, only.min_opt(), n_rows),
        Statistics::ByteArray(only) => repeat::<ByteArrayType>(column, only.min_opt(), n_rows),
        Statistics::FixedLenByteArray(only) => {
            repeat::<FixedLenByteArrayType>(column, only.min_opt(), n_rows)
        }
        Statistics::Int96(_) | Statistics::Float(_) | Statistics::Double(_) => Err(unfit()),
    }
}

/// Writes one value, or null, into every row of an optional top-level column.
fn repeat<T: DataType>(
    column: &mut SerializedColumnWriter<'_>,
    value: Option<&T::T>,
    n_rows: usize,
) -> Result<()> {
    let values = value.map_or_else(Vec::new, |value| vec![value.clone(); BATCH_ROWS]);
    let definitions = [i16::from(value.is_some()); BATCH_ROWS];
    for first in (0..n_rows).step_by(BATCH_ROWS) {
        let len = BATCH_ROWS.min(n_rows - first);
        let values = &values[..len.min(values.len())];
        column.typed::<T>().write_batch(values, Some(&definitions[..len]), None)?;
    }
    Ok(())
}
