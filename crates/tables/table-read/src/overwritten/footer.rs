//! Compares a data file's footer with its entry, which is all that can be done when the store no longer knows the original.

use super::ListedFile;
use crate::error::Error;
use crate::iceberg::files::{Files, explain_store};
use crate::low_level::decode_footer;
use crate::store::StoreError;
use crate::worker::{Host, Task};
use parquet::basic::ConvertedType;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics;
use serde::{Deserialize, Serialize};

const FOOTER_BYTES_MAX: u64 = 1 << 20;

/// Whether the footer of one of these files contradicts its listed statistics. An invalid footer does not.
pub(super) fn any_other_footer(files: &Files, listed: Vec<ListedFile>) -> Result<bool, Error> {
    if listed.is_empty() {
        return Ok(false);
    }
    let wanted = listed.iter().map(|file| (file.key.clone(), file.size));
    files.with_tails(wanted.collect())?.run(&CompareFooters(listed))
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CompareFooters(Vec<ListedFile>);

impl Task for CompareFooters {
    const NAME: &'static str = "compare-footers";
    type Output = bool;

    fn run(self, host: &Host) -> Result<bool, Error> {
        for file in &self.0 {
            if has_other_footer(host.files(), file).map_err(explain_store)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn has_other_footer(files: &Files, file: &ListedFile) -> Result<bool, StoreError> {
    let footer = match files.wait(files.footer(&file.key, file.size, FOOTER_BYTES_MAX)) {
        Err(StoreError::NotFound { .. }) => None,
        footer => footer?,
    };
    let Some(Ok(footer)) = footer.map(|(bytes, _)| decode_footer(&bytes)) else {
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
