//! Reads a Parquet file without the parts in which no row passes a filter.
//!
//! Row groups and pages are ruled out by their statistics. Of the others, the filter's columns are decoded first. Only whole batches
//! are skipped, so the remaining ones, and a copy written from them, are those of a full read.

use super::input::{WHOLE_BYTES, column_windows};
use arrow::array::RecordBatch;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{self, Calendar, ParquetFile, Windows, row_group_rows};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::file::reader::Length;
use std::ops::Range;

mod statistics;
#[cfg(test)]
mod tests;

/// After so many successive batches with both kinds of rows, the file is not clustered by the filter, and the rest is just read.
const MIXED_BATCHES_MAX: usize = 3;
/// A footer that claims more is read without skipping.
const BATCHES_MAX: usize = 1 << 20;
/// For a filter's columns, which are a small part of a large file.
const FILTER_WINDOWS: Windows = Windows { bytes: 256 << 10, number: 32 };

/// A filter that lets a reader skip rows. It may still get rows that fail.
pub trait RowFilter {
    /// Whether each row group or page may have a passing row, given the bounds of the filter's columns. Null is unknown.
    fn may_pass(&self, lower: RecordBatch, upper: RecordBatch) -> Result<Vec<bool>, Error>;

    /// How many of these rows of the filter's columns pass.
    fn count(&self, rows: RecordBatch) -> Result<usize, Error>;
}

/// Takes rows, with the position of the first one in its file.
pub type EachBatch<'a> = &'a mut dyn FnMut(u64, RecordBatch) -> Result<(), Error>;

pub(super) struct Scan {
    pub(super) parquet: ParquetFile,
    pub(super) metadata: ArrowReaderMetadata,
}

/// The rows of each row group and of a batch, and which batches are read. A batch of large rows is decoded in parts.
struct Batches {
    groups: Vec<Range<usize>>,
    len: usize,
    wanted: Vec<bool>,
}

impl Batches {
    fn n_rows(&self) -> usize {
        self.groups.last().map_or(0, |last| last.end)
    }

    fn covering(&self, rows: &Range<usize>) -> Range<usize> {
        rows.start / self.len..rows.end.div_ceil(self.len)
    }

    /// The positions of the wanted batches.
    fn ranges(&self) -> Vec<Range<u64>> {
        let wanted = (0..self.wanted.len()).filter(|at| self.wanted[*at]);
        let ranges = wanted.map(|at| at * self.len..((at + 1) * self.len).min(self.n_rows()));
        ranges.map(|rows| rows.start as u64..rows.end as u64).collect()
    }
}

impl Scan {
    /// Passes on the top-level columns at `roots`. A filter comes with its own. With `rows`, it reads just the row groups that
    /// begin at those positions instead, each in batches that depend on no other. Returns the rows of the whole file.
    pub(super) fn read(
        &self,
        roots: &[usize],
        filter: Option<(&[usize], &dyn RowFilter)>,
        rows: Option<Range<u64>>,
        each: EachBatch<'_>,
    ) -> Result<u64, Error> {
        let groups = row_group_rows(self.metadata.metadata());
        let n_rows = groups.last().map_or(0, |last| last.end);
        let mut n_read = 0;
        let mut each = |first, rows: RecordBatch| {
            n_read += rows.num_rows() as u64;
            each(first, rows).map(|()| true)
        };
        if let Some(rows) = rows {
            let is_whole = rows.start == 0 && rows.end >= n_rows;
            let parquet =
                if is_whole { self.parquet.clone() } else { self.with_narrow_windows(roots) };
            for group in groups.into_iter().filter(|group| rows.contains(&group.start)) {
                self.decode_group(&parquet, roots, group, &mut each)?;
            }
        } else {
            let filter = filter.filter(|(roots, _)| !roots.is_empty());
            let batches = filter.map(|(roots, filter)| self.choose(roots, filter)).transpose()?;
            let ranges = match batches.flatten() {
                Some(batches) if batches.wanted.contains(&false) => batches.ranges(),
                _ => std::iter::once(0..n_rows).collect(),
            };
            self.decode(&self.parquet, roots, ranges, &mut each)?;
        }
        metrics::counter!("lakeport_sharing_rewrite_rows_total", "result" => "decoded")
            .increment(n_read);
        metrics::counter!("lakeport_sharing_rewrite_rows_total", "result" => "skipped")
            .increment(n_rows - n_read);
        Ok(n_rows)
    }

    /// Returns the file with windows that read little beyond a few row groups of these columns.
    fn with_narrow_windows(&self, roots: &[usize]) -> ParquetFile {
        let schema = self.metadata.parquet_schema();
        let mask = ProjectionMask::roots(schema, roots.iter().copied());
        let n_leaves = (0..schema.num_columns()).filter(|leaf| mask.leaf_included(*leaf)).count();
        let n_columns = n_leaves.max(FILTER_WINDOWS.number / 2);
        self.parquet.with_windows(column_windows(FILTER_WINDOWS.bytes, n_columns))
    }

    /// With no batch wanted yet. `None` if there is just one, or the footer's counts are implausible.
    fn batches(&self) -> Option<Batches> {
        let footer = self.metadata.metadata();
        let mut groups = Vec::new();
        let mut end = 0_usize;
        for group in footer.row_groups() {
            let start = end;
            end = start.checked_add(group.num_rows().try_into().ok()?)?;
            groups.push(start..end);
        }
        let len = low_level::Batches::usual_rows(footer);
        let n_batches = end.div_ceil(len);
        let is_plausible = usize::try_from(footer.file_metadata().num_rows()) == Ok(end)
            && (2..=BATCHES_MAX).contains(&n_batches);
        is_plausible.then(|| Batches { groups, len, wanted: vec![false; n_batches] })
    }

    fn choose(&self, roots: &[usize], filter: &dyn RowFilter) -> Result<Option<Batches>, Error> {
        let Some(mut batches) = self.batches() else {
            return Ok(None);
        };
        let parquet = if self.parquet.len() <= WHOLE_BYTES {
            self.parquet.clone()
        } else {
            self.parquet.with_windows(FILTER_WINDOWS)
        };
        self.mark_candidates(&parquet, roots, filter, &mut batches);
        let mut n_mixed = 0;
        let mut n_seen = 0;
        let mut n_passing = 0;
        self.decode(&parquet, roots, batches.ranges(), &mut |first, rows| {
            let first = usize::try_from(first).unwrap_or(usize::MAX);
            let end = first + rows.num_rows();
            n_seen += rows.num_rows();
            n_passing += filter.count(rows)?;
            if end.is_multiple_of(batches.len) || end == batches.n_rows() {
                batches.wanted[first / batches.len] = n_passing > 0;
                n_mixed = if (1..n_seen).contains(&n_passing) { n_mixed + 1 } else { 0 };
                n_seen = 0;
                n_passing = 0;
            }
            Ok(n_mixed < MIXED_BATCHES_MAX)
        })?;
        Ok(Some(batches))
    }

    /// Passes on one row group, cut where the batches of the whole file end.
    fn decode_group(
        &self,
        parquet: &ParquetFile,
        roots: &[usize],
        group: Range<u64>,
        each: &mut dyn FnMut(u64, RecordBatch) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let len = low_level::Batches::usual_rows(self.metadata.metadata()) as u64;
        let aligned = group.start.next_multiple_of(len).min(group.end);
        let parts = [group.start..aligned, aligned..group.end];
        let mut parts = parts.into_iter().filter(|rows| !rows.is_empty());
        parts.try_for_each(|rows| self.decode(parquet, roots, vec![rows], each))
    }

    /// Passes on the rows in `ranges`, for as long as `each` returns true.
    fn decode(
        &self,
        parquet: &ParquetFile,
        roots: &[usize],
        ranges: Vec<Range<u64>>,
        each: &mut dyn FnMut(u64, RecordBatch) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mask = ProjectionMask::roots(self.metadata.parquet_schema(), roots.iter().copied());
        let calendar = Calendar::of(self.metadata.metadata());
        let batches = low_level::Batches::new(parquet.clone(), &self.metadata, &mask);
        let mut batches = batches.map_err(|error| parquet.explain(&error))?.with_rows(ranges);
        loop {
            let first = batches.position();
            let Some(rows) = batches.next() else {
                return Ok(());
            };
            let rows = rows.map_err(|error| parquet.explain(&error))?;
            let rows = calendar.rebase(rows, &mask).map_err(|what| Error::Unsupported { what })?;
            if !each(first, rows)? {
                return Ok(());
            }
        }
    }
}
