//! Reads the pages of column chunks, and checks what each header states before anything is allocated by it.

use super::invalid;
use super::page_size::DataPage;
use super::thrift::Thrift;
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use parquet::basic::{Compression, Type};
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::properties::ReaderProperties;
use parquet::file::reader::{ChunkReader, Length};
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::schema::types::ColumnDescPtr;
use std::ops::Range;
use std::sync::Arc;

/// Bytes that are first read for a header. Only one with long statistics has more.
const HEADER_BYTES: usize = 256;
/// A page may state this many bytes or values even if its chunk states fewer: some writers get the totals wrong.
const HARMLESS_COUNT: i64 = 1 << 22;
/// The best ratio of any codec: Zstandard encodes a block of 128 KiB in four bytes.
const COMPRESSION_RATIO_MAX: i64 = 1 << 15;

const INDEX_PAGE: i64 = 1;
const DICTIONARY_PAGE: i64 = 2;
const DATA_PAGE_V2: i64 = 3;

/// Reads the pages of one column chunk.
pub fn read_pages<R: ChunkReader + 'static>(
    file: &Arc<R>,
    chunk: &ColumnChunkMetaData,
) -> Box<dyn PageReader> {
    Box::new(Pages::new(Arc::clone(file) as _, Arc::default(), chunk))
}

/// Reads the pages of one column chunk with the statistics in their headers.
pub fn read_pages_with_statistics<R: ChunkReader + 'static>(
    file: &Arc<R>,
    chunk: &ColumnChunkMetaData,
) -> Box<dyn PageReader> {
    let decompressors = Decompressors { reads_statistics: true, ..Decompressors::default() };
    Box::new(Pages::new(Arc::clone(file) as _, Arc::new(decompressors), chunk))
}

/// A [`ChunkReader`] of any type.
pub(super) trait Source: Send + Sync {
    fn read(&self, start: u64, len: usize) -> Result<Bytes>;
}

impl<R: ChunkReader> Source for R {
    fn read(&self, start: u64, len: usize) -> Result<Bytes> {
        self.get_bytes(start, len)
    }
}

#[derive(Default)]
struct Header {
    encoded: Bytes,
    kind: i64,
    uncompressed_bytes: i64,
    compressed_bytes: i64,
    n_values: i64,
    /// Only the second version of data pages states its rows.
    n_rows: i64,
}

impl Header {
    /// Parses the header at the start of `bytes`.
    fn parse(bytes: &Bytes) -> Result<Self> {
        let mut header = Self::default();
        let mut thrift = Thrift(bytes);
        let mut last_id = 0;
        while let Some(field) = thrift.field(&mut last_id)? {
            match field.id {
                1 => header.kind = thrift.integer()?,
                2 => header.uncompressed_bytes = thrift.integer()?,
                3 => header.compressed_bytes = thrift.integer()?,
                // The headers of a data page, a dictionary, and a data page of the second version.
                5 | 7 | 8 => header.parse_counts(&mut thrift, field.id == 8)?,
                _ => thrift.skip(field, &[])?,
            }
        }
        header.encoded = bytes.slice(..bytes.len() - thrift.0.len());
        Ok(header)
    }

    fn parse_counts(&mut self, thrift: &mut Thrift<'_>, has_rows: bool) -> Result<()> {
        let mut last_id = 0;
        while let Some(field) = thrift.field(&mut last_id)? {
            match field.id {
                1 => self.n_values = thrift.integer()?,
                3 if has_rows => self.n_rows = thrift.integer()?,
                _ => thrift.skip(field, &[])?,
            }
        }
        Ok(())
    }
}

/// The pages of a column chunk.
pub(super) struct Pages {
    source: Arc<dyn Source>,
    decompressors: Arc<Decompressors>,
    pub(super) column: ColumnDescPtr,
    compression: Compression,
    /// The chunk's totals, as the footer states them.
    uncompressed_bytes: i64,
    n_values: i64,
    /// The unread part of the chunk. It starts after `next_header`.
    rest: Range<u64>,
    next_header: Option<Header>,
}

impl Pages {
    pub(super) fn new(
        source: Arc<dyn Source>,
        decompressors: Arc<Decompressors>,
        chunk: &ColumnChunkMetaData,
    ) -> Self {
        let (start, len) = chunk.byte_range();
        Self {
            source,
            decompressors,
            column: chunk.column_descr_ptr(),
            compression: chunk.compression(),
            // Some writers leave it at zero.
            uncompressed_bytes: Some(chunk.uncompressed_size())
                .filter(|n| *n > 0)
                .unwrap_or(i64::MAX),
            n_values: chunk.num_values(),
            rest: start..start + len,
            next_header: None,
        }
    }

    fn bytes_left(&self) -> usize {
        usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX)
    }

    /// Takes the header of the next data page or dictionary.
    fn take_header(&mut self) -> Result<Option<Header>> {
        while self.next_header.is_none() && !self.rest.is_empty() {
            let header = self.read_header()?;
            self.rest.start += header.encoded.len() as u64;
            self.check(&header)?;
            if header.kind == INDEX_PAGE {
                self.rest.start += header.compressed_bytes.unsigned_abs();
            } else {
                return Ok(Some(header));
            }
        }
        Ok(self.next_header.take())
    }

    fn read_header(&self) -> Result<Header> {
        let mut len = HEADER_BYTES;
        loop {
            let bytes = self.source.read(self.rest.start, len.min(self.bytes_left()))?;
            match Header::parse(&bytes) {
                Ok(header) => return Ok(header),
                Err(ParquetError::EOF(_)) if len < self.bytes_left() => len = len.saturating_mul(8),
                Err(_) => return Err(invalid("a page header is damaged")),
            }
        }
    }

    fn check(&self, header: &Header) -> Result<()> {
        let Header { uncompressed_bytes, compressed_bytes, n_values, n_rows, .. } = *header;
        if [uncompressed_bytes, compressed_bytes, n_values, n_rows].iter().any(|n| *n < 0) {
            return Err(invalid("a page header states a negative count or size"));
        }
        if compressed_bytes.unsigned_abs() > self.rest.end - self.rest.start {
            return Err(invalid("a page header states more bytes than its column chunk has"));
        }
        let possible = compressed_bytes.saturating_mul(COMPRESSION_RATIO_MAX);
        if uncompressed_bytes > possible.min(self.uncompressed_bytes).max(HARMLESS_COUNT) {
            return Err(invalid(format!(
                "a page header states {uncompressed_bytes} uncompressed bytes, more than its column chunk can have"
            )));
        }
        if header.kind != DICTIONARY_PAGE && n_values > self.n_values.max(HARMLESS_COUNT) {
            return Err(invalid(format!(
                "a page header states {n_values} values, more than its column chunk has"
            )));
        }
        Ok(())
    }

    /// Checks the counts by which the `parquet` crate allocates when it decodes a page.
    fn check_contents(&self, page: &Page) -> Result<()> {
        let is_overstated = if page.is_dictionary_page() {
            let value_bits = match self.column.physical_type() {
                Type::BOOLEAN => 1,
                Type::FIXED_LEN_BYTE_ARRAY => {
                    8 * usize::try_from(self.column.type_length())?.max(1)
                }
                _ => 32,
            };
            page.num_values() as usize > (8 * page.buffer().len() / value_bits).max(1)
        } else {
            DataPage::of(page, &self.column).is_some_and(|page| page.overstates_lengths())
        };
        if is_overstated { Err(invalid("a page states more values than it holds")) } else { Ok(()) }
    }
}

impl PageReader for Pages {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let Some(header) = self.take_header()? else {
            return Ok(None);
        };
        let body = self.source.read(self.rest.start, usize::try_from(header.compressed_bytes)?)?;
        self.rest.start += header.compressed_bytes.unsigned_abs();
        let page = self.decompressors.decompress(self, header.encoded, body)?;
        self.check_contents(&page)?;
        Ok(Some(page))
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.next_header = self.take_header()?;
        Ok(self.next_header.as_ref().map(|header| {
            let is_dict = header.kind == DICTIONARY_PAGE;
            PageMetadata {
                num_rows: usize::try_from(header.n_rows)
                    .ok()
                    .filter(|_| header.kind == DATA_PAGE_V2),
                num_levels: usize::try_from(header.n_values).ok().filter(|_| !is_dict),
                is_dict,
            }
        }))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        if let Some(header) = self.take_header()? {
            self.rest.start += header.compressed_bytes.unsigned_abs();
        }
        Ok(())
    }
}

impl Iterator for Pages {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        self.get_next_page().transpose()
    }
}

/// One decompressor for each codec, which all columns share. A context of Zstandard takes over 100 KB.
///
/// The `parquet` crate exposes its codecs only inside a page reader, so each is the reader of an endless chunk, which is fed
/// one page at a time.
#[derive(Default)]
pub(super) struct Decompressors {
    /// Statistics depend on the column's type, so decompressors that read them serve only one column.
    reads_statistics: bool,
    feed: Arc<Feed>,
    readers: Mutex<Vec<(Compression, SerializedPageReader<Feed>)>>,
}

impl Decompressors {
    fn decompress(&self, pages: &Pages, header: Bytes, body: Bytes) -> Result<Page> {
        let mut readers = self.readers.lock();
        let known = readers.iter().position(|(codec, _)| *codec == pages.compression);
        let at = known.unwrap_or(readers.len());
        if known.is_none() {
            let endless = ColumnChunkMetaData::builder(Arc::clone(&pages.column))
                .set_compression(pages.compression)
                .set_total_compressed_size(i64::MAX)
                .build()?;
            let options =
                ReaderProperties::builder().set_read_page_statistics(self.reads_statistics);
            let options = Arc::new(options.build());
            let feed = Arc::clone(&self.feed);
            #[expect(clippy::disallowed_methods, reason = "it gets only checked pages")]
            let reader =
                SerializedPageReader::new_with_properties(feed, &endless, 0, None, options)?;
            readers.push((pages.compression, reader));
        }
        *self.feed.header.lock() = header;
        *self.feed.body.lock() = body;
        readers[at].1.get_next_page()?.ok_or_else(|| invalid("a page header is damaged"))
    }
}

/// The next page of an endless chunk. A page reader streams the header, and then asks for the body in one piece.
#[derive(Default)]
struct Feed {
    header: Mutex<Bytes>,
    body: Mutex<Bytes>,
}

impl Length for Feed {
    fn len(&self) -> u64 {
        u64::MAX
    }
}

impl ChunkReader for Feed {
    type T = bytes::buf::Reader<Bytes>;

    fn get_read(&self, _start: u64) -> Result<Self::T> {
        Ok(std::mem::take(&mut *self.header.lock()).reader())
    }

    fn get_bytes(&self, _start: u64, length: usize) -> Result<Bytes> {
        let body = std::mem::take(&mut *self.body.lock());
        if body.len() == length { Ok(body) } else { Err(invalid("a page header is damaged")) }
    }
}
