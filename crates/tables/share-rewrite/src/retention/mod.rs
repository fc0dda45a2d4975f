//! Keeps the versions that shares have promised readable, whatever their writers delete.
//!
//! The store retains every object that is deleted or replaced in a location of a table with promises (`locations`), so a
//! delete never waits for the table's metadata. A job then releases what no promised version needs (`release`, `needs`).
//! Retained objects are read only for promised versions (`delta`, and [`lakeport_table_read::CatalogTable::with_promised`]).
//! Before a promised object is released, the Iceberg snapshots that need it are withdrawn (`chains`).
//!
//! **Invariants:** an object that a published or pending version may need is released only if its owner erases it. What only
//! streams need lasts at most the history window after its deletion, and gives way when space is short. The latest version
//! of a share that publishes every commit is read from live objects.

mod chains;
mod delta;
mod erased;
mod locations;
mod needs;
mod published;
mod readers;
mod release;
mod survey;

pub(crate) use chains::n_links_before_grant;
pub use locations::{iceberg_sources, locations_of};
pub(crate) use readers::granted_at;
pub use survey::RetainedBytes;

use crate::rewriter::Rewriter;
use locations::Locations;
use needs::{Needs, Part};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::sync::Arc;
use tokio::time::Instant;
use uuid::Uuid;

/// Sets of files that a node remembers, with about ten bytes for each file.
const CACHED_TABLES: usize = 64;

type Recent = (Instant, Vec<Arc<Needs>>);

pub(crate) struct Retention {
    locations: Mutex<Option<Arc<Locations>>>,
    parts: Cache<Part, Arc<Needs>>,
    /// By shared table, the revision of what it shares, and whether they include what streams need.
    recent: Cache<(Uuid, u64, bool), Recent>,
}

impl Retention {
    pub(crate) fn new() -> Self {
        Self {
            locations: Mutex::default(),
            parts: Cache::new(CACHED_TABLES),
            recent: Cache::new(CACHED_TABLES),
        }
    }
}

impl Rewriter {
    /// Makes the engine retain the files of tables with promises, and the gateway serve them. It must precede all requests.
    pub fn retain_promised_files(self: &Arc<Self>) {
        let this = Arc::downgrade(self);
        self.cache.engine.set_retain_policy(this.clone());
        self.cache.gateway.set_retained_files(this);
    }
}

/// Logs the cause, since whoever writes or reads an object can do nothing but try again.
fn not_now(error: impl std::fmt::Display) -> lakeport_object::Error {
    tracing::warn!(%error, "the promised files of a shared table can't be determined");
    lakeport_object::Error::Unavailable { what: "the promised files of a shared table".to_owned() }
}
