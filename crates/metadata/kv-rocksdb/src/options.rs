use crate::file_system::Usage;
use lakeport_env::{Randomness, SystemRandom};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel,
    Options,
};
use std::path::Path;
use std::sync::Arc;

const MIB: usize = 1024 * 1024;

/// Logs that are kept for recycling: enough for a flush of every busy family at once.
const RECYCLED_LOGS: usize = 4;
/// Rows are small; a block of this size holds some tens of them.
const BLOCK_BYTES: usize = 8 * 1024;
/// About 1 % false positives.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// RocksDB's own text logs.
const INFO_LOGS: usize = 3;

/// The memory of stores: a block cache that they share, and a bound on the memtables of each.
///
/// That bound is not shared: RocksDB enforces a shared one by flushing whichever store is being
/// written, so the memtables of a hung or idle store would make the others flush at every write.
#[derive(Clone)]
pub struct RocksMemory {
    cache: Cache,
    write_buffer_bytes: usize,
}

impl RocksMemory {
    /// Returns a new cache. A store flushes when its memtables reach `write_buffer_bytes`.
    pub fn new(cache_bytes: usize, write_buffer_bytes: usize) -> Self {
        Self { cache: Cache::new_lru_cache(cache_bytes), write_buffer_bytes }
    }

    /// Returns the same cache with another bound on memtables.
    #[must_use]
    pub fn with_write_buffer(&self, write_buffer_bytes: usize) -> Self {
        Self { cache: self.cache.clone(), write_buffer_bytes }
    }
}

impl Default for RocksMemory {
    fn default() -> Self {
        Self::new(128 * MIB, 64 * MIB)
    }
}

#[derive(Clone)]
pub struct RocksOptions {
    /// Cache and memtables; clone one into all stores of a process.
    pub memory: RocksMemory,
    /// Whether a directory without a store gets an empty one. A store that is there but damaged is
    /// never replaced.
    pub create_if_missing: bool,
    /// Files held open, at least 20.
    pub max_open_files: u16,
    /// The free space that [`lakeport_kv::Headroom`] is measured by. `None` takes a sixteenth of the
    /// file system, at most 512 MiB: room for the memtables and one compaction.
    pub free_floor_bytes: Option<u64>,
    /// Whether the store keeps a reserve file for a full drive, and compacts after deletes. The
    /// copies of a mirror always do.
    pub reclaims_space: bool,
    /// Where keys of new stores come from.
    pub random: Arc<dyn Randomness>,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            memory: RocksMemory::default(),
            create_if_missing: true,
            max_open_files: 256,
            free_floor_bytes: None,
            reclaims_space: false,
            random: Arc::new(SystemRandom),
        }
    }
}

/// Sizes in bytes. They shrink with the file system, so that a flush and a step of a compaction fit
/// into its floor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// One family's memtable. Small, because a node has tens of families and most are quiet.
    memtable: usize,
    table_file: usize,
    /// The first level, and all logs: this bounds the replay at start to a few seconds.
    level: usize,
    /// The inputs of one compaction.
    pub(crate) compaction: usize,
    /// A text log, and a MANIFEST, which is hashed as a whole after each flush and compaction.
    small_file: usize,
}

impl RocksOptions {
    /// The sizes of a store in `dir`. Blocks.
    pub(crate) fn sizes(&self, dir: &Path) -> Sizes {
        let total = usize::try_from(Usage::of(dir).total).unwrap_or(usize::MAX);
        let memtable = (total / 512).min(self.memory.write_buffer_bytes / 2);
        let memtable = memtable.clamp(MIB / 2, 16 * MIB);
        Sizes {
            memtable,
            table_file: (total / 256).clamp(MIB / 2, 64 * MIB),
            level: (total / 64).clamp(2 * MIB, 256 * MIB),
            compaction: (total / 32).clamp(4 * MIB, 1600 * MIB),
            small_file: memtable.min(4 * MIB),
        }
    }

    pub(crate) fn database(&self, create: bool, sizes: Sizes) -> Result<Options, rocksdb::Error> {
        let mut base = Options::default();
        // These two have no setter. Auto-resume would clear an I/O error and go on writing (it stays
        // on for a lack of space), and the predecessor check refuses a log that follows a missing or
        // shortened one.
        let mut options =
            base.get_options_from_string("max_bgerror_resume_count=0;track_and_verify_wals=true")?;
        options.create_if_missing(create);
        options.create_missing_column_families(true);
        options.set_paranoid_checks(true);
        // Point in time: stops at the first record that does not fit. The two stricter modes
        // refuse a torn tail, which every power cut may leave, switch log recycling off, and
        // TolerateCorruptedTailRecords reads on behind a zeroed block. What point in time drops
        // in silence is found by `wal_mark`.
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        options.set_track_and_verify_wals_in_manifest(true);
        options.set_recycle_log_file_num(RECYCLED_LOGS);
        // Every flush frees the whole log, which quiet families would otherwise keep. And a crash
        // while RocksDB resumes after a full disk leaves no family ahead of the torn log, which an
        // open would refuse.
        options.set_atomic_flush(true);
        options.set_max_total_wal_size(sizes.level as u64);
        options.set_max_manifest_file_size(sizes.small_file);
        options.set_manifest_preallocation_size(sizes.small_file);
        options.set_db_write_buffer_size(self.memory.write_buffer_bytes);
        options.set_max_open_files(i32::from(self.max_open_files));
        // Each shard of the table cache keeps a file open, whatever the limit.
        options.set_table_cache_num_shard_bits(if self.max_open_files < 128 { 0 } else { 4 });
        // One flush and one compaction: `open_databases` counts on it.
        options.set_max_background_jobs(2);
        options.set_bytes_per_sync(MIB as u64);
        options.set_log_level(LogLevel::Warn);
        options.set_max_log_file_size(sizes.small_file);
        options.set_keep_log_file_num(INFO_LOGS);
        options.set_stats_dump_period_sec(0);
        Ok(options)
    }

    pub(crate) fn family(&self, sizes: Sizes) -> Options {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(&self.memory.cache);
        tables.set_block_size(BLOCK_BYTES);
        tables.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
        // Else index and filter memory grows with the data, outside every bound.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // In one piece, the filter of a file of 64 MiB (3 MiB for rows of empty values) is larger
        // than a shard of the cache: it is never kept, and each lookup reads it again.
        tables.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        tables.set_partition_filters(true);
        let mut options = Options::default();
        options.set_block_based_table_factory(&tables);
        options.set_write_buffer_size(sizes.memtable);
        options.set_arena_block_size(sizes.memtable / 16);
        options.set_target_file_size_base(sizes.table_file as u64);
        options.set_max_bytes_for_level_base(sizes.level as u64);
        options.set_max_compaction_bytes(sizes.compaction as u64);
        options.set_compression_type(DBCompressionType::Lz4);
        options
    }
}
