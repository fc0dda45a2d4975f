//! The file index: the live files of recently read tables, kept in memory so that a query need not replay the log.
//!
//! A complete scan fills an index with compressed chunks of files, in the order of the scan. A Delta table has one
//! index per version, which is derived from the nearest one and shares its chunks (`delta`). An Iceberg table has one per
//! manifest, or per run of small ones, which later snapshots reuse.
//! Hints are evaluated on the bounds of single columns, which are extracted from a chunk when a hint first needs them,
//! so that only chunks with a matching file are decompressed (`cursor`).
//!
//! An index is only a cache: whenever it is missing, too large or in doubt, the table is scanned.

mod builder;
mod chunk;
mod cursor;
mod delta;

pub(crate) use builder::Builder;
pub(crate) use chunk::FileIndex;
pub use cursor::BatchId;
pub(crate) use cursor::IndexCursor;

use crate::iceberg::Digest;
use crate::predicate::ColumnBounds;
use crate::snapshot::TableSnapshot;
use crate::versions::ByVersion;
use delta::VersionIndex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use std::hash::Hash;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Entries that the caches' tables are sized for.
const INDEXES: usize = 16_384;
const COLUMNS: usize = 65_536;

pub(crate) struct FileIndexes {
    indexes: Cache<Digest, Indexed, ByMemory>,
    /// By chunk and column.
    bounds: Cache<(u64, Digest), Arc<ColumnBounds>, ByMemory>,
    /// For all chunks, in KiB: cached, being built, or still held by a response.
    memory_kib: Arc<Semaphore>,
    /// For the chunks of one table.
    table_bytes_max: u64,
}

#[derive(Clone)]
pub(crate) enum Indexed {
    /// The index of a [`Unit`].
    Manifests(Arc<FileIndex>),
    /// The indexes of a Delta log. They are one entry, so that a chunk which they share is counted once.
    Versions { all: Arc<ByVersion<VersionIndex>>, bytes: u64 },
}

/// A part of an Iceberg snapshot that has an index of its own.
pub(crate) struct Unit {
    pub(crate) key: Digest,
    pub(crate) manifests: Range<usize>,
    /// If the manifest list has that number.
    pub(crate) n_files: Option<u64>,
}

#[derive(Clone)]
pub(crate) struct ByMemory;

impl Weighter<Digest, Indexed> for ByMemory {
    fn weight(&self, _: &Digest, indexed: &Indexed) -> u64 {
        match indexed {
            Indexed::Manifests(index) => index.memory(),
            Indexed::Versions { bytes, .. } => *bytes,
        }
    }
}

impl Weighter<(u64, Digest), Arc<ColumnBounds>> for ByMemory {
    fn weight(&self, _: &(u64, Digest), bounds: &Arc<ColumnBounds>) -> u64 {
        bounds.memory() as u64
    }
}

/// A cache with one shard, so that a single entry may take most of it.
pub(crate) fn cache<K: Eq + Hash, V: Clone>(entries: usize, bytes: u64) -> Cache<K, V, ByMemory>
where
    ByMemory: Weighter<K, V>,
{
    let options = OptionsBuilder::new()
        .shards(1)
        .estimated_items_capacity(entries)
        .weight_capacity(bytes)
        .build()
        .expect("both capacities are set");
    let hasher = DefaultHashBuilder::default();
    let lifecycle = DefaultLifecycle::default();
    Cache::with_options(options, ByMemory, hasher, lifecycle)
}

impl FileIndexes {
    pub(crate) fn new(index_bytes: u64, bounds_bytes: u64) -> Arc<Self> {
        let kib = u32::try_from(2 * index_bytes / 1024).unwrap_or(u32::MAX);
        Arc::new(Self {
            indexes: cache(INDEXES, index_bytes),
            bounds: cache(COLUMNS, bounds_bytes),
            memory_kib: Arc::new(Semaphore::new(kib as usize)),
            table_bytes_max: index_bytes / 10 * 9,
        })
    }

    pub(crate) fn get(&self, unit: &Unit) -> Option<Arc<FileIndex>> {
        match self.indexes.get(&unit.key)? {
            Indexed::Manifests(index) => Some(index),
            Indexed::Versions { .. } => None,
        }
    }

    pub(crate) fn insert(&self, unit: &Unit, index: FileIndex) -> Arc<FileIndex> {
        let index = Arc::new(index);
        self.put(unit.key, Indexed::Manifests(Arc::clone(&index)));
        index
    }

    fn put(&self, key: Digest, indexed: Indexed) {
        self.indexes.insert(key, indexed);
        // Counts as a use, or a table's next manifest would evict this one from a full cache.
        self.indexes.get(&key);
        self.report();
    }

    fn report(&self) {
        metrics::gauge!("lakeport_sharing_snapshot_cache_bytes", "kind" => "index")
            .set((self.indexes.weight() + self.bounds.weight()) as f64);
    }
}

impl TableSnapshot {
    /// Records what its indexes tell about all files.
    pub(crate) fn learn_from(&self, indexes: &[Arc<FileIndex>]) {
        let parts = || indexes.iter().flat_map(|index| &index.parts);
        // Fails when they are known, or when `TableReader::totals` is about to set them.
        let _ = self.totals.set(parts().map(|part| part.totals).sum());
        let has_vectors = || parts().any(|part| part.has_vectors);
        self.uses_vectors.get_or_init(has_vectors);
    }
}
