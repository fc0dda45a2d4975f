//! Decodes the rows of a file in batches of bounded memory.
//!
//! The footer suggests a length. A [`Meter`] stops a batch that would be too large, and reading resumes at its first row with
//! shorter ones. The lengths depend only on the file and on what is read of it, so a copy has the same bytes each time.

use super::invalid;
use super::meter::{Meter, MeteredPages};
use super::page_size::BATCH_BYTES;
use super::pages::{Decompressors, Pages, Source};
use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ParquetRecordBatchReader, RowGroups, RowSelection,
};
use parquet::arrow::{
    FieldLevels, ProjectionMask, parquet_to_arrow_field_levels, parquet_to_arrow_schema,
};
use parquet::column::page::{PageIterator, PageReader};
use parquet::errors::Result;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::reader::ChunkReader;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Most rows of a batch.
const BATCH_ROWS: usize = 8_192;
/// Memory for the pages and dictionaries that stay decompressed between batches. The columns beyond it are read again for
/// each batch.
const RESIDENT_BYTES_MAX: usize = 128 << 20;
/// Fewest leaf columns that share a reader.
const PART_LEAVES_MIN: usize = 32;
/// Most readers of a file. Setting up each takes a pass over the schema.
const PARTS_MAX: usize = 64;

/// The positions of the rows of each row group.
pub fn row_group_rows(footer: &ParquetMetaData) -> Vec<Range<u64>> {
    let mut end = 0;
    let groups = footer.row_groups().iter().map(|group| {
        let start = end;
        end += group.num_rows().unsigned_abs();
        start..end
    });
    groups.collect()
}

/// Counts the rows by row group. Some writers leave the file's total at zero.
fn count_rows(footer: &ParquetMetaData) -> u64 {
    footer.row_groups().iter().map(|group| group.num_rows().unsigned_abs()).sum()
}

/// The rows of a file, in batches of at most 64 MiB or of one row. It ends after an error.
pub struct Batches {
    file: File,
    leaves: Vec<usize>,
    parts: Vec<Part>,
    /// The rows that are not returned yet.
    wanted: VecDeque<Range<u64>>,
    /// The first of those rows, if they are decoded.
    decoded: Option<RecordBatch>,
    usual_rows: usize,
    /// The position at which shortened batches end, and the usual length is tried again.
    shortened_until: Option<u64>,
    /// For how many rows batches are shortened next. It doubles, so that few attempts are wasted.
    shortened_rows: u64,
}

/// What the readers of all columns share.
#[derive(Clone)]
struct File {
    source: Arc<dyn Source>,
    footer: Arc<ParquetMetaData>,
    decompressors: Arc<Decompressors>,
    meter: Arc<Meter>,
}

/// Some top-level columns, with their reader while it is open.
struct Part {
    levels: FieldLevels,
    reader: Option<ParquetRecordBatchReader>,
}

impl Batches {
    /// Prepares to read the columns in `mask`. Nothing is read yet.
    pub fn new(
        file: impl ChunkReader + 'static,
        metadata: &ArrowReaderMetadata,
        mask: &ProjectionMask,
    ) -> Result<Self> {
        let footer = Arc::clone(metadata.metadata());
        let n_leaves = metadata.parquet_schema().num_columns();
        let leaves: Vec<usize> = (0..n_leaves).filter(|leaf| mask.leaf_included(*leaf)).collect();
        let n_rows = count_rows(&footer);
        let usual_rows = Self::usual_rows(&footer).min(usize::try_from(n_rows)?).max(1);
        let file = File {
            source: Arc::new(file),
            decompressors: Arc::default(),
            meter: meter(&footer, &leaves, usual_rows),
            footer,
        };
        let batches = Self {
            file,
            parts: parts(metadata, &leaves)?,
            leaves,
            wanted: VecDeque::new(),
            decoded: None,
            usual_rows,
            shortened_until: None,
            shortened_rows: BATCH_ROWS as u64,
        };
        Ok(batches.with_rows(std::iter::once(0..n_rows)))
    }

    /// The length of a file's batches, unless its rows turn out to be larger than its footer suggests.
    pub fn usual_rows(footer: &ParquetMetaData) -> usize {
        let sizes = footer.row_groups().iter().map(RowGroupMetaData::total_byte_size);
        let bytes = sizes.fold(0_i64, |sum, bytes| sum.saturating_add(bytes.max(0)));
        let row_bytes = bytes.unsigned_abs() / count_rows(footer).max(1);
        (BATCH_BYTES / usize::try_from(row_bytes).unwrap_or(usize::MAX).max(1)).clamp(1, BATCH_ROWS)
    }

    /// Reads only the rows at these positions, which must ascend. No batch spans two ranges.
    #[must_use]
    pub fn with_rows(mut self, ranges: impl IntoIterator<Item = Range<u64>>) -> Self {
        let n_rows = count_rows(&self.file.footer);
        let ranges = ranges.into_iter().map(|range| range.start..range.end.min(n_rows));
        self.wanted = ranges.filter(|range| !range.is_empty()).collect();
        self
    }

    /// Lowers the most rows of a batch.
    #[must_use]
    pub fn with_batch_rows(mut self, n_rows: usize) -> Self {
        self.usual_rows = self.usual_rows.min(n_rows.max(1));
        self.restart(self.usual_rows);
        self
    }

    /// The position in the file of the next batch, if there is one.
    pub fn position(&self) -> u64 {
        self.wanted.front().map_or(0, |range| range.start)
    }

    /// Closes the readers, so that they resume with batches of another length.
    fn restart(&mut self, batch_rows: usize) {
        self.parts.iter_mut().for_each(|part| part.reader = None);
        self.file.meter = meter(&self.file.footer, &self.leaves, batch_rows);
    }

    fn try_next(&mut self) -> Result<Option<RecordBatch>, ArrowError> {
        let Some(range) = self.wanted.front().cloned() else {
            let mut readers = self.parts.iter_mut().filter_map(|part| part.reader.take());
            let has_more = self.decoded.is_some()
                || readers.any(|mut reader| reader.next().is_some_and(|rows| rows.is_ok()));
            return if has_more { Err(miscounted()) } else { Ok(None) };
        };
        let mut rows = match self.decoded.take() {
            Some(rows) => rows,
            None => self.decode_from(range.start)?,
        };
        let len = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        if rows.num_rows() > len {
            self.decoded = Some(rows.slice(len, rows.num_rows() - len));
            rows = rows.slice(0, len);
        }
        self.wanted[0].start += rows.num_rows() as u64;
        self.wanted.pop_front_if(|range| range.is_empty());
        Ok(Some(rows))
    }

    /// Decodes the next batch, which starts at `position`, at a length that fits.
    fn decode_from(&mut self, position: u64) -> Result<RecordBatch, ArrowError> {
        if self.shortened_until.take_if(|until| *until <= position).is_some() {
            self.restart(self.usual_rows);
        }
        loop {
            let decoded = self.decode();
            let Some(bytes) = self.file.meter.excessive_bytes() else {
                return decoded;
            };
            self.restart((self.file.meter.batch_rows() * BATCH_BYTES / bytes).max(1));
            if self.shortened_until.is_none() {
                self.shortened_until = Some(position.saturating_add(self.shortened_rows));
                self.shortened_rows = self.shortened_rows.saturating_mul(2);
            }
        }
    }

    fn decode(&mut self) -> Result<RecordBatch, ArrowError> {
        self.file.meter.begin_batch()?;
        let has_several = self.parts.len() > 1;
        let mut decoded = Vec::with_capacity(self.parts.len());
        for part in &mut self.parts {
            let mut reader = match part.reader.take() {
                Some(reader) => reader,
                None => self.file.open(&part.levels, &self.wanted)?,
            };
            decoded.push(reader.next().ok_or_else(miscounted)??);
            if !has_several || self.file.meter.resident_bytes() <= RESIDENT_BYTES_MAX {
                part.reader = Some(reader);
            }
        }
        if decoded.len() == 1 {
            return Ok(decoded.remove(0));
        }
        let fields = decoded.iter().flat_map(|rows| rows.schema_ref().fields()).cloned();
        let columns = decoded.iter().flat_map(RecordBatch::columns).cloned();
        RecordBatch::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), columns.collect())
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.try_next();
        if next.is_err() {
            self.wanted.clear();
            self.parts.clear();
            self.decoded = None;
        }
        next.transpose()
    }
}

fn miscounted() -> ArrowError {
    invalid("its footer has a wrong number of rows").into()
}

fn meter(footer: &ParquetMetaData, leaves: &[usize], batch_rows: usize) -> Arc<Meter> {
    let columns = footer.file_metadata().schema_descr().columns();
    Arc::new(Meter::new(batch_rows, leaves.iter().map(|leaf| &*columns[*leaf])))
}

/// Divides the leaves among readers, of which there is at least one. A top-level column is not divided.
fn parts(metadata: &ArrowReaderMetadata, leaves: &[usize]) -> Result<Vec<Part>> {
    let schema = metadata.parquet_schema();
    let part_leaves = PART_LEAVES_MIN.max(leaves.len().div_ceil(PARTS_MAX));
    let is_same_root =
        |a: &usize, b: &usize| schema.get_column_root_idx(*a) == schema.get_column_root_idx(*b);
    let mut parts: Vec<Vec<usize>> = vec![Vec::new()];
    for root in leaves.chunk_by(is_same_root) {
        match parts.last_mut() {
            Some(last) if last.len() < part_leaves => last.extend(root),
            _ => parts.push(root.to_vec()),
        }
    }
    // The crate rejects some schemas as a hint that it has derived itself, such as one without an empty group.
    let fields = metadata.schema().fields();
    let is_derived = parquet_to_arrow_schema(schema, None).is_ok_and(|own| own.fields() == fields);
    let hint = (!is_derived).then_some(fields);
    let parts = parts.into_iter().map(|leaves| {
        let mask = ProjectionMask::leaves(schema, leaves);
        Ok(Part { levels: parquet_to_arrow_field_levels(schema, mask, hint)?, reader: None })
    });
    parts.collect()
}

impl File {
    /// Opens a reader of some columns for the wanted rows.
    fn open(
        &self,
        levels: &FieldLevels,
        wanted: &VecDeque<Range<u64>>,
    ) -> Result<ParquetRecordBatchReader> {
        let mut groups = Vec::new();
        let mut ranges = Vec::new();
        let mut n_rows = 0;
        for (at, group) in row_group_rows(&self.footer).into_iter().enumerate() {
            let first = wanted.partition_point(|range| range.end <= group.start);
            let overlapping = wanted.range(first..).take_while(|range| range.start < group.end);
            let n_before = ranges.len();
            for range in overlapping.filter(|_| !group.is_empty()) {
                let start = usize::try_from(range.start.max(group.start) - group.start)?;
                let end = usize::try_from(range.end.min(group.end) - group.start)?;
                ranges.push(n_rows + start..n_rows + end);
            }
            if ranges.len() > n_before {
                groups.push(at);
                n_rows += usize::try_from(group.end - group.start)?;
            }
        }
        let skips = ranges.iter().map(Range::len).sum::<usize>() < n_rows;
        let selection =
            skips.then(|| RowSelection::from_consecutive_ranges(ranges.into_iter(), n_rows));
        let chunks = Chunks { file: self.clone(), groups: groups.into(), n_rows };
        let batch_rows = self.meter.batch_rows();
        #[expect(clippy::disallowed_methods, reason = "its pages are checked and metered")]
        ParquetRecordBatchReader::try_new_with_row_groups(levels, &chunks, batch_rows, selection)
    }
}

/// The column chunks of some row groups.
#[derive(Clone)]
struct Chunks {
    file: File,
    groups: Arc<[usize]>,
    n_rows: usize,
}

impl RowGroups for Chunks {
    fn num_rows(&self) -> usize {
        self.n_rows
    }

    fn column_chunks(&self, leaf: usize) -> Result<Box<dyn PageIterator>> {
        Ok(Box::new(ColumnChunks { chunks: self.clone(), leaf, n_read: 0 }))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(self.groups.iter().map(|at| self.file.footer.row_group(*at)))
    }

    fn metadata(&self) -> &ParquetMetaData {
        &self.file.footer
    }
}

/// The chunks of one leaf column.
struct ColumnChunks {
    chunks: Chunks,
    leaf: usize,
    n_read: usize,
}

impl Iterator for ColumnChunks {
    type Item = Result<Box<dyn PageReader>>;

    fn next(&mut self) -> Option<Self::Item> {
        let Chunks { file, groups, .. } = &self.chunks;
        let chunk = file.footer.row_group(*groups.get(self.n_read)?).column(self.leaf);
        self.n_read += 1;
        let pages = Pages::new(Arc::clone(&file.source), Arc::clone(&file.decompressors), chunk);
        Some(Ok(Box::new(MeteredPages::new(pages, Arc::clone(&file.meter)))))
    }
}

impl PageIterator for ColumnChunks {}
