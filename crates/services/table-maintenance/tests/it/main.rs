//! Maintenance of a catalog over in-memory metadata and drives, driven through its HTTP API.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod arrivals;
mod blockers;
mod cleanup;
mod compaction;
mod deletes;
mod jobs;
mod maintenance;
mod overview;
mod published;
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
