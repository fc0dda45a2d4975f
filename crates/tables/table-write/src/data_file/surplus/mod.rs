//! Finds surplus: values that a Parquet file holds although none of its rows has them.
//!
//! A writer that splits one data frame into partitions can put the whole frame's categories into the dictionaries,
//! statistics, bloom filters and footer of each file. Whatever is not recognised counts as surplus.

mod notes;
mod pages;
#[cfg(test)]
mod tests;

pub use notes::is_harmless;
pub(super) use notes::of_calendar as calendar_marks;

use lakeport_table_read::low_level::read_pages_with_statistics;
use parquet::basic::Type;
use parquet::data_type as physical;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use parquet::file::reader::ChunkReader;
use std::sync::Arc;

/// These writers compute dictionaries, statistics and bloom filters from the values of the rows alone.
const EXACT_WRITERS: [&str; 4] =
    ["parquet-mr version ", "parquet-rs version ", "delta-rs version ", "lakeport version "];
/// Some writers repeat a chunk's metadata behind it, with bounds of up to 4 KiB in two forms.
const REPEATED_METADATA_BYTES_MAX: i64 = 20 << 10;

macro_rules! with_physical_type {
    ($chunk:expr, $function:ident $arguments:tt) => {
        match $chunk.column_type() {
            Type::BOOLEAN => $function::<physical::BoolType> $arguments,
            Type::INT32 => $function::<physical::Int32Type> $arguments,
            Type::INT64 => $function::<physical::Int64Type> $arguments,
            Type::INT96 => $function::<physical::Int96Type> $arguments,
            Type::FLOAT => $function::<physical::FloatType> $arguments,
            Type::DOUBLE => $function::<physical::DoubleType> $arguments,
            Type::BYTE_ARRAY => $function::<physical::ByteArrayType> $arguments,
            Type::FIXED_LEN_BYTE_ARRAY => $function::<physical::FixedLenByteArrayType> $arguments,
        }
    };
}

/// Whether a file has surplus. `None` if its pages must be decoded to tell.
pub(crate) fn by_footer(footer: &ParquetMetaData) -> Option<bool> {
    let head = footer.file_metadata();
    if !notes::describe_only_columns(head) {
        return Some(true);
    }
    has_exact_writer(footer).then_some(false)
}

/// Whether the file's writer is known to put no surplus in front of the footer.
pub fn has_exact_writer(footer: &ParquetMetaData) -> bool {
    let writer = footer.file_metadata().created_by().unwrap_or_default();
    EXACT_WRITERS.iter().any(|name| writer.starts_with(name))
}

/// Decodes one chunk.
pub(super) fn in_chunk(
    file: &Arc<impl ChunkReader + 'static>,
    chunk: &ColumnChunkMetaData,
) -> Result<bool> {
    use pages::has_surplus;
    let pages = read_pages_with_statistics(file, chunk);
    with_physical_type!(chunk, has_surplus(&**file, chunk, pages))
}

/// Whether anything in front of the footer has surplus. Decodes the whole file, unless it finds some.
pub fn in_pages(file: &Arc<impl ChunkReader + 'static>, footer: &ParquetMetaData) -> Result<bool> {
    for group in footer.row_groups() {
        for chunk in group.columns() {
            if in_chunk(file, chunk)? {
                return Ok(true);
            }
        }
    }
    has_unreferenced_bytes(&**file, footer)
}

/// Such as a row group that was removed by writing only a new footer.
fn has_unreferenced_bytes(file: &impl ChunkReader, footer: &ParquetMetaData) -> Result<bool> {
    let tail = file.get_bytes(file.len().saturating_sub(8), 4)?;
    let footer_bytes = i64::from(u32::from_le_bytes(std::array::from_fn(|at| tail[at])));
    let mut parts = vec![(file.len().cast_signed() - 8 - footer_bytes, footer_bytes)];
    for chunk in footer.row_groups().iter().flat_map(RowGroupMetaData::columns) {
        let start = chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset());
        parts.push((start, chunk.compressed_size()));
        let end = start.saturating_add(chunk.compressed_size());
        // The offset that Polars gives for it is too high by the size of the dictionary.
        if chunk.file_offset() >= end {
            parts.push((end, REPEATED_METADATA_BYTES_MAX));
        }
        let indexes = [
            chunk.bloom_filter_offset().zip(chunk.bloom_filter_length()),
            chunk.column_index_offset().zip(chunk.column_index_length()),
            chunk.offset_index_offset().zip(chunk.offset_index_length()),
        ];
        parts.extend(indexes.into_iter().flatten().map(|(start, len)| (start, i64::from(len))));
    }
    parts.sort_unstable();
    let covered = parts.into_iter().try_fold(4, |end: i64, (start, len)| {
        (start <= end).then_some(end.max(start.saturating_add(len)))
    });
    Ok(covered.is_none())
}

pub(super) fn invalid(what: &str) -> ParquetError {
    ParquetError::General(what.to_owned())
}
