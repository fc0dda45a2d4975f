//! Caches of the files that shared snapshots name, as fingerprints of their keys, and of the lists of manifest copies.

use bytes::Bytes;
use lakeport_catalog::extension::Location;
use lakeport_iceberg_format::Snapshot;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

const SERVED_BYTES: u64 = 64 << 20;
const HISTORY_BYTES: u64 = 256 << 20;

/// Identifies the bytes of a table's manifest without reading them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct ManifestId {
    pub(crate) bucket: u64,
    pub(crate) table: Option<Uuid>,
    pub(crate) path: blake3::Hash,
    pub(crate) len: i64,
    pub(crate) added_by: Option<i64>,
    /// The commit order at which its key last got other bytes.
    pub(crate) overwritten_at: Option<u64>,
}

/// The files that one manifest names.
pub(crate) struct ManifestFiles {
    /// The hash of the manifest's bytes.
    pub(crate) content: blake3::Hash,
    pub(crate) spec_id: i32,
    /// The fingerprint of its partition spec and partition type.
    pub(crate) kind: u64,
    /// Whether it has no live entry.
    pub(crate) is_empty: bool,
    /// Its live files in the table's bucket, sorted.
    pub(crate) live: Box<[u64]>,
}

/// The manifest list of a snapshot's copies.
pub(crate) struct CopyList {
    pub(crate) bytes: Bytes,
    /// The copies that it shares with other snapshots, by their numbers in this one.
    pub(crate) shared: BTreeMap<usize, SharedCopy>,
}

pub(crate) struct SharedCopy {
    pub(crate) location: Location,
    pub(crate) len: usize,
}

/// The files that one manifest list names.
#[derive(Default)]
pub(crate) struct Served {
    /// The list's URI, followed by a hash of the table's overwritten manifests if it has any.
    pub(crate) sources: String,
    /// The number of manifests in the list.
    pub(crate) n_manifests: usize,
    /// The live data files, sorted.
    pub(crate) data_files: Vec<u64>,
    /// The live delete files, and the manifests that are not copied, sorted.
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

impl Weighter<ManifestId, Arc<ManifestFiles>> for ByFiles {
    fn weight(&self, _: &ManifestId, files: &Arc<ManifestFiles>) -> u64 {
        (256 + 8 * files.live.len()) as u64
    }
}

impl Weighter<String, Arc<CopyList>> for ByFiles {
    fn weight(&self, key: &String, list: &Arc<CopyList>) -> u64 {
        // The location of a copy is about as long as the key.
        (1024 + list.bytes.len() + (128 + key.len()) * list.shared.len()) as u64
    }
}

impl Weighter<Uuid, WeighedHistory> for ByFiles {
    fn weight(&self, _: &Uuid, entry: &WeighedHistory) -> u64 {
        (1024 + entry.n_bytes) as u64
    }
}

/// The cache key is the table's UUID, its location and [`Served::sources`].
pub(crate) type ServedCache = Cache<String, Arc<Served>, ByFiles>;

pub(crate) type ManifestCache = Cache<ManifestId, Arc<ManifestFiles>, ByFiles>;

/// The cache key has the generated folder of the list, and all else that decides its bytes.
pub(crate) type CopyListCache = Cache<String, Arc<CopyList>, ByFiles>;

/// The cache key is the id of the shared table.
pub(crate) type HistoryCache = Cache<Uuid, WeighedHistory, ByFiles>;

pub(crate) fn new_cache() -> ServedCache {
    // Few expected items give a single shard, which has room for the largest.
    Cache::with_weighter(32, SERVED_BYTES, ByFiles)
}

pub(crate) fn new_manifest_cache(table_cache_bytes: u64) -> ManifestCache {
    Cache::with_weighter(32, table_cache_bytes / 8, ByFiles)
}

pub(crate) fn new_copy_list_cache(table_cache_bytes: u64) -> CopyListCache {
    Cache::with_weighter(32, table_cache_bytes / 16, ByFiles)
}

pub(crate) fn new_history_cache() -> HistoryCache {
    Cache::with_weighter(32, HISTORY_BYTES, ByFiles)
}
