//! Imports into tables in memory.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

#[path = "../../../table-write/tests/it/catalog.rs"]
#[allow(dead_code, reason = "shared with the tests of `table-write`")]
mod catalog;
mod client;
mod commits;
#[path = "../../../table-write/tests/it/faulty.rs"]
#[allow(dead_code, reason = "shared with the tests of `table-write`")]
mod faulty;
#[path = "../../../table-write/tests/it/iceberg_table.rs"]
#[allow(dead_code, reason = "shared with the tests of `table-write`")]
mod iceberg_table;
mod parsing_choices;
#[path = "../../../table-read/tests/it/support.rs"]
#[allow(dead_code, reason = "shared with the tests of `table-read`")]
mod support;
