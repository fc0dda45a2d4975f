//! The crate's worker tasks, and what they share.

use crate::{delta_maintenance, footer_repair, iceberg_rewrite, redact};
use lakeport_table_read::Error;
use lakeport_table_read::worker::Handler;
use serde::Serialize;

/// The tasks that decode a table's Parquet files for maintenance.
pub const TASKS: &[Handler] = &[
    Handler::of::<delta_maintenance::Merge>(),
    Handler::of::<iceberg_rewrite::Merge>(),
    Handler::of::<iceberg_rewrite::FindOutdated>(),
    Handler::of::<iceberg_rewrite::FindDeleted>(),
    Handler::of::<footer_repair::Candidate>(),
    Handler::of::<redact::RedactCheckpoint>(),
];

/// The most bytes of a new file that a worker sends at once.
pub(crate) const PIECE_BYTES: usize = 1024 * 1024;

/// A fingerprint of the settings that decide a task's need for memory. A file that has ended a worker is tried again when
/// they change.
pub(crate) fn variant_of(settings: &impl Serialize) -> String {
    let json = serde_json::to_vec(settings).expect("strings and numbers");
    blake3::hash(&json).to_hex()[..16].to_owned()
}

pub(crate) fn bad_answer() -> Error {
    Error::Internal { what: "a worker's answer does not fit its task".to_owned() }
}
