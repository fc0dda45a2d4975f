//! Decides whether some columns of a file can be copied into a new one without decoding them.

use super::spec::WriteSpec;
use super::splice::is_consistent;
use lakeport_table_read::low_level::without_bounds;
use parquet::basic::{ColumnOrder, Encoding};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::statistics::Statistics;
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor};
use std::mem::discriminant;

/// The bytes of `PAR1`.
const MAGIC_BYTES: i64 = 4;

/// For each row group, the chunks of a source file as the new file describes them.
pub struct Chunks(pub(super) Vec<Vec<ColumnChunkMetaData>>);

impl Chunks {
    /// `roots` are the positions in the source of the columns of `target`, and have the same types. `None` if they must be
    /// encoded again: to follow the specification, to get statistics, or because not every client reads their encoding.
    pub(crate) fn of(
        source: &ParquetMetaData,
        footer_start: u64,
        roots: &[usize],
        target: &SchemaDescriptor,
        spec: &WriteSpec,
    ) -> Option<Self> {
        let file = source.file_metadata();
        let codec = discriminant(&spec.codec_alone()?);
        if roots.len() != target.num_columns()
            || !is_consistent(source, footer_start)
            || !are_in_order(source)
        {
            return None;
        }
        let stored = file.schema_descr();
        let leaf_of = |root: &usize| {
            (0..stored.num_columns()).find(|leaf| stored.get_column_root_idx(*leaf) == *root)
        };
        let leaves: Vec<usize> = roots.iter().map(leaf_of).collect::<Option<_>>()?;
        let groups = source.row_groups().iter().map(|group| {
            let chunks = leaves.iter().zip(target.columns()).map(|(leaf, column)| {
                let chunk = group.columns().get(*leaf)?;
                let fits = discriminant(&chunk.compression()) == codec
                    && chunk.num_values() == group.num_rows();
                describe(fits.then_some(chunk)?, file.column_order(*leaf), column)
            });
            chunks.collect()
        });
        groups.collect::<Option<_>>().map(Self)
    }

    pub fn n_rows(&self) -> i64 {
        self.0
            .iter()
            .flat_map(|group| group.first())
            .map(ColumnChunkMetaData::num_values)
            .fold(0, i64::saturating_add)
    }
}

fn are_in_order(source: &ParquetMetaData) -> bool {
    let mut chunks = source.row_groups().iter().flat_map(|group| group.columns());
    let end = chunks.try_fold(MAGIC_BYTES, |end, chunk| {
        let start = chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset());
        let own = start..start.checked_add(chunk.compressed_size())?;
        (end <= start && own.contains(&chunk.data_page_offset())).then_some(own.end)
    });
    end.is_some()
}

/// Whether every client can decode it.
pub(super) fn has_common_encodings(chunk: &ColumnChunkMetaData) -> bool {
    #[allow(
        deprecated,
        reason = "parquet-mr names BIT_PACKED for levels that a flat column does not have"
    )]
    let is_common = |encoding| {
        use Encoding::{BIT_PACKED, PLAIN, PLAIN_DICTIONARY, RLE, RLE_DICTIONARY};
        matches!(encoding, PLAIN | PLAIN_DICTIONARY | RLE | RLE_DICTIONARY | BIT_PACKED)
    };
    chunk.encodings().all(is_common)
}

/// Whether the bounds of a chunk, which were computed in `order`, also describe it as the column `target`.
pub(super) fn has_usable_bounds(
    chunk: &ColumnChunkMetaData,
    order: ColumnOrder,
    target: &ColumnDescPtr,
) -> bool {
    let own_order = ColumnOrder::column_order_for_type(
        target.logical_type_ref(),
        target.converted_type(),
        target.physical_type(),
    );
    match (own_order, order) {
        // A writer that does not count NaN may have let it distort the bounds.
        (
            ColumnOrder::IEEE_754_TOTAL_ORDER,
            ColumnOrder::IEEE_754_TOTAL_ORDER | ColumnOrder::TYPE_DEFINED_ORDER(_),
        ) => chunk.statistics().is_some_and(|stats| stats.nan_count_opt().is_some()),
        _ => order == own_order,
    }
}

fn describe(
    chunk: &ColumnChunkMetaData,
    order: ColumnOrder,
    target: &ColumnDescPtr,
) -> Option<ColumnChunkMetaData> {
    let layout = |c: &ColumnDescPtr| {
        (c.physical_type(), c.type_length().max(0), c.max_def_level(), c.max_rep_level())
    };
    if target.path().parts().len() > 1
        || layout(&chunk.column_descr_ptr()) != layout(target)
        || !has_common_encodings(chunk)
    {
        return None;
    }
    let stats = chunk.statistics().filter(|stats| stats.null_count_opt().is_some())?;
    let is_current = stats.min_bytes_opt().is_none() || !stats.is_min_max_deprecated();
    let stats = match stats {
        _ if is_current && has_usable_bounds(chunk, order, target) => stats.clone(),
        Statistics::Float(_) | Statistics::Double(_) => without_bounds(stats),
        _ => return None,
    };
    ColumnChunkMetaData::builder(target.clone())
        .set_compression(chunk.compression())
        .set_encodings_mask(*chunk.encodings_mask())
        .set_total_compressed_size(chunk.compressed_size())
        .set_total_uncompressed_size(chunk.uncompressed_size())
        .set_num_values(chunk.num_values())
        .set_data_page_offset(chunk.data_page_offset())
        .set_dictionary_page_offset(chunk.dictionary_page_offset())
        .set_statistics(stats)
        .build()
        .ok()
}
