//! Compacts after deletes. RocksDB compacts only when more is written, so a store that was emptied,
//! or one that is too full to be written, would never shrink.

use crate::columns::column;
use crate::space::{SLACK_BYTES, SpaceWatch};
use bytes::Bytes;
use lakeport_kv::{Family, Headroom, Op, WriteBatch};
use parking_lot::Mutex;
use rocksdb::{CompactOptions, DB, FlushOptions, Range};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Deleted ranges that are remembered per family. A Raft log has one per group.
const RANGES_MAX: usize = 1024;

/// When a compaction is worth its cost.
struct Policy {
    /// Deleted keys: at least so many, and this part of the remaining ones.
    keys_min: u64,
    keys_part: u64,
    /// Deleted ranges: at least so many bytes, and this part of the family.
    bytes_min: u64,
    bytes_part: u64,
    /// The pause after a compaction: at least so long, and so many times its duration.
    pause_min: Duration,
    pause_factor: u32,
}

/// With ample room, what is rewritten stays in proportion to what was deleted.
const RELAXED: Policy = Policy {
    keys_min: 256,
    keys_part: 10,
    bytes_min: 1024 * 1024,
    bytes_part: 2,
    pause_min: Duration::from_secs(10),
    pause_factor: 9,
};

const SHORT_OF_SPACE: Policy = Policy {
    keys_min: 16,
    keys_part: u64::MAX,
    bytes_min: 128 * 1024,
    bytes_part: u64::MAX,
    pause_min: Duration::from_secs(2),
    pause_factor: 1,
};

/// What was deleted in a family since its last compaction.
#[derive(Clone, Default)]
struct Deleted {
    keys: u64,
    ranges: BTreeMap<Bytes, Bytes>,
}

/// Estimates of a family.
#[derive(Clone, Copy)]
struct Sizes {
    bytes: u64,
    live_keys: u64,
    deleted_keys: u64,
    deleted_range_bytes: u64,
}

impl Sizes {
    fn is_due(self, policy: &Policy) -> bool {
        self.deleted_keys >= policy.keys_min.max(self.live_keys / policy.keys_part)
            || self.deleted_range_bytes >= policy.bytes_min.max(self.bytes / policy.bytes_part)
    }

    /// About what a compaction writes.
    fn live_bytes(self) -> u64 {
        let keys = (self.live_keys + self.deleted_keys).max(1);
        self.bytes.saturating_sub(self.deleted_range_bytes) / keys * self.live_keys
    }
}

pub(crate) struct Reclaimer {
    deleted: Mutex<BTreeMap<Family, Deleted>>,
    /// The most that one step of a compaction writes before it frees its inputs.
    step_bytes: u64,
    /// When the last compaction ended, and how long it took.
    last: Mutex<(Instant, Duration)>,
}

impl Reclaimer {
    /// Starts from the tombstones that the store's files hold.
    pub(crate) fn new(db: &DB, families: &[Family], step_bytes: u64) -> Self {
        let files = db.live_files().unwrap_or_default();
        let deleted = families.iter().map(|family| {
            let own = files.iter().filter(|f| f.column_family_name == family.0);
            let keys = own.map(|file| file.num_deletions).sum();
            let ranges = BTreeMap::new();
            (*family, Deleted { keys, ranges })
        });
        Self {
            deleted: Mutex::new(deleted.collect()),
            step_bytes,
            last: Mutex::new((Instant::now(), Duration::ZERO)),
        }
    }

    /// Counts the deletes of a batch that was written.
    pub(crate) fn note(&self, batch: &WriteBatch) {
        let mut deleted = self.deleted.lock();
        for op in batch.ops() {
            match op {
                Op::Put { .. } => {}
                Op::Delete { family, .. } => deleted.entry(*family).or_default().keys += 1,
                Op::DeleteRange { family, from, to } => {
                    let ranges = &mut deleted.entry(*family).or_default().ranges;
                    if ranges.len() >= RANGES_MAX {
                        ranges.pop_first();
                    }
                    ranges.insert(from.clone(), to.clone());
                }
            }
        }
    }

    /// Compacts the families in which enough was deleted. Blocks until that is done.
    pub(crate) fn run(&self, db: &DB, space: &SpaceWatch) {
        let policy = match space.headroom() {
            Headroom::Ample => &RELAXED,
            _ => &SHORT_OF_SPACE,
        };
        let (ended, took) = *self.last.lock();
        if ended.elapsed() < policy.pause_min.max(took * policy.pause_factor) {
            return;
        }
        let began = Instant::now();
        let families: Vec<Family> = self.deleted.lock().keys().copied().collect();
        for family in families.iter().copied() {
            let Some(sizes) = self.sizes(db, family).filter(|sizes| sizes.is_due(policy)) else {
                continue;
            };
            // One that runs out of space frees nothing, and holds up writers.
            let flushed: u64 = families.iter().map(|f| memtable_bytes(db, *f)).sum();
            let needed = sizes.live_bytes().min(self.step_bytes) + flushed + SLACK_BYTES;
            if needed <= space.usable_bytes() {
                space.make_room(needed.saturating_mul(2));
                self.compact(db, family);
                space.refresh();
            }
        }
        *self.last.lock() = (Instant::now(), began.elapsed());
    }

    /// `None` when nothing was deleted.
    fn sizes(&self, db: &DB, family: Family) -> Option<Sizes> {
        let deleted = self.deleted.lock().get(&family).cloned();
        let deleted = deleted.filter(|d| d.keys > 0 || !d.ranges.is_empty())?;
        let ranges = deleted.ranges.iter().map(|(from, to)| Range::new(from, to));
        let ranges: Vec<Range<'_>> = ranges.collect();
        let in_ranges = db.get_approximate_sizes_cf(&column(db, family).ok()?, &ranges);
        Some(Sizes {
            bytes: table_bytes(db, family)?,
            live_keys: property(db, family, "rocksdb.estimate-num-keys")?,
            deleted_keys: deleted.keys,
            deleted_range_bytes: in_ranges.iter().sum(),
        })
    }

    fn compact(&self, db: &DB, family: Family) {
        let Ok(cf) = column(db, family) else { return };
        // All families, so that the write-ahead log is freed too.
        let families: Vec<Family> = self.deleted.lock().keys().copied().collect();
        let all: Vec<_> = families.iter().filter_map(|f| column(db, *f).ok()).collect();
        let deleted = self.deleted.lock().insert(family, Deleted::default());
        let all: Vec<_> = all.iter().collect();
        if let Err(error) = db.flush_cfs_opt(&all, &FlushOptions::default()) {
            tracing::debug!(%error, "flush before a compaction failed");
            let earlier = deleted.unwrap_or_default();
            let mut deleted = self.deleted.lock();
            let now = deleted.entry(family).or_default();
            now.keys += earlier.keys;
            now.ranges.extend(earlier.ranges);
            return;
        }
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        db.compact_range_cf_opt(&cf, None::<&[u8]>, None::<&[u8]>, &options);
        metrics::counter!("lakeport_kv_reclaim_compactions_total").increment(1);
    }
}

pub(crate) fn table_bytes(db: &DB, family: Family) -> Option<u64> {
    property(db, family, "rocksdb.live-sst-files-size")
}

fn memtable_bytes(db: &DB, family: Family) -> u64 {
    property(db, family, "rocksdb.cur-size-all-mem-tables").unwrap_or(0)
}

fn property(db: &DB, family: Family, name: &str) -> Option<u64> {
    let cf = column(db, family).ok()?;
    db.property_int_value_cf(&cf, name).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_store_is_rewritten_for_few_deletes_only_when_space_is_short() {
        let few = Sizes {
            bytes: 1 << 40,
            live_keys: 1 << 32,
            deleted_keys: 1 << 20,
            deleted_range_bytes: 1 << 30,
        };
        assert!(!few.is_due(&RELAXED) && few.is_due(&SHORT_OF_SPACE));
        let emptied = Sizes { live_keys: 0, ..few };
        assert!(emptied.is_due(&RELAXED));
        assert_eq!(emptied.live_bytes(), 0);
    }
}
