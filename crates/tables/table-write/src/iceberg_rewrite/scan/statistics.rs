//! Rules out row groups by the footer's statistics, and pages by the page index. Doubtful statistics rule out nothing.

use super::{Batches, RowFilter, Scan};
use crate::data_file::read_offset_index;
use arrow::array::{ArrayRef, RecordBatch, Scalar, new_null_array};
use arrow::compute::kernels::cmp;
use arrow::datatypes::{DataType, Schema};
use lakeport_table_read::low_level::{Calendar, ParquetFile};
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::basic::{ColumnOrder, Type};
use parquet::file::metadata::page_index::PageIndexBuilder;
use parquet::file::page_index::index_reader::decode_column_index;
use parquet::file::reader::ChunkReader;
use std::ops::Range;
use std::sync::Arc;

/// A larger index of one column chunk is not read.
const INDEX_BYTES_MAX: usize = 1 << 20;

/// The lower and the upper ones of a column.
type Bounds = [ArrayRef; 2];

impl Scan {
    /// Marks the batches that may have a passing row. `roots` are the filter's top-level columns.
    pub(super) fn mark_candidates(
        &self,
        parquet: &ParquetFile,
        roots: &[usize],
        filter: &dyn RowFilter,
        batches: &mut Batches,
    ) {
        let groups = self.metadata.metadata().row_groups();
        let converters: Vec<_> =
            roots.iter().filter_map(|root| Some((*root, self.converter(*root)?))).collect();
        let of_groups = |root| {
            let (_, (_, converter)) = converters.iter().find(|(own, _)| *own == root)?;
            Some([converter.row_group_mins(groups).ok()?, converter.row_group_maxes(groups).ok()?])
        };
        let may_pass = self.test(roots, filter, groups.len(), &of_groups).unwrap_or_default();
        for (at, rows) in
            batches.groups.iter().enumerate().filter(|(at, _)| may_pass.get(*at) != Some(&false))
        {
            let covering = batches.covering(rows);
            let mut wanted = vec![true; covering.len()];
            // The pages of different columns have different rows, so each column is tested alone.
            for (root, column) in converters.iter().filter(|_| rows.len() > batches.len) {
                let Some((pages, bounds)) = self.pages(parquet, column, at, rows) else {
                    continue;
                };
                let of_pages = |other| (other == *root).then(|| bounds.clone());
                let may_pass = self.test(roots, filter, pages.len(), &of_pages).unwrap_or_default();
                let before = std::mem::replace(&mut wanted, vec![false; covering.len()]);
                for (_, page) in
                    pages.iter().enumerate().filter(|(at, _)| may_pass.get(*at) != Some(&false))
                {
                    for batch in batches.covering(page) {
                        wanted[batch - covering.start] = before[batch - covering.start];
                    }
                }
            }
            for (batch, is_wanted) in batches.wanted[covering].iter_mut().zip(wanted) {
                *batch |= is_wanted;
            }
        }
    }

    /// Whether each of `len` row groups or pages may have a passing row.
    fn test(
        &self,
        roots: &[usize],
        filter: &dyn RowFilter,
        len: usize,
        bounds_of: &dyn Fn(usize) -> Option<Bounds>,
    ) -> Option<Vec<bool>> {
        let mut fields = Vec::new();
        let mut columns = [Vec::new(), Vec::new()];
        for (root, field) in
            self.metadata.schema().fields().iter().enumerate().filter(|(at, _)| roots.contains(at))
        {
            let unknown = || [(); 2].map(|()| new_null_array(field.data_type(), len));
            for (all, bounds) in columns.iter_mut().zip(bounds_of(root).unwrap_or_else(unknown)) {
                all.push(bounds);
            }
            fields.push(field.as_ref().clone().with_nullable(true));
        }
        let schema = Arc::new(Schema::new(fields));
        let [lower, upper] =
            columns.map(|columns| RecordBatch::try_new(Arc::clone(&schema), columns).ok());
        filter.may_pass(lower?, upper?).ok()
    }

    /// The rows and the bounds of a column's pages in the row group `at`, if they agree with the footer.
    fn pages(
        &self,
        parquet: &ParquetFile,
        column: &(usize, StatisticsConverter<'_>),
        at: usize,
        rows: &Range<usize>,
    ) -> Option<(Vec<Range<usize>>, Bounds)> {
        let (leaf, converter) = column;
        let group = self.metadata.metadata().row_group(at);
        let chunk = group.column(*leaf);
        let read = |range: Range<u64>| {
            let len = usize::try_from(range.end - range.start)
                .ok()
                .filter(|len| *len <= INDEX_BYTES_MAX)?;
            parquet.get_bytes(range.start, len).ok()
        };
        let values =
            decode_column_index(&read(chunk.column_index_range()?)?, chunk.column_type()).ok()?;
        let offsets = read_offset_index(&read(chunk.offset_index_range()?)?)?;
        let mut pages = Vec::new();
        let mut end = rows.end;
        for page in offsets.page_locations().iter().rev() {
            let start = rows
                .start
                .checked_add(page.first_row_index.try_into().ok()?)
                .filter(|start| *start < end)?;
            pages.push(start..end);
            end = start;
        }
        pages.reverse();
        if end != rows.start || values.num_pages() != pages.len() as u64 {
            return None;
        }
        let mut index = PageIndexBuilder::new(1, leaf + 1);
        index.try_put_column_index(values, 0, *leaf).ok()?;
        index.try_put_offset_index(offsets, 0, *leaf).ok()?;
        let index = index.build();
        let bounds = [
            converter.data_page_mins(&index, &[0]).ok()?,
            converter.data_page_maxes(&index, &[0]).ok()?,
        ];
        let of_group =
            [converter.row_group_mins([group]).ok()?, converter.row_group_maxes([group]).ok()?];
        let agree = bounds.iter().zip(of_group).all(|(of_pages, of_group)| {
            of_pages.len() == pages.len()
                && cmp::eq(of_pages, &Scalar::new(of_group))
                    .is_ok_and(|equal| equal.true_count() > 0)
        });
        agree.then_some((pages, bounds))
    }

    /// Only for types that all writers order alike, and whose order survives widening. Floats have NaN outside their bounds.
    fn converter(&self, root: usize) -> Option<(usize, StatisticsConverter<'_>)> {
        let footer = self.metadata.metadata();
        let schema = self.metadata.parquet_schema();
        let field = self.metadata.schema().field(root);
        let leaf =
            (0..schema.num_columns()).find(|leaf| schema.get_column_root_idx(*leaf) == root)?;
        let groups = footer.row_groups();
        let is_ordered = match field.data_type() {
            DataType::Timestamp(..) => schema.column(leaf).physical_type() == Type::INT64,
            // Older writers compared the bytes as signed.
            DataType::Utf8 | DataType::Utf8View => {
                let mut statistics =
                    groups.iter().filter_map(|group| group.column(leaf).statistics());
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
        let converter = StatisticsConverter::from_column_index(leaf, field, schema).ok()?;
        (is_ordered && !Calendar::of(footer).may_shift(root)).then_some((leaf, converter))
    }
}
