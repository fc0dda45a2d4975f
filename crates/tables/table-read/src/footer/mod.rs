//! Writes every Parquet footer, in a form that older readers accept.
//!
//! The `parquet` crate always declares `IEEE_754_TOTAL_ORDER` for floats and `INT96_TIMESTAMP_ORDER` for INT96. Readers that
//! predate those orders, such as Polars 1.42 and deltalake 1.2, reject the whole file. [`write_footer`] declares `TYPE_ORDER`
//! instead, and keeps only the bounds that are valid under it. It also encodes column indexes as readers of 2024, such as
//! deltalake 0.22, require.
//!
//! [`RowWriter`] and [`ChunkWriter`] end their files with it, and `clippy.toml` refuses the crate's own writers everywhere else.

mod bounds;
#[cfg(test)]
mod tests;
mod writer;

pub use bounds::{has_portable_column_index, without_bounds};
pub use writer::{ChunkWriter, FinishedFile, RowWriter};

use crate::decode::decode_footer;
use parquet::basic::ColumnOrder;
use parquet::errors::{ParquetError, Result};
use parquet::file::FOOTER_SIZE;
use parquet::file::metadata::{FooterTail, ParquetMetaData, ParquetMetaDataWriter};
use parquet::file::writer::TrackedWrite;
use std::io::{self, Write};

/// In Thrift's compact protocol, each `ColumnOrder` is a field header and two ends of structs.
const ORDER_BYTES: usize = 3;
const TYPE_ORDER: u8 = 0x1c;
const IEEE_754_TOTAL_ORDER: u8 = 0x2c;
const INT96_TIMESTAMP_ORDER: u8 = 0x3c;
/// The header of a struct's first field, if that is a list. The low half of the next byte is the type of its elements.
const FIRST_FIELD_IS_LIST: u8 = 0x19;
/// Thrift has two codes for booleans in a list. The crate writes 2, and its versions of 2024 read only this one.
const OF_BOOLEANS: u8 = 1;

/// Returns the end of a Parquet file that follows its first `start` bytes: the page indexes that `metadata` holds, the
/// footer, its length and the magic. Page indexes that `metadata` only points to stay where they are.
///
/// The column orders of `metadata` say how its bounds were computed.
pub fn write_footer(metadata: &ParquetMetaData, start: u64) -> Result<Vec<u8>> {
    let portable = bounds::under_type_order(metadata)?;
    let mut end = Vec::new();
    let mut sink = TrackedWrite::new(Skip { remaining: start, sink: &mut end });
    // The crate takes the offsets of page indexes from its own count of bytes.
    if portable.page_index().is_some() {
        advance(&mut sink, start)?;
    } else {
        sink.inner_mut().remaining = 0;
    }
    #[expect(clippy::disallowed_methods, reason = "the one place that writes a footer")]
    ParquetMetaDataWriter::new_with_tracked(sink, &portable).finish()?;
    declare_type_order(&mut end, portable.file_metadata().schema_descr().num_columns())?;
    if portable.page_index().is_some() {
        recode_column_indexes(&mut end, start)?;
    }
    Ok(end)
}

/// Decodes the footer in a result of [`write_footer`].
fn decode(end: &[u8]) -> Result<ParquetMetaData> {
    let (rest, tail) = end.split_at(end.len() - FOOTER_SIZE);
    let len = FooterTail::try_from(tail)?.metadata_length();
    decode_footer(&rest[rest.len() - len..])
}

/// Sets the element type of `null_pages`, the first field of each column index in `end`, which is at `start` in its file.
fn recode_column_indexes(end: &mut [u8], start: u64) -> Result<()> {
    let footer = decode(end)?;
    let chunks = footer.row_groups().iter().flat_map(|group| group.columns());
    for at in chunks.filter_map(|chunk| chunk.column_index_range()?.start.checked_sub(start)) {
        let Some([FIRST_FIELD_IS_LIST, list, ..]) = end.get_mut(usize::try_from(at)?..) else {
            return Err(ParquetError::General("a column index does not begin with a list".into()));
        };
        *list = *list & 0xf0 | OF_BOOLEANS;
    }
    Ok(())
}

/// Whether a footer declares a column order that older readers reject.
pub fn has_new_column_order(metadata: &ParquetMetaData) -> bool {
    let mut orders = metadata.file_metadata().column_orders().into_iter().flatten();
    orders.any(|order| !matches!(order, ColumnOrder::TYPE_DEFINED_ORDER(_)))
}

/// Replaces the column orders in place. They are the last field of the footer, and all have the same length.
fn declare_type_order(end: &mut [u8], n_columns: usize) -> Result<()> {
    let unexpected =
        || ParquetError::General("the footer does not end with its column orders".to_owned());
    // The byte that ends the footer's struct follows them.
    let stop = end.len().checked_sub(FOOTER_SIZE + 1).ok_or_else(unexpected)?;
    let start = stop.checked_sub(n_columns * ORDER_BYTES).ok_or_else(unexpected)?;
    for order in end[start..stop].as_chunks_mut::<ORDER_BYTES>().0 {
        if !matches!(order, [TYPE_ORDER | IEEE_754_TOTAL_ORDER | INT96_TIMESTAMP_ORDER, 0, 0]) {
            return Err(unexpected());
        }
        order[0] = TYPE_ORDER;
    }
    Ok(())
}

/// Writes `n_bytes` zeros, in pieces that are too large to be copied into a buffer.
fn advance(sink: &mut impl Write, mut n_bytes: u64) -> io::Result<()> {
    static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
    while n_bytes > 0 {
        let len = ZEROS.len().min(n_bytes.try_into().unwrap_or(usize::MAX));
        sink.write_all(&ZEROS[..len])?;
        n_bytes -= len as u64;
    }
    Ok(())
}

/// Discards the next `remaining` bytes, and passes on the others.
struct Skip<W> {
    remaining: u64,
    sink: W,
}

impl<W: Write> Write for Skip<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.remaining == 0 {
            return self.sink.write(bytes);
        }
        let len = bytes.len().min(self.remaining.try_into().unwrap_or(usize::MAX));
        self.remaining -= len as u64;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}
