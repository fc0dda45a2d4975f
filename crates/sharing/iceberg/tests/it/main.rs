//! The catalog of shares over in-memory metadata and drives, driven through its HTTP API.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod converted;
mod shared_delta;
mod shares;
mod wiring;

#[allow(dead_code, reason = "shared with the tests of the catalog")]
#[path = "../../../../apis/catalog/tests/it/engine.rs"]
mod engine;
#[allow(dead_code, reason = "shared with the tests of the catalog")]
#[path = "../../../../apis/catalog/tests/it/lossy.rs"]
mod lossy;
#[allow(dead_code, reason = "shared with the tests of the catalog")]
#[path = "../../../../apis/catalog/tests/it/support.rs"]
mod support;
#[allow(dead_code, reason = "shared with the tests of `table-read`")]
#[path = "../../../../tables/table-read/tests/it/support.rs"]
mod tables;
