//! Opens a Parquet file with the read windows that suit its use. Both functions check its footer.

use super::input::{FOOTER, WHOLE_BYTES, read_footer, with_row_windows};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Files, ParquetFile, Windows};

/// Returns the file with its footer in memory.
pub(crate) fn open_for_footer(files: &Files, uri: &str, size: u64) -> Result<ParquetFile, Error> {
    let file = files.parquet_in(uri, size, Windows { number: 2, ..FOOTER })?;
    read_footer(&file)?;
    Ok(file)
}

/// Returns the file for reading all of its columns side by side.
pub(crate) fn open_for_rows(files: &Files, uri: &str, size: u64) -> Result<ParquetFile, Error> {
    let is_small = size <= WHOLE_BYTES;
    let windows = if is_small { Windows { bytes: size, number: 1 } } else { FOOTER };
    let file = files.parquet_in(uri, size, windows)?;
    let metadata = read_footer(&file)?;
    Ok(if is_small { file } else { with_row_windows(&file, &metadata) })
}
