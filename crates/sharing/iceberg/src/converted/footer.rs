//! Reads the footers of new data files concurrently.

use bytes::Bytes;
use futures::future::try_join_all;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Files, explain_store};
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

/// Footers that are read concurrently.
pub(super) const AT_ONCE: usize = 16;
/// Longest footer: a thousand columns in a hundred row groups. [`AT_ONCE`] of them are in memory together.
const FOOTER_BYTES_MAX: u64 = 16 * 1024 * 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct DataFile<'a> {
    pub(super) key: &'a str,
    pub(super) size: u64,
}

/// The footers of some files, in the same order.
pub(super) fn read_footers(
    files: &Files,
    wanted: &[DataFile<'_>],
) -> Result<Vec<ParquetMetaData>, Error> {
    let reads = wanted.iter().map(|file| files.footer(file.key, file.size, FOOTER_BYTES_MAX));
    let footers = files.wait(try_join_all(reads)).map_err(explain_store)?;
    let parse = |(file, footer): (&DataFile<'_>, Option<(Bytes, u64)>)| {
        let footer = footer.filter(|(_, size)| *size == file.size);
        let footer = footer.and_then(|(f, _)| ParquetMetaDataReader::decode_metadata(&f).ok());
        footer.ok_or_else(|| Error::InvalidLog {
            what: format!("'{}' is not a readable Parquet file of {} bytes", file.key, file.size),
        })
    };
    wanted.iter().zip(footers).map(parse).collect()
}
