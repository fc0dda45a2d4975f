//! The cache of the files that recipients can reach from one snapshot.

use lakeport_catalog::extension::Location;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::sync::Arc;

const CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// The files of one snapshot that recipients may read.
pub(crate) struct Served {
    /// The folder of the manifest copies. `copies` has the names that they may have.
    pub(crate) folder: Location,
    pub(crate) copies: Vec<String>,
    /// Fingerprints of all keys, sorted.
    pub(crate) files: Vec<u64>,
    pub(crate) has_delete_files: bool,
}

#[derive(Clone)]
pub(crate) struct ByFiles;

impl Weighter<String, Arc<Served>> for ByFiles {
    fn weight(&self, _: &String, served: &Arc<Served>) -> u64 {
        (1024 + 8 * served.files.len() + 40 * served.copies.len()) as u64
    }
}

/// The cache key is the folder of the copies, which identifies the manifest list.
pub(crate) type ServedCache = Cache<String, Arc<Served>, ByFiles>;

pub(crate) fn new_cache() -> ServedCache {
    // Few expected items give a single shard, which has room for the largest.
    Cache::with_weighter(32, CACHE_BYTES, ByFiles)
}
