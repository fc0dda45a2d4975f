//! Verified blocks of objects that are read repeatedly.
//!
//! A write id is never reused and its bytes never change, so nothing is invalidated: the record that names the write is
//! looked up for every request. Blocks are admitted at their second read within a while, so a single pass over much data
//! neither takes memory nor evicts anything. Heal and scrub always read the drives.

use super::rebuild::CellRange;
use bytes::Bytes;
use lakeport_checksum::BLOCK;
use lakeport_types::ShardId;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Least size of an independently locked part of the cache: room for many cells.
const PARTITION_BYTES: usize = 64 << 20;
const PARTITIONS_MAX: usize = 64;
/// The cache remembers one first read for so many of its bytes.
const BYTES_PER_FIRST_READ: usize = 128 << 10;
/// The size of an entry that its tables are sized for.
const ENTRY_BYTES: usize = 512 << 10;
/// Memory of an entry besides its buffer.
const ENTRY_OVERHEAD: usize = 256;

/// The blocks of one read: of a shard, from a block on, so many bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key(ShardId, u64, u32);

/// How long a reader keeps the blocks. A slice of a cached cell keeps all of the cell alive after its eviction, and a read
/// has no memory budget for that.
#[derive(Clone, Copy)]
pub(crate) enum Held {
    /// It uses them up without waiting for anything.
    Briefly,
    UntilSent,
}

/// With the size of the buffer.
type Entry = (Bytes, usize);

#[derive(Clone)]
struct ByBuffer;

impl Weighter<Key, Entry> for ByBuffer {
    fn weight(&self, _: &Key, entry: &Entry) -> u64 {
        let (_, capacity) = entry;
        (capacity + ENTRY_OVERHEAD) as u64
    }
}

pub(crate) struct BlockCache {
    entries: Cache<Key, Entry, ByBuffer>,
    /// Fingerprints of keys that were read once. A later one may overwrite an earlier one.
    first_reads: Box<[AtomicU32]>,
}

impl BlockCache {
    /// `None` without memory.
    pub(crate) fn new(bytes: usize) -> Option<Self> {
        if bytes == 0 {
            return None;
        }
        let options = OptionsBuilder::new()
            .shards((bytes / PARTITION_BYTES).clamp(1, PARTITIONS_MAX))
            .estimated_items_capacity((bytes / ENTRY_BYTES).max(1))
            .weight_capacity(bytes as u64)
            .build()
            .ok()?;
        let hasher = DefaultHashBuilder::default();
        let lifecycle = DefaultLifecycle::default();
        let first_reads = 0..(bytes / BYTES_PER_FIRST_READ).max(1_024);
        Some(Self {
            entries: Cache::with_options(options, ByBuffer, hasher, lifecycle),
            first_reads: first_reads.map(|_| AtomicU32::new(0)).collect(),
        })
    }

    /// The blocks of a range, if it or its whole cell of `cell_len` bytes is cached.
    pub(super) fn get(
        &self,
        shard: ShardId,
        range: CellRange,
        cell_len: u32,
        held: Held,
    ) -> Option<Bytes> {
        let in_cell = || {
            let start = range.offset_in_cell as usize;
            let first_block = range.first_block - (start / BLOCK) as u64;
            let (cell, _) = self.entries.get(&Key(shard, first_block, cell_len))?;
            let blocks = cell.get(start..start + range.len as usize)?;
            Some(match held {
                Held::Briefly => cell.slice_ref(blocks),
                Held::UntilSent => Bytes::copy_from_slice(blocks),
            })
        };
        let exact = self.entries.get(&Key(shard, range.first_block, range.len));
        let found = exact.map(|(blocks, _)| blocks).or_else(in_cell);
        let result = if found.is_some() { "hit" } else { "miss" };
        metrics::counter!("lakeport_block_cache_read_bytes_total", "result" => result)
            .increment(range.len.into());
        found
    }

    /// Offers blocks that were read and verified. `entry` is called if they are admitted.
    pub(super) fn offer(&self, shard: ShardId, range: CellRange, entry: impl FnOnce() -> Entry) {
        let key = Key(shard, range.first_block, range.len);
        // Each reader of a shared fetch offers its blocks.
        if self.entries.contains_key(&key) {
            return;
        }
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        let slot = (hash & 0xffff_ffff) as usize;
        let fingerprint = (hash >> 32) as u32;
        let seen = &self.first_reads[slot % self.first_reads.len()];
        // The lowest bit lets a fingerprint survive one other key, or two that alternate would never be admitted.
        let before = seen.load(Relaxed);
        if before | 1 == fingerprint | 1 {
            seen.store(0, Relaxed);
            self.entries.insert(key, entry());
            self.report();
        } else if before & 1 == 1 {
            seen.store(before - 1, Relaxed);
        } else {
            seen.store(fingerprint | 1, Relaxed);
        }
    }

    /// For when its memory may be damaged.
    pub(super) fn clear(&self) {
        self.entries.clear();
        self.report();
    }

    fn report(&self) {
        metrics::gauge!("lakeport_block_cache_bytes").set(self.entries.weight() as f64);
    }
}
