//! Tables in memory that are compacted, vacuumed and converted.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod delta_maintenance;
#[path = "../../../tables/tests/it/support.rs"]
#[allow(dead_code, reason = "shared with the tests of `tables`")]
mod support;
