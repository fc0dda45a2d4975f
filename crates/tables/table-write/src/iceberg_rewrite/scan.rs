//! Reads a Parquet file without the parts in which no row passes a filter.
//!
//! Row groups and pages are ruled out by their statistics. Of the others, the filter's columns are decoded first. Only whole batches
//! are skipped, so the remaining ones, and a copy written from them, are those of a full read.

use super::input::{WHOLE_BYTES, batch_rows};
use arrow::array::RecordBatch;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Calendar, ParquetFile, Windows};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ParquetRecordBatchReaderBuilder, RowSelection, RowSelectionPolicy,
};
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

/// The rows of each row group and of a batch, and which batches are read.
#[derive(Clone)]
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

    /// The wanted rows in a range, by batch.
    fn within(&self, rows: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let wanted = self.covering(&rows).filter(|at| self.wanted[*at]);
        wanted.map(move |at| (at * self.len).max(rows.start)..((at + 1) * self.len).min(rows.end))
    }

    /// The row groups to read, and the rows among theirs.
    fn selection(&self) -> (Vec<usize>, RowSelection) {
        let mut groups = Vec::new();
        let mut ranges = Vec::new();
        let mut n_rows = 0;
        for (at, group) in self.groups.iter().enumerate().filter(|(_, group)| !group.is_empty()) {
            let before = ranges.len();
            let left_out = group.start - n_rows;
            ranges.extend(
                self.within(group.clone()).map(|rows| rows.start - left_out..rows.end - left_out),
            );
            if ranges.len() > before {
                groups.push(at);
                n_rows += group.len();
            }
        }
        (groups, RowSelection::from_consecutive_ranges(ranges.into_iter(), n_rows))
    }
}

impl Scan {
    /// Passes on the top-level columns at `roots`. A filter comes with its own. Returns the rows of the whole file.
    pub(super) fn read(
        &self,
        roots: &[usize],
        filter: Option<(&[usize], &dyn RowFilter)>,
        each: EachBatch<'_>,
    ) -> Result<u64, Error> {
        let mut batches = None;
        if let Some((roots, filter)) = filter.filter(|(roots, _)| !roots.is_empty()) {
            batches = self.choose(roots, filter)?.filter(|batches| batches.wanted.contains(&false));
        }
        let mut n_read = 0;
        self.decode(&self.parquet, roots, batches.as_ref(), &mut |first, rows| {
            n_read += rows.num_rows();
            each(first as u64, rows).map(|()| true)
        })?;
        let n_rows = batches.map_or(n_read, |batches| batches.n_rows());
        metrics::counter!("lakeport_sharing_rewrite_rows_total", "result" => "decoded")
            .increment(n_read as u64);
        metrics::counter!("lakeport_sharing_rewrite_rows_total", "result" => "skipped")
            .increment((n_rows - n_read) as u64);
        Ok(n_rows as u64)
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
        let len = batch_rows(&self.metadata);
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
        let candidates = batches.clone();
        let mut n_mixed = 0;
        self.decode(&parquet, roots, Some(&candidates), &mut |first, rows| {
            let n_rows = rows.num_rows();
            let n_passing = filter.count(rows)?;
            batches.wanted[first / batches.len] = n_passing > 0;
            n_mixed = if (1..n_rows).contains(&n_passing) { n_mixed + 1 } else { 0 };
            Ok(n_mixed < MIXED_BATCHES_MAX)
        })?;
        Ok(Some(batches))
    }

    /// Passes on all or some batches, for as long as `each` returns true.
    fn decode(
        &self,
        parquet: &ParquetFile,
        roots: &[usize],
        batches: Option<&Batches>,
        each: &mut dyn FnMut(usize, RecordBatch) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mask = ProjectionMask::roots(self.metadata.parquet_schema(), roots.iter().copied());
        let calendar = Calendar::of(self.metadata.metadata());
        let mut builder = ParquetRecordBatchReaderBuilder::new_with_metadata(
            parquet.clone(),
            self.metadata.clone(),
        )
        .with_projection(mask.clone())
        .with_batch_size(batch_rows(&self.metadata));
        if let Some((groups, rows)) = batches.map(Batches::selection) {
            builder = builder
                .with_row_groups(groups)
                .with_row_selection(rows)
                .with_row_selection_policy(RowSelectionPolicy::Selectors);
        }
        let miscounted = || parquet.explain(&"its footer has a wrong number of rows");
        let mut expected = batches.map(|batches| batches.within(0..batches.n_rows()));
        let mut first = 0;
        for rows in builder.build().map_err(|error| parquet.explain(&error))? {
            let rows = rows.map_err(|error| parquet.explain(&error))?;
            let rows = calendar.rebase(rows, &mask).map_err(|what| Error::Unsupported { what })?;
            let n_rows = rows.num_rows();
            if let Some(expected) = &mut expected {
                first = expected
                    .next()
                    .filter(|range| range.len() == n_rows)
                    .ok_or_else(miscounted)?
                    .start;
            }
            if !each(first, rows)? {
                return Ok(());
            }
            first += n_rows;
        }
        match expected.and_then(|mut rest| rest.next()) {
            Some(_) => Err(miscounted()),
            None => Ok(()),
        }
    }
}
