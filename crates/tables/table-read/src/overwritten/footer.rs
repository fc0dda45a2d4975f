//! Compares a data file's footer with its entry, which is all that can be done when the store no longer knows the original.

use super::ListedFile;
use crate::iceberg::files::Files;
use crate::store::StoreError;
use parquet::basic::ConvertedType;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaDataReader};
use parquet::file::statistics::Statistics;

const FOOTER_BYTES_MAX: u64 = 1 << 20;

/// Whether a file's footer contradicts its listed statistics. One that can't be decoded does not.
pub(super) async fn has_other_footer(files: &Files, file: &ListedFile) -> Result<bool, StoreError> {
    let footer = match files.footer(&file.key, file.size, FOOTER_BYTES_MAX).await {
        Err(StoreError::NotFound { .. }) => None,
        footer => footer?,
    };
    let Some(Ok(footer)) = footer.map(|(bytes, _)| ParquetMetaDataReader::decode_metadata(&bytes))
    else {
        return Ok(false);
    };
    let is_outside = |chunk: &ColumnChunkMetaData| {
        let listed = file
            .bounds
            .iter()
            .find(|(name, _)| chunk.column_path().parts() == std::slice::from_ref(name));
        listed
            .zip(integer_bounds(chunk))
            .is_some_and(|((_, range), ends)| ends.iter().any(|end| !range.contains(end)))
    };
    let has_other_values =
        footer.row_groups().iter().flat_map(|group| group.columns()).any(is_outside);
    Ok(has_other_values
        || file.n_rows.is_some_and(|n| n.cast_signed() != footer.file_metadata().num_rows()))
}

/// The least and the greatest value of a chunk of signed integers.
fn integer_bounds(chunk: &ColumnChunkMetaData) -> Option<[i64; 2]> {
    let column = chunk.column_descr();
    let is_integer = match column.converted_type() {
        ConvertedType::NONE => column.logical_type_ref().is_none(),
        other => matches!(other, ConvertedType::INT_32 | ConvertedType::INT_64),
    };
    match chunk.statistics().filter(|_| is_integer)? {
        Statistics::Int32(stats) => Some([*stats.min_opt()?, *stats.max_opt()?].map(i64::from)),
        Statistics::Int64(stats) => Some([*stats.min_opt()?, *stats.max_opt()?]),
        _ => None,
    }
}
