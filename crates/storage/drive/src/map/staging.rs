use super::attempt::Attempt;
use super::change::{Change, is_current};
use super::extent_map::ExtentMap;
use super::memory::use_of;
use super::rows::{MapIdentity, SegmentRow};
use crate::error::Error;
use crate::extent::ExtentRecord;
use crate::keys;
use crate::limits::STEP_ROWS;
use bytes::Bytes;
use lakeport_kv::{Direction, Durability, WriteBatch};
use lakeport_types::ShardId;
use std::collections::BTreeMap;
use std::ops::Bound;

/// What recovery finds on the drive goes through the store, sorted by shard, so that a map of any
/// size is made in bounded memory.
impl ExtentMap {
    pub(crate) fn stage(&self, records: &[ExtentRecord]) -> Result<(), Error> {
        for some in records.chunks(STEP_ROWS) {
            let mut batch = WriteBatch::new();
            for record in some {
                batch.put(keys::STAGED, keys::staged(record), record.to_bytes());
            }
            self.write(batch, Durability::Buffered)?;
        }
        Ok(())
    }

    pub(crate) fn stage_tombstones(&self, shards: &[ShardId], number: u64) -> Result<(), Error> {
        for some in shards.chunks(STEP_ROWS) {
            let mut batch = WriteBatch::new();
            for shard in some {
                batch.put(keys::STAGED, keys::staged_tombstone(*shard, number), []);
            }
            self.write(batch, Durability::Buffered)?;
        }
        Ok(())
    }

    /// Settles everything that is staged: complete attempts become live, the rest is dropped.
    /// Returns the highest number seen on any of it.
    pub(crate) fn resolve(&self) -> Result<u64, Error> {
        let mut highest = 0;
        let mut group: Option<StagedShard> = None;
        let rows = self.staged.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
        for item in rows {
            let (key, value) = item?;
            let Some((shard, number, is_tombstone)) = keys::parse_staged(&key) else {
                return Err(Error::Corrupt { what: "a staged row in the extent map" });
            };
            highest = highest.max(number);
            if group.as_ref().is_none_or(|group| group.shard != shard)
                && let Some(done) = group.replace(StagedShard::new(shard))
            {
                self.resolve_shard(done)?;
            }
            if let Some(group) = &mut group {
                group.add(key, number, is_tombstone, &value)?;
            }
        }
        if let Some(last) = group {
            self.resolve_shard(last)?;
        }
        Ok(highest)
    }

    fn resolve_shard(&self, staged: StagedShard) -> Result<(), Error> {
        let guard = self.guard.lock();
        let mut attempts = Vec::new();
        let mut copies = Vec::new();
        for (instance, mut records) in staged.attempts {
            let state = self.state.lock();
            records.retain(|record| is_current(&state, use_of(record)));
            drop(state);
            let (attempt, older) = Attempt::of(instance, records);
            attempts.push(attempt);
            copies.extend(older);
        }
        let mut change = Change::new(self, &guard);
        let mut row = change.load(staged.shard)?;
        change.settle(staged.shard, &mut row, attempts, staged.tombstone)?;
        // Only what can be found live one day needs a tombstone then.
        if row.live.is_some() || row.tombstone.is_some() {
            change.add_stale(&mut row, &copies);
        }
        change.store(staged.shard, &row);
        for key in staged.keys {
            change.batch.delete(keys::STAGED, key);
        }
        change.commit()
    }

    /// Ends a recovery: the map is complete, the segments are as told.
    ///
    /// # Durability
    /// When `Ok`, this and every earlier change is durable.
    pub(crate) fn recovered(
        &self,
        identity: MapIdentity,
        boot: u32,
        marks: &BTreeMap<u32, SegmentRow>,
    ) -> Result<(), Error> {
        let guard = self.guard.lock();
        let mut change = Change::new(self, &guard);
        for (number, marked) in marks {
            if let Some(row) = change.segment((*number, marked.incarnation)) {
                row.mark = marked.mark;
                row.used = marked.used;
                row.status = marked.status;
            }
        }
        change.batch.put(keys::META, keys::IDENTITY_KEY, identity.encode());
        change.batch.put(keys::META, keys::BOOT_KEY, boot.to_le_bytes());
        change.commit()?;
        drop(guard);
        self.flush()
    }

    /// Forgets the row of a segment whose file is gone.
    pub(crate) fn drop_segment(&self, number: u32) -> Result<(), Error> {
        let _guard = self.guard.lock();
        let mut batch = WriteBatch::new();
        batch.delete(keys::SEGMENTS, keys::segment(number));
        self.write(batch, Durability::Buffered)?;
        self.state.lock().segments.remove(number);
        Ok(())
    }
}

struct StagedShard {
    shard: ShardId,
    attempts: BTreeMap<u64, Vec<ExtentRecord>>,
    tombstone: Option<u64>,
    keys: Vec<Bytes>,
}

impl StagedShard {
    fn new(shard: ShardId) -> Self {
        Self { shard, attempts: BTreeMap::new(), tombstone: None, keys: Vec::new() }
    }

    fn add(
        &mut self,
        key: Bytes,
        number: u64,
        is_tombstone: bool,
        value: &[u8],
    ) -> Result<(), Error> {
        self.keys.push(key);
        if is_tombstone {
            self.tombstone = self.tombstone.max(Some(number));
            return Ok(());
        }
        let record = ExtentRecord::decode(&mut &value[..])
            .ok_or(Error::Corrupt { what: "a staged row in the extent map" })?;
        self.attempts.entry(number).or_default().push(record);
        Ok(())
    }
}
