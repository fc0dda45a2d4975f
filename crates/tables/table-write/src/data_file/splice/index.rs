//! The page index of a spliced file. Column indexes have no offsets, and are ranges of the stored file. Offset indexes are generated.

use super::{Part, Splice, byte_range};
use bytes::Bytes;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use parquet::file::page_index::index_reader::decode_offset_index;
use parquet::file::page_index::offset_index::{OffsetIndexMetaData, PageLocation};
use parquet::file::reader::ChunkReader;
use std::ops::Range;

/// Those of about 300,000 pages. A file with more is served without an index.
const OFFSET_INDEX_BYTES_MAX: u64 = 4 << 20;
/// In Thrift's compact protocol: the next field of a struct by its type, a list of structs, and the end of a struct.
const NEXT_I32: u8 = 0x15;
const NEXT_I64: u8 = 0x16;
const NEXT_LIST: u8 = 0x19;
const OF_STRUCTS: u8 = 0x0c;
const STOP: u8 = 0;

/// The part of a stored file that has its offset indexes. The default has none.
#[derive(Default)]
pub(crate) struct OffsetIndexes {
    start: u64,
    bytes: Bytes,
}

/// The index of one chunk of a spliced file.
pub(super) struct ChunkIndex {
    /// Its column index, as for [`Part::Stored`].
    pub(super) bounds: Option<Range<u64>>,
    pub(super) pages: Vec<PageLocation>,
}

fn range_of_offsets(chunk: &ColumnChunkMetaData) -> Option<Range<u64>> {
    byte_range(chunk.offset_index_offset()?, chunk.offset_index_length()?.into())
}

/// The `parquet` crate allocates for as many pages as an index claims, so over two million count as damage.
pub(crate) fn read_offset_index(index: &[u8]) -> Option<OffsetIndexMetaData> {
    if matches!(index, [NEXT_LIST, 0xf0..=0xff, 0x80..=0xff, 0x80..=0xff, 0x80..=0xff, ..]) {
        return None;
    }
    decode_offset_index(index).ok()
}

impl OffsetIndexes {
    pub(crate) fn read(file: &impl ChunkReader, footer: &ParquetMetaData) -> Result<Self> {
        let ranges = footer
            .row_groups()
            .iter()
            .flat_map(RowGroupMetaData::columns)
            .filter_map(range_of_offsets);
        match ranges.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)) {
            Some(Range { start, end })
                if end <= file.len() && (1..=OFFSET_INDEX_BYTES_MAX).contains(&(end - start)) =>
            {
                Ok(Self { start, bytes: file.get_bytes(start, (end - start).try_into()?)? })
            }
            _ => Ok(Self::default()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn pages(&self, chunk: &ColumnChunkMetaData) -> Option<Vec<PageLocation>> {
        let range = range_of_offsets(chunk)?;
        let at = |offset: u64| usize::try_from(offset - self.start).ok();
        Some(
            read_offset_index(self.bytes.get(at(range.start)?..at(range.end)?)?)?
                .page_locations()
                .clone(),
        )
    }
}

/// The pages of a chunk that moves from `range` to `offset`. `None` if one of them is outside it.
pub(super) fn moved_pages(
    mut pages: Vec<PageLocation>,
    range: &Range<u64>,
    offset: i64,
) -> Option<Vec<PageLocation>> {
    for page in &mut pages {
        let own = byte_range(page.offset, page.compressed_page_size.into())
            .filter(|own| own.end <= range.end)?;
        page.offset = offset + own.start.checked_sub(range.start)?.cast_signed();
    }
    Some(pages).filter(|pages| !pages.is_empty())
}

pub(super) fn write_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// The `parquet` crate writes an offset index only behind the bytes that it has written itself.
fn write_offset_index(out: &mut Vec<u8>, pages: &[PageLocation]) {
    let short_len = pages.len().min(15).to_le_bytes()[0];
    out.extend([NEXT_LIST, short_len << 4 | OF_STRUCTS]);
    if short_len == 15 {
        write_varint(out, pages.len() as u64);
    }
    for page in pages {
        for (field, value) in [
            (NEXT_I64, page.offset),
            (NEXT_I32, page.compressed_page_size.into()),
            (NEXT_I64, page.first_row_index),
        ] {
            out.push(field);
            write_varint(out, (value << 1 ^ value >> 63).cast_unsigned());
        }
        out.push(STOP);
    }
    out.push(STOP);
}

impl Splice {
    /// Appends the indexes of all chunks, and refers to them in `groups`.
    pub(super) fn add_indexes(
        &mut self,
        groups: &mut [RowGroupMetaData],
        indexes: Vec<ChunkIndex>,
    ) -> Option<()> {
        let bounds_bytes: u64 = indexes
            .iter()
            .flat_map(|index| &index.bounds)
            .map(|range| range.end - range.start)
            .sum();
        let offsets_start = self.size + bounds_bytes;
        let mut offsets = Vec::new();
        for (chunk, index) in groups.iter_mut().flat_map(RowGroupMetaData::columns_mut).zip(indexes)
        {
            let start = offsets.len();
            write_offset_index(&mut offsets, &index.pages);
            let mut builder = (chunk.clone().into_builder())
                .set_offset_index_offset(Some((offsets_start + start as u64).cast_signed()))
                .set_offset_index_length(Some((offsets.len() - start).try_into().ok()?));
            if let Some(bounds) = index.bounds.map(Part::Stored) {
                builder = builder
                    .set_column_index_offset(Some(self.size.cast_signed()))
                    .set_column_index_length(Some(bounds.size().try_into().ok()?));
                self.push(bounds)?;
            }
            *chunk = builder.build().ok()?;
        }
        self.push(Part::Generated(offsets.into_boxed_slice().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_index_is_read_as_it_was_written_unless_it_is_damaged() {
        for n_pages in [1, 14, 15, 300] {
            let page =
                |n| PageLocation { offset: n << 30, compressed_page_size: 200, first_row_index: n };
            let pages = Vec::from_iter((0..n_pages).map(page));
            let mut index = Vec::new();
            write_offset_index(&mut index, &pages);
            assert_eq!(read_offset_index(&index).unwrap().page_locations(), &pages);
            assert_eq!(moved_pages(pages, &(0..199), 4), None);
        }
        assert_eq!(read_offset_index(&[NEXT_LIST, 0xfc, 0xff, 0xff, 0xff, 0xff, 0x07]), None);
    }
}
