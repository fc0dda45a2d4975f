//! Applies the rules of `parquet.thrift` for `TYPE_ORDER` to the bounds of chunks and pages.
//!
//! A float's lower bound of zero is -0, and its upper bound of zero is +0. INT96 has no bounds. A chunk that has NaN, or
//! whose writer did not count NaN, has none either: some readers, such as DuckDB 2.0, would skip its NaN rows.

use parquet::basic::{BoundaryOrder, ColumnOrder, LogicalType, Type as Physical};
use parquet::data_type::AsBytes;
use parquet::errors::Result;
use parquet::file::metadata::page_index::PageIndexBuilder;
use parquet::file::metadata::{ColumnChunkMetaData, ColumnIndexBuilder, ParquetMetaData};
use parquet::file::page_index::column_index::{ColumnIndexMetaData, PrimitiveColumnIndex};
use parquet::file::statistics::{Statistics, ValueStatistics};
use std::ops::Neg;
use std::sync::Arc;

/// `f32` or `f64`.
trait Float: Copy + Default + Neg<Output = Self> + Into<f64> + AsBytes {
    fn lower_bound(self) -> Self {
        if self.into() == 0.0 { -Self::default() } else { self }
    }

    fn upper_bound(self) -> Self {
        if self.into() == 0.0 { Self::default() } else { self }
    }

    fn has_bits_of(self, other: Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Float for f32 {}
impl Float for f64 {}

/// Returns the metadata with only the bounds that are valid under `TYPE_ORDER`.
pub(super) fn under_type_order(metadata: &ParquetMetaData) -> Result<ParquetMetaData> {
    let head = metadata.file_metadata();
    let mut groups = metadata.row_groups().to_vec();
    let mut indexes = PageIndexBuilder::new(groups.len(), head.schema_descr().num_columns());
    for (at, group) in groups.iter_mut().enumerate() {
        let pages = metadata.page_index_for_row_group(at);
        for (leaf, chunk) in group.columns_mut().iter_mut().enumerate() {
            let order = head.column_order(leaf);
            let is_valid = has_valid_bounds(chunk, order);
            if let Some(index) = pages.column_index(leaf).filter(|_| is_valid) {
                indexes.try_put_column_index(index_with_signed_zeros(index)?, at, leaf)?;
            }
            if let Some(index) = pages.offset_index(leaf) {
                indexes.try_put_offset_index(index.clone(), at, leaf)?;
            }
            let mut builder = chunk.clone().into_builder();
            if !has_portable_column_index(chunk, order) {
                builder = builder.set_column_index_offset(None).set_column_index_length(None);
            }
            if let Some(stats) = chunk.statistics() {
                let stats = if is_valid { with_signed_zeros(stats) } else { without_bounds(stats) };
                builder = builder.set_statistics(stats);
            }
            *chunk = builder.build()?;
        }
    }
    let mut portable = ParquetMetaData::new(head.clone(), groups).into_builder();
    if metadata.page_index().is_some() {
        portable = portable.set_page_index(Some(Arc::new(indexes.build())));
    }
    Ok(portable.build())
}

/// Whether the bytes of a chunk's column index, which was computed in `order`, are valid under `TYPE_ORDER`.
pub fn has_portable_column_index(chunk: &ColumnChunkMetaData, order: ColumnOrder) -> bool {
    // In the total order, a page's bound may be the zero with the wrong sign.
    let may_have_zero = || float_range(chunk).is_none_or(|[min, max]| min <= 0.0 && max >= 0.0);
    has_valid_bounds(chunk, order)
        && !(order == ColumnOrder::IEEE_754_TOTAL_ORDER && may_have_zero())
}

/// Whether a chunk's bounds, which were computed in `order`, hold under `TYPE_ORDER` except for the signs of zeros.
fn has_valid_bounds(chunk: &ColumnChunkMetaData, order: ColumnOrder) -> bool {
    let is_half_float = chunk.column_descr().logical_type_ref() == Some(&LogicalType::Float16);
    if order == ColumnOrder::UNKNOWN || chunk.column_type() == Physical::INT96 || is_half_float {
        return false;
    }
    let is_float = matches!(chunk.column_type(), Physical::FLOAT | Physical::DOUBLE);
    !is_float || chunk.statistics().and_then(Statistics::nan_count_opt) == Some(0)
}

fn float_range(chunk: &ColumnChunkMetaData) -> Option<[f64; 2]> {
    fn range<T: Float>(stats: &ValueStatistics<T>) -> Option<[f64; 2]> {
        Some([(*stats.min_opt()?).into(), (*stats.max_opt()?).into()])
    }
    match chunk.statistics()? {
        Statistics::Float(stats) => range(stats),
        Statistics::Double(stats) => range(stats),
        _ => None,
    }
}

/// Returns only the counts of nulls and NaN.
pub fn without_bounds(stats: &Statistics) -> Statistics {
    fn counts<T>(stats: &ValueStatistics<T>) -> ValueStatistics<T> {
        ValueStatistics::new(None, None, None, stats.null_count_opt(), false)
            .with_nan_count(stats.nan_count_opt())
    }
    match stats {
        Statistics::Boolean(stats) => Statistics::Boolean(counts(stats)),
        Statistics::Int32(stats) => Statistics::Int32(counts(stats)),
        Statistics::Int64(stats) => Statistics::Int64(counts(stats)),
        Statistics::Int96(stats) => Statistics::Int96(counts(stats)),
        Statistics::Float(stats) => Statistics::Float(counts(stats)),
        Statistics::Double(stats) => Statistics::Double(counts(stats)),
        Statistics::ByteArray(stats) => Statistics::ByteArray(counts(stats)),
        Statistics::FixedLenByteArray(stats) => Statistics::FixedLenByteArray(counts(stats)),
    }
}

fn with_signed_zeros(stats: &Statistics) -> Statistics {
    fn signed<T: Float>(stats: &ValueStatistics<T>, is_deprecated: bool) -> ValueStatistics<T> {
        let (Some(&min), Some(&max)) = (stats.min_opt(), stats.max_opt()) else {
            return stats.clone();
        };
        let lower = min.lower_bound();
        let upper = max.upper_bound();
        let n_nulls = stats.null_count_opt();
        ValueStatistics::new(
            Some(lower),
            Some(upper),
            stats.distinct_count(),
            n_nulls,
            is_deprecated,
        )
        .with_nan_count(stats.nan_count_opt())
        .with_min_is_exact(stats.min_is_exact() && lower.has_bits_of(min))
        .with_max_is_exact(stats.max_is_exact() && upper.has_bits_of(max))
    }
    let is_deprecated = stats.is_min_max_deprecated();
    match stats {
        Statistics::Float(stats) => Statistics::Float(signed(stats, is_deprecated)),
        Statistics::Double(stats) => Statistics::Double(signed(stats, is_deprecated)),
        other => other.clone(),
    }
}

fn index_with_signed_zeros(index: &ColumnIndexMetaData) -> Result<ColumnIndexMetaData> {
    // Changing the sign of every zero on one side keeps the order of the pages.
    let order = index.get_boundary_order().unwrap_or(BoundaryOrder::UNORDERED);
    match index {
        ColumnIndexMetaData::FLOAT(pages) => float_index(pages, Physical::FLOAT, order),
        ColumnIndexMetaData::DOUBLE(pages) => float_index(pages, Physical::DOUBLE, order),
        other => Ok(other.clone()),
    }
}

fn float_index<T: Float>(
    pages: &PrimitiveColumnIndex<T>,
    kind: Physical,
    order: BoundaryOrder,
) -> Result<ColumnIndexMetaData> {
    let mut builder = ColumnIndexBuilder::new(kind);
    builder.set_boundary_order(order);
    let histogram = |levels: Option<&[i64]>| levels.map(|levels| levels.to_vec().into());
    for (at, (min, max)) in pages.min_values().iter().zip(pages.max_values()).enumerate() {
        builder.append(
            pages.is_null_page(at),
            min.lower_bound().as_bytes().to_vec(),
            max.upper_bound().as_bytes().to_vec(),
            pages.null_count(at).unwrap_or_default(),
            pages.nan_count(at),
        );
        builder.append_histograms(
            &histogram(pages.repetition_level_histogram(at)),
            &histogram(pages.definition_level_histogram(at)),
        );
    }
    builder.build()
}
