//! The building blocks of `lakeport-table-import`: Delta commits, the rows of a table that is written anew, and the check
//! for values that no row has.

pub use crate::data_file::surplus::{
    has_exact_writer, in_pages as has_surplus_in_pages, is_harmless,
};
pub use crate::delta_commit::{
    AddFile, Change, CommitError, Committed, Committer, OldFile, Operation, metadata_action, owned,
};
pub use crate::delta_encryption::{of_files, of_log, of_newest_files};
pub use crate::delta_features::{COMMON_FEATURES, WRITER_VERSION_MAX, is_preserved};
pub use crate::delta_maintenance::FileReader;
pub use crate::iceberg_rewrite::read_rows;
