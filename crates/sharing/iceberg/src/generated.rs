//! Per-node state for manifests that are served under generated names, or could not be stored.
//!
//! Their keys are in a [`lakeport_gateway::GENERATED_FOLDER`] and determine their content, so any
//! node can serve them.

use crate::delta::{Conversions, new_conversions};
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Kind, Location};
use lakeport_fair_queue::{FairQueue, Party, Permit};
use quick_cache::sync::Cache;
use std::time::Duration;
use tokio::time::Instant;

/// How long nothing is written to a folder after a write failed. Each attempt reads all of a
/// table's manifests or footers.
const WRITE_PAUSE: Duration = Duration::from_secs(30);
/// How often a node looks for the old manifest copies of a table, which takes a listing of all of them.
const CLEANUP_PAUSE: Duration = Duration::from_secs(600);
/// How many folders are tracked, for failed writes and for cleanups.
const FOLDERS_MAX: usize = 4_096;
/// The memory budget for generated files that clients are downloading.
const RESPONSE_BYTES: usize = 256 << 20;

pub(crate) struct Generated {
    pub(crate) conversions: Conversions,
    write_failed: Cache<String, Instant>,
    cleaned_up: Cache<String, Instant>,
    responses: FairQueue,
}

struct Response {
    bytes: Bytes,
    _memory: Permit,
}

impl AsRef<[u8]> for Response {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Generated {
    pub(crate) fn new() -> Self {
        Self {
            conversions: new_conversions(),
            write_failed: Cache::new(FOLDERS_MAX),
            cleaned_up: Cache::new(FOLDERS_MAX),
            responses: FairQueue::within("iceberg_manifest_bytes", RESPONSE_BYTES),
        }
    }

    pub(crate) fn is_paused(&self, folder: &Location) -> bool {
        let failed = self.write_failed.get(&folder.url());
        failed.is_some_and(|at| at.elapsed() < WRITE_PAUSE)
    }

    pub(crate) fn pause(&self, folder: &Location, cause: &Error) {
        tracing::warn!(%cause, folder = folder.url(), "manifests for recipients can't be stored, and are generated for each read");
        self.write_failed.insert(folder.url(), Instant::now());
    }

    /// Whether a folder's cleanup is due. If so, it counts as done.
    pub(crate) fn begins_cleanup(&self, folder: &Location) -> bool {
        let last = self.cleaned_up.get(&folder.url());
        let is_due = last.is_none_or(|at| at.elapsed() >= CLEANUP_PAUSE);
        if is_due {
            self.cleaned_up.insert(folder.url(), Instant::now());
        }
        is_due
    }

    /// Charges a file of this size to the memory budget.
    pub(crate) fn reserve(&self, n_bytes: usize) -> Result<Permit, Error> {
        let busy = || Error::new(Kind::NotNow, "too many generated manifests are being read");
        self.responses.try_acquire(&Party::current(), n_bytes).ok_or_else(busy)
    }

    /// Charges `bytes` to the memory budget until the response has been sent.
    pub(crate) fn response(&self, bytes: Bytes) -> Result<Bytes, Error> {
        let _memory = self.reserve(bytes.len())?;
        Ok(Bytes::from_owner(Response { bytes, _memory }))
    }
}
