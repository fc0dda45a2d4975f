//! Reads a Parquet file without the parts in which no row passes a filter.
//!
//! Row groups are ruled out by their statistics. Of the others, the filter's columns are decoded first. Only whole batches
//! are skipped, so the remaining ones, and a copy written from them, are those of a full read.

use super::input::{WHOLE_BYTES, batch_rows};
use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::datatypes::{DataType, Schema};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{ParquetFile, Windows};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ParquetRecordBatchReaderBuilder, RowSelection, RowSelectionPolicy,
};
use parquet::basic::{ColumnOrder, Type};
use parquet::file::reader::Length;
use std::ops::Range;
use std::sync::Arc;

#[cfg(test)]
mod tests;

/// After so many successive batches with both kinds of rows, the file is not clustered by the filter, and the rest is just read.
const MIXED_BATCHES_MAX: usize = 3;
/// A footer that claims more is read without skipping.
const BATCHES_MAX: usize = 1 << 20;
/// For a filter's columns, which are a small part of a large file.
const FILTER_WINDOWS: Windows = Windows {
    bytes: 256 << 10,
    number: 32,
};

/// A filter that lets a reader skip rows. It may still get rows that fail.
pub trait RowFilter {
    /// Whether each row group may have a passing row, given the bounds of the filter's columns. Null is unknown.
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
        let (mut groups, mut ranges, mut n_rows) = (Vec::new(), Vec::new(), 0);
        for (at, group) in self
            .groups
            .iter()
            .enumerate()
            .filter(|(_, group)| !group.is_empty())
        {
            let (before, left_out) = (ranges.len(), group.start - n_rows);
            ranges.extend(
                self.within(group.clone())
                    .map(|rows| rows.start - left_out..rows.end - left_out),
            );
            if ranges.len() > before {
                groups.push(at);
                n_rows += group.len();
            }
        }
        (
            groups,
            RowSelection::from_consecutive_ranges(ranges.into_iter(), n_rows),
        )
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
            batches = self
                .choose(roots, filter)?
                .filter(|batches| batches.wanted.contains(&false));
        }
        let mut n_read = 0;
        self.decode(
            &self.parquet,
            roots,
            batches.as_ref(),
            &mut |first, rows| {
                n_read += rows.num_rows();
                each(first as u64, rows).map(|()| true)
            },
        )?;
        let n_rows = batches.map_or(n_read, |batches| batches.n_rows());
        metrics::counter!("lakeport_sharing_rewrite_rows_total", "result" => "decoded")
            .increment(n_read as u64);
        metrics::counter!("lakeport_sharing_rewrite_rows_total", "result" => "skipped")
            .increment((n_rows - n_read) as u64);
        Ok(n_rows as u64)
    }

    /// With no batch wanted yet. `None` if there is just one, or the footer's counts are implausible.
    fn batches(&self) -> Option<Batches> {
        let (footer, mut groups, mut end) = (self.metadata.metadata(), Vec::new(), 0_usize);
        for group in footer.row_groups() {
            let start = end;
            end = start.checked_add(group.num_rows().try_into().ok()?)?;
            groups.push(start..end);
        }
        let len = batch_rows(&self.metadata);
        let n_batches = end.div_ceil(len);
        let is_plausible = usize::try_from(footer.file_metadata().num_rows()) == Ok(end)
            && (2..=BATCHES_MAX).contains(&n_batches);
        is_plausible.then(|| Batches {
            groups,
            len,
            wanted: vec![false; n_batches],
        })
    }

    fn choose(&self, roots: &[usize], filter: &dyn RowFilter) -> Result<Option<Batches>, Error> {
        let Some(mut batches) = self.batches() else {
            return Ok(None);
        };
        // Statistics that do not convert to the table's types rule nothing out.
        let may_pass = self
            .bounds(roots)
            .and_then(|[lower, upper]| filter.may_pass(lower, upper).ok())
            .unwrap_or_default();
        for (at, rows) in batches.groups.iter().enumerate() {
            if may_pass.get(at) != Some(&false) {
                let covering = batches.covering(rows);
                batches.wanted[covering].fill(true);
            }
        }
        let parquet = match self.parquet.len() <= WHOLE_BYTES {
            true => self.parquet.clone(),
            false => self.parquet.with_windows(FILTER_WINDOWS),
        };
        let (candidates, mut n_mixed) = (batches.clone(), 0);
        self.decode(&parquet, roots, Some(&candidates), &mut |first, rows| {
            let (n_rows, n_passing) = (rows.num_rows(), filter.count(rows)?);
            batches.wanted[first / batches.len] = n_passing > 0;
            n_mixed = if (1..n_rows).contains(&n_passing) {
                n_mixed + 1
            } else {
                0
            };
            Ok(n_mixed < MIXED_BATCHES_MAX)
        })?;
        Ok(Some(batches))
    }

    /// The lower and the upper bounds of top-level columns in the file's order, with a row for each row group.
    fn bounds(&self, roots: &[usize]) -> Option<[RecordBatch; 2]> {
        let (mut fields, mut columns) = (Vec::new(), [Vec::new(), Vec::new()]);
        for (root, field) in self
            .metadata
            .schema()
            .fields()
            .iter()
            .enumerate()
            .filter(|(at, _)| roots.contains(at))
        {
            let unknown = || {
                [(); 2].map(|()| {
                    new_null_array(field.data_type(), self.metadata.metadata().num_row_groups())
                })
            };
            for (all, bounds) in columns
                .iter_mut()
                .zip(self.bounds_of(root).unwrap_or_else(unknown))
            {
                all.push(bounds);
            }
            fields.push(field.as_ref().clone().with_nullable(true));
        }
        let schema = Arc::new(Schema::new(fields));
        let [lower, upper] =
            columns.map(|columns| RecordBatch::try_new(Arc::clone(&schema), columns).ok());
        Some([lower?, upper?])
    }

    /// Only for types that all writers order alike, and whose order survives widening. Floats have NaN outside their bounds.
    fn bounds_of(&self, root: usize) -> Option<[ArrayRef; 2]> {
        let (footer, schema, field) = (
            self.metadata.metadata(),
            self.metadata.parquet_schema(),
            self.metadata.schema().field(root),
        );
        let leaf =
            (0..schema.num_columns()).find(|leaf| schema.get_column_root_idx(*leaf) == root)?;
        let groups = footer.row_groups();
        let is_ordered = match field.data_type() {
            DataType::Timestamp(..) => schema.column(leaf).physical_type() == Type::INT64,
            // Older writers compared the bytes as signed.
            DataType::Utf8 => {
                let mut statistics = groups
                    .iter()
                    .filter_map(|group| group.column(leaf).statistics());
                matches!(
                    footer.file_metadata().column_order(leaf),
                    ColumnOrder::TYPE_DEFINED_ORDER(_)
                ) && statistics.all(|of| {
                    !of.is_min_max_deprecated()
                        || of.min_bytes_opt().or(of.max_bytes_opt()).is_none()
                })
            }
            other => other.is_signed_integer() || *other == DataType::Date32,
        };
        let converter = StatisticsConverter::from_column_index(leaf, field, schema)
            .ok()
            .filter(|_| is_ordered)?;
        Some([
            converter.row_group_mins(groups).ok()?,
            converter.row_group_maxes(groups).ok()?,
        ])
    }

    /// Passes on all or some batches, for as long as `each` returns true.
    fn decode(
        &self,
        parquet: &ParquetFile,
        roots: &[usize],
        batches: Option<&Batches>,
        each: &mut dyn FnMut(usize, RecordBatch) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut builder = ParquetRecordBatchReaderBuilder::new_with_metadata(
            parquet.clone(),
            self.metadata.clone(),
        )
        .with_projection(ProjectionMask::roots(
            self.metadata.parquet_schema(),
            roots.iter().copied(),
        ))
        .with_batch_size(batch_rows(&self.metadata));
        if let Some((groups, rows)) = batches.map(Batches::selection) {
            builder = builder
                .with_row_groups(groups)
                .with_row_selection(rows)
                .with_row_selection_policy(RowSelectionPolicy::Selectors);
        }
        let miscounted = || parquet.explain(&"its footer has a wrong number of rows");
        let (mut expected, mut first) = (
            batches.map(|batches| batches.within(0..batches.n_rows())),
            0,
        );
        for rows in builder.build().map_err(|error| parquet.explain(&error))? {
            let rows = rows.map_err(|error| parquet.explain(&error))?;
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
