use lakeport_env::{Randomness, SystemRandom};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel,
    Options, WriteBufferManager,
};
use std::sync::Arc;

const MIB: usize = 1024 * 1024;

/// One family's memtable. Small, because a node has tens of families and most are quiet.
const MEMTABLE_BYTES: usize = 16 * MIB;
/// Logs that are kept for recycling: enough for a flush of every busy family at once.
const RECYCLED_LOGS: usize = 4;
/// Bounds the replay at start to a few seconds.
const MAX_WAL_BYTES: u64 = 256 * MIB as u64;
/// Rows are small; a block of this size holds some tens of them.
const BLOCK_BYTES: usize = 8 * 1024;
/// About 1 % false positives.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// A MANIFEST over this is begun anew; it is hashed as a whole after each flush and compaction.
const MAX_MANIFEST_BYTES: usize = 4 * MIB;
/// RocksDB's own text log.
const INFO_LOG_BYTES: usize = 4 * MIB;
const INFO_LOGS: usize = 3;

/// Memory that several stores of a process share: one block cache and one bound on memtables.
#[derive(Clone)]
pub struct RocksMemory {
    pub(crate) cache: Cache,
    pub(crate) memtables: WriteBufferManager,
}

impl RocksMemory {
    /// Returns memory of two bounds. Memtables of all stores together flush when they pass theirs;
    /// writers are never stalled for it.
    pub fn new(cache_bytes: usize, memtable_bytes: usize) -> Self {
        Self {
            cache: Cache::new_lru_cache(cache_bytes),
            memtables: WriteBufferManager::new_write_buffer_manager(memtable_bytes, false),
        }
    }
}

impl Default for RocksMemory {
    fn default() -> Self {
        Self::new(128 * MIB, 64 * MIB)
    }
}

/// How a RocksDB store is opened.
#[derive(Clone)]
pub struct RocksOptions {
    /// Cache and memtables; clone one into all stores of a process.
    pub memory: RocksMemory,
    /// Whether a directory without a store gets an empty one. A store that is there but damaged is
    /// never replaced.
    pub create_if_missing: bool,
    /// Table files held open. A node with 24 drives and as many stores stays under 20,000 files.
    pub max_open_files: u16,
    /// Writes are refused while the file system has less than this free. `None` takes a sixteenth
    /// of the file system, at most 512 MiB: room for the memtables and one compaction.
    pub free_floor_bytes: Option<u64>,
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
            random: Arc::new(SystemRandom),
        }
    }
}

impl RocksOptions {
    /// Options of the database as a whole.
    pub(crate) fn database(&self, create: bool) -> Result<Options, rocksdb::Error> {
        let mut base = Options::default();
        // These two have no setter. Auto-resume would clear an error and go on writing, and the
        // predecessor check refuses a log that follows a missing or shortened one.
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
        options.set_max_total_wal_size(MAX_WAL_BYTES);
        options.set_max_manifest_file_size(MAX_MANIFEST_BYTES);
        options.set_write_buffer_manager(&self.memory.memtables);
        options.set_max_open_files(i32::from(self.max_open_files));
        options.set_max_background_jobs(2);
        options.set_bytes_per_sync(MIB as u64);
        options.set_log_level(LogLevel::Warn);
        options.set_max_log_file_size(INFO_LOG_BYTES);
        options.set_keep_log_file_num(INFO_LOGS);
        options.set_stats_dump_period_sec(0);
        Ok(options)
    }

    /// Options of one family.
    pub(crate) fn family(&self) -> Options {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(&self.memory.cache);
        tables.set_block_size(BLOCK_BYTES);
        tables.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
        // Else index and filter memory grows with the data, outside every bound.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // In one piece, the filter of a file of 64 MiB (3 MiB for rows of empty values) is larger
        // than a shard of the cache: it is never kept, and each lookup reads it anew.
        tables.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        tables.set_partition_filters(true);
        let mut options = Options::default();
        options.set_block_based_table_factory(&tables);
        options.set_write_buffer_size(MEMTABLE_BYTES);
        options.set_compression_type(DBCompressionType::Lz4);
        options
    }
}
