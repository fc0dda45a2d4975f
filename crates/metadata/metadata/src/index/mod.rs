//! The index plane's state: which object versions exist, and where their bytes lie.
//!
//! [`IndexMachine`] holds the records of buckets, or of key ranges of them: versions, uploads and parts, who holds which
//! write, what is garbage, the write epochs and the fence. It evaluates preconditions and
//! recognises retries in `apply`, so that the order of the log is the only order there is. The rows
//! are documented in `docs/internals/formats/index-rows.md`.
//!
//! **Invariants:** a write id is unknown, referenced or garbage, never two of them, and its holders
//! are counted in one row. A refusal changes no row. A page of a listing is complete or says that it
//! is not.

mod apply;
mod deleted_ranges;
mod delta_logs;
mod folders;
mod hosted;
mod keys;
pub mod limits;
mod machine;
mod moved_rows;
mod pointers;
mod query;
mod queues;
pub mod request;
mod restore;
mod rows;
#[cfg(test)]
mod tests;
mod version_id;
mod version_row;

pub use delta_logs::{commit_of_file, log_folder, log_of_file};
pub use folders::is_table_metadata;
pub(crate) use keys::prefix_end;
pub use machine::IndexMachine;
pub(crate) use moved_rows::{held_by_body, held_by_part, held_by_row};
pub use pointers::{class_of, pointer_folder};
pub(crate) use query::key_at_position;
pub use restore::{RestoredRow, restore_changes};
pub use rows::last_placement_group;
pub use version_id::VersionId;

const NAME: &str = "index";

/// The bucket document with the notification configuration, as the S3 API wrote it.
pub const NOTIFICATION_DOCUMENT: &str = "notification";

/// As the bucket of `MeasureWindows`, asks for the ids of all buckets in the group. Versions before 0.3.0 answer with none.
pub const EVERY_BUCKET: u64 = u64::MAX;

/// No group commits so many changes in a millisecond. After a loss of commits, the orders go on from the time in this unit.
pub const ORDERS_PER_MS: u64 = 1_000;
