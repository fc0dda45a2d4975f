//! Tables in memory that are compacted and vacuumed.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod catalog;
mod commits;
mod delta_maintenance;
#[allow(dead_code, reason = "shared with the tests of `table-import`")]
mod faulty;
mod iceberg_rewrite;
#[allow(dead_code, reason = "shared with the tests of `table-import`")]
mod iceberg_table;
#[path = "../../../table-read/tests/it/iceberg/recipient.rs"]
#[allow(dead_code, reason = "shared with the tests of `tables`")]
mod recipient;
#[path = "../../../table-read/tests/it/iceberg/story.rs"]
#[allow(dead_code, reason = "shared with the tests of `tables`")]
mod story;
#[path = "../../../table-read/tests/it/support.rs"]
#[allow(dead_code, reason = "shared with the tests of `tables`")]
mod support;
