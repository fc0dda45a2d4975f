//! The chunk of a column that the stored file lacks: a partition value, or null. It is a few runs, so no row is encoded.

use super::index::{ChunkIndex, write_varint};
use super::{Chunk, Part};
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Int64Type};
use parquet::basic::{Encoding, Type as Physical};
use parquet::column::page::{CompressedPage, Page, PageWriter};
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::page_index::offset_index::PageLocation;
use parquet::file::statistics::{Statistics, ValueStatistics};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor};

/// Some readers decode a page at once.
const PAGE_ROWS: u32 = 1 << 16;
/// Bounds the memory for one chunk, whatever a footer claims. Booleans take a bit for each row.
const ROWS_MAX: u32 = 1 << 26;

/// A run of the RLE/bit-packing hybrid, for bit widths up to 8.
fn run(n_values: u32, value: u8) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_varint(&mut bytes, u64::from(n_values) << 1);
    bytes.push(value);
    bytes
}

fn with_length(bytes: &[u8]) -> Option<Vec<u8>> {
    Some([&u32::try_from(bytes.len()).ok()?.to_le_bytes()[..], bytes].concat())
}

/// Its bounds are the value in its physical type.
fn statistics(value: &ArrayRef, column: &ColumnDescriptor) -> Option<Statistics> {
    fn only<T: Clone>(value: T) -> ValueStatistics<T> {
        ValueStatistics::new(Some(value.clone()), Some(value), None, Some(0), false)
    }
    let number = || match value.as_primitive_opt::<Decimal128Type>() {
        Some(decimals) => Some(decimals.value(0)),
        None => Some(i128::from(
            cast(value, &DataType::Int64).ok()?.as_primitive::<Int64Type>().value(0),
        )),
    };
    Some(match column.physical_type() {
        Physical::BOOLEAN => Statistics::Boolean(only(value.as_boolean_opt()?.value(0))),
        Physical::INT32 => Statistics::Int32(only(i32::try_from(number()?).ok()?)),
        Physical::INT64 => Statistics::Int64(only(i64::try_from(number()?).ok()?)),
        Physical::BYTE_ARRAY => {
            let bytes = cast(value, &DataType::Binary).ok()?.as_binary::<i32>().value(0).to_vec();
            Statistics::ByteArray(only(ByteArray::from(bytes)))
        }
        Physical::FIXED_LEN_BYTE_ARRAY => {
            let bytes = number()?.to_be_bytes();
            let start = bytes.len().checked_sub(column.type_length().try_into().ok()?)?;
            Statistics::FixedLenByteArray(only(FixedLenByteArray::from(bytes[start..].to_vec())))
        }
        Physical::INT96 | Physical::FLOAT | Physical::DOUBLE => return None,
    })
}

fn all_null(kind: Physical, n_rows: u32) -> Statistics {
    let n_nulls = Some(n_rows.into());
    match kind {
        Physical::BOOLEAN => Statistics::boolean(None, None, None, n_nulls, false),
        Physical::INT32 => Statistics::int32(None, None, None, n_nulls, false),
        Physical::INT64 => Statistics::int64(None, None, None, n_nulls, false),
        Physical::INT96 => Statistics::int96(None, None, None, n_nulls, false),
        Physical::FLOAT => Statistics::float(None, None, None, n_nulls, false),
        Physical::DOUBLE => Statistics::double(None, None, None, n_nulls, false),
        Physical::BYTE_ARRAY => Statistics::byte_array(None, None, None, n_nulls, false),
        Physical::FIXED_LEN_BYTE_ARRAY => {
            Statistics::fixed_len_byte_array(None, None, None, n_nulls, false)
        }
    }
}

fn data_page(column: &ColumnDescriptor, value: Option<&[u8]>, n_rows: u32) -> Option<Page> {
    let mut bytes = Vec::new();
    if column.max_rep_level() > 0 {
        bytes.extend(with_length(&run(n_rows, 0))?);
    }
    bytes.extend(with_length(&run(n_rows, value.is_some().into()))?);
    let mut encoding = Encoding::PLAIN;
    match value {
        None => {}
        Some(value) if column.physical_type() == Physical::BOOLEAN => {
            let bits = if value == [0] { 0 } else { u8::MAX };
            bytes.extend((0..n_rows.div_ceil(8)).map(|_| bits));
        }
        Some(_) => {
            encoding = Encoding::RLE_DICTIONARY;
            // The bit width of the indexes.
            bytes.push(1);
            bytes.extend(run(n_rows, 0));
        }
    }
    Some(Page::DataPage {
        buf: bytes.into(),
        num_values: n_rows,
        encoding,
        def_level_encoding: Encoding::RLE,
        rep_level_encoding: Encoding::RLE,
        statistics: None,
    })
}

fn write(sink: &mut TrackedWrite<Vec<u8>>, page: Page) -> Option<()> {
    let len = page.buffer().len();
    SerializedPageWriter::new(sink).write_page(CompressedPage::new(page, len)).ok().map(drop)
}

/// The statistics of `n_rows` rows that all have one value, or null. Their bounds are the value in its physical type.
pub(crate) fn constant_bounds(
    value: &ArrayRef,
    column: &ColumnDescriptor,
    n_rows: u32,
) -> Option<Statistics> {
    match (value.is_null(0), column.max_def_level()) {
        (true, 1..=255) => Some(all_null(column.physical_type(), n_rows)),
        (false, 1) => statistics(value, column),
        _ => None,
    }
}

/// An uncompressed chunk at `offset`, for a leaf of an optional top-level column.
pub(super) fn chunk(
    value: &ArrayRef,
    n_rows: i64,
    column: &ColumnDescPtr,
    offset: i64,
) -> Option<Chunk> {
    let n_rows = u32::try_from(n_rows).ok().filter(|n| *n <= ROWS_MAX)?;
    let kind = column.physical_type();
    let stats = constant_bounds(value, column, n_rows)?;
    let mut sink = TrackedWrite::new(Vec::new());
    let mut encodings = vec![Encoding::PLAIN, Encoding::RLE];
    if let Some(value) = stats.min_bytes_opt().filter(|_| kind != Physical::BOOLEAN) {
        let plain = if kind == Physical::BYTE_ARRAY { with_length(value)? } else { value.to_vec() };
        let page = Page::DictionaryPage {
            buf: plain.into(),
            num_values: 1,
            encoding: Encoding::PLAIN,
            is_sorted: false,
        };
        write(&mut sink, page)?;
        encodings.push(Encoding::RLE_DICTIONARY);
    }
    let dictionary_bytes = i64::try_from(sink.bytes_written()).ok()?;
    let mut pages = Vec::new();
    for first in (0..n_rows).step_by(PAGE_ROWS as usize) {
        let start = sink.bytes_written();
        write(&mut sink, data_page(column, stats.min_bytes_opt(), PAGE_ROWS.min(n_rows - first))?)?;
        pages.push(PageLocation {
            offset: offset + i64::try_from(start).ok()?,
            compressed_page_size: (sink.bytes_written() - start).try_into().ok()?,
            first_row_index: first.into(),
        });
    }
    let size = i64::try_from(sink.bytes_written()).ok()?;
    let chunk = ColumnChunkMetaData::builder(column.clone())
        .set_encodings(encodings)
        .set_total_compressed_size(size)
        .set_total_uncompressed_size(size)
        .set_num_values(n_rows.into())
        .set_dictionary_page_offset((dictionary_bytes > 0).then_some(offset))
        .set_data_page_offset(offset + dictionary_bytes)
        .set_statistics(stats);
    Some((
        chunk.build().ok()?,
        Part::Generated(sink.into_inner().ok()?.into()),
        Some(ChunkIndex { bounds: None, pages }),
    ))
}
