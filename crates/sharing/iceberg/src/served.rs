//! Caches of the files that shared snapshots name, as fingerprints of their keys.

use lakeport_iceberg_format::Snapshot;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::collections::HashSet;
use std::sync::Arc;
use uuid::Uuid;

const SERVED_BYTES: u64 = 64 << 20;
const HISTORY_BYTES: u64 = 256 << 20;

/// The files that one manifest list names.
pub(crate) struct Served {
    /// The number of manifests in the list.
    pub(crate) n_manifests: usize,
    /// The most copies that are stored for the list, including its own.
    pub(crate) n_copies: usize,
    /// The live data files, sorted.
    pub(crate) data_files: Vec<u64>,
    /// The live delete files, and the list and manifests that are not copied, sorted.
    pub(crate) other_files: Vec<u64>,
    pub(crate) has_delete_files: bool,
}

impl Served {
    pub(crate) fn contains(&self, fingerprint: u64) -> bool {
        [&self.data_files, &self.other_files]
            .iter()
            .any(|all| all.binary_search(&fingerprint).is_ok())
    }
}

/// The files of a table that is shared with all its history, as far as its manifests were read.
#[derive(Default)]
pub(crate) struct NamedFiles {
    /// The revision of the table's row, and the number of its snapshots, when `unread` was filled.
    pub(crate) source: (u64, usize),
    /// The shared snapshots whose files may be missing, oldest first.
    pub(crate) unread: Vec<Snapshot>,
    /// The fingerprints of the snapshots and manifests that were read.
    pub(crate) snapshots: HashSet<u64>,
    pub(crate) manifests: HashSet<u64>,
    pub(crate) files: HashSet<u64>,
    /// The statistics files of the shared snapshots.
    pub(crate) statistics: HashSet<u64>,
}

#[derive(Default)]
pub(crate) struct History {
    pub(crate) named: Mutex<NamedFiles>,
    /// Lets one request at a time read a snapshot's manifests.
    pub(crate) reading: tokio::sync::Mutex<()>,
}

/// A cache entry. It is inserted again when it has grown.
#[derive(Clone, Default)]
pub(crate) struct WeighedHistory {
    pub(crate) history: Arc<History>,
    pub(crate) n_bytes: usize,
}

#[derive(Clone)]
pub(crate) struct ByFiles;

impl Weighter<String, Arc<Served>> for ByFiles {
    fn weight(&self, _: &String, served: &Arc<Served>) -> u64 {
        (1024 + 8 * (served.data_files.len() + served.other_files.len())) as u64
    }
}

impl Weighter<Uuid, WeighedHistory> for ByFiles {
    fn weight(&self, _: &Uuid, entry: &WeighedHistory) -> u64 {
        (1024 + entry.n_bytes) as u64
    }
}

/// The cache key is the folder of the copies, which identifies the manifest list.
pub(crate) type ServedCache = Cache<String, Arc<Served>, ByFiles>;

/// The cache key is the id of the shared table.
pub(crate) type HistoryCache = Cache<Uuid, WeighedHistory, ByFiles>;

pub(crate) fn new_cache() -> ServedCache {
    // Few expected items give a single shard, which has room for the largest.
    Cache::with_weighter(32, SERVED_BYTES, ByFiles)
}

pub(crate) fn new_history_cache() -> HistoryCache {
    Cache::with_weighter(32, HISTORY_BYTES, ByFiles)
}
