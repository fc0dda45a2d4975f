//! Counts the overwrites and deletes in Delta logs, so that a node can validate what it has cached of a log with one
//! short listing, however long the log is and whichever node changed it.

use super::keys::{self, table};
use super::rows::read_message;
use crate::ApplyError;
use lakeport_kv::Rows;
use lakeport_proto::index::LogRevision;
pub use lakeport_types::delta_log::{commit_of_file, log_folder, log_of_file};

/// Logs share 65,536 rows by hash, so no row ever has to be removed. A collision costs a needless reload.
pub(super) fn row_key(bucket_id: u64, folder: &str) -> Vec<u8> {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&keys::of_bucket(table::LOG_REVISION, bucket_id));
    let hash = hasher.update(folder.as_bytes()).finalize();
    [&[table::LOG_REVISION], &hash.as_bytes()[..2]].concat()
}

pub(super) fn read(rows: &dyn Rows, row_key: &[u8]) -> Result<LogRevision, ApplyError> {
    Ok(read_message(rows, row_key, "log revision")?.unwrap_or_default())
}
