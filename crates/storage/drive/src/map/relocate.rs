use super::change::{Change, is_current};
use super::extent_map::{ExtentMap, Liveness};
use super::memory::use_of;
use super::rows::{SegmentRow, SegmentStatus, SegmentUse};
use crate::error::Error;
use crate::extent::ExtentRecord;
use crate::keys;
use crate::limits::STEP_ROWS;
use lakeport_kv::Durability;
use lakeport_types::ShardId;
use std::collections::BTreeSet;

/// What the reclaiming of space asks and tells the map.
impl ExtentMap {
    /// Whether an extent of a shard is still needed. What is dead stays dead.
    pub(crate) fn liveness(&self, record: &ExtentRecord) -> Result<Liveness, Error> {
        let id = (record.shard, record.instance);
        if self.state.lock().open.contains_key(&id) {
            return Ok(Liveness::Open);
        }
        let key = keys::extent(record.shard, record.kind, record.at);
        let stored = match self.rows.extents.get(&key)? {
            None => return Ok(Liveness::Dead),
            Some(bytes) => ExtentRecord::decode(&mut &bytes[..])
                .ok_or(Error::Corrupt { what: "an extent's row in the extent map" })?,
        };
        Ok(if stored.location == record.location { Liveness::Live } else { Liveness::Dead })
    }

    /// Those of the shards for which a tombstone with this number must be kept: while extents of
    /// them lie in some segment, a map made again would find them.
    pub(crate) fn needs_tombstone(
        &self,
        shards: &[ShardId],
        tombstone: u64,
    ) -> Result<Vec<ShardId>, Error> {
        let mut needed = Vec::new();
        for shard in shards {
            let awaited = self
                .state
                .lock()
                .open_attempts(*shard)
                .any(|open| open.deleted_by == Some(tombstone));
            let row = self.load_shard(*shard)?;
            let state = self.state.lock();
            let guards = row.is_some_and(|row| {
                row.live.is_none()
                    && row.tombstone == Some(tombstone)
                    && row.stale.iter().any(|used| is_current(&state, *used))
            });
            if awaited || guards {
                needed.push(*shard);
            }
        }
        Ok(needed)
    }

    /// Whether an extent that is dead may be one of a finished attempt, which was deleted or
    /// replaced. Never one of an attempt that nothing beats: it was not finished, and would win in
    /// a map made again.
    pub(crate) fn is_stale(&self, record: &ExtentRecord) -> Result<bool, Error> {
        let row = self.load_shard(record.shard)?;
        Ok(row.is_some_and(|row| {
            let beaten = row.live.map(|live| live.instance).max(row.tombstone);
            row.stale.contains(&use_of(record)) && Some(record.instance) <= beaten
        }))
    }

    /// Points the map from extents to their durable copies. A copy of an extent that is not live
    /// any more is noted as stale.
    pub(crate) fn relocate(&self, moves: &[(ExtentRecord, ExtentRecord)]) -> Result<(), Error> {
        // Extents of one shard in one change, as a shard's row may be stored once in each.
        let mut by_shard: std::collections::BTreeMap<ShardId, Vec<_>> = Default::default();
        for (old, new) in moves {
            by_shard.entry(old.shard).or_default().push((old, new));
        }
        for (shard, moves) in by_shard {
            let guard = self.guard.lock();
            let mut change = Change::new(self, &guard);
            let mut row = change.load(shard)?;
            for (old, new) in moves {
                let key = keys::extent(shard, old.kind, old.at);
                let stored = self.rows.extents.get(&key)?;
                let stored = stored.and_then(|bytes| ExtentRecord::decode(&mut &bytes[..]));
                match (stored, row.live) {
                    (Some(stored), Some(live)) if stored.location == old.location => {
                        change.move_extent(&mut row, old, new, live.shard_len);
                    }
                    _ => change.add_stale(&mut row, std::slice::from_ref(new)),
                }
            }
            change.store(shard, &row);
            change.commit()?;
        }
        Ok(())
    }

    /// Counts what was given back of a segment.
    pub(crate) fn punched(&self, used: SegmentUse, bytes: u64) -> Result<(), Error> {
        let guard = self.guard.lock();
        let mut change = Change::new(self, &guard);
        if let Some(row) = change.segment(used) {
            row.punched = bytes;
        }
        change.commit()
    }

    /// Prepares a segment to be given away; `false` when something in it is live.
    ///
    /// # Durability
    /// When `Ok(true)`, this and every earlier change is durable: nothing on disk leads to the
    /// segment any more.
    pub(crate) fn begin_release(&self, used: SegmentUse) -> Result<bool, Error> {
        {
            let guard = self.guard.lock();
            let mut change = Change::new(self, &guard);
            match change.segment(used) {
                Some(row) if row.live == 0 => row.status = SegmentStatus::Releasing,
                _ => return Ok(false),
            }
            change.commit()?;
        }
        self.flush()?;
        Ok(true)
    }

    /// The segment is durably gone, or in another use: forgets it in the rows of the shards that
    /// lay in it. Not before: as long as its extents may be found one day, their tombstones are
    /// needed. A crash in between leaves rows that name a use which is no more, and count for
    /// nothing. The row of the `next` use, if there is one, replaces the old row durably.
    pub(crate) fn end_release(
        &self,
        used: SegmentUse,
        shards: &BTreeSet<ShardId>,
        next: Option<SegmentRow>,
    ) -> Result<(), Error> {
        let shards: Vec<ShardId> = shards.iter().copied().collect();
        for some in shards.chunks(STEP_ROWS) {
            let guard = self.guard.lock();
            let mut change = Change::new(self, &guard);
            for shard in some {
                let mut row = change.load(*shard)?;
                if row.stale.remove(&used) {
                    change.store(*shard, &row);
                }
            }
            change.commit()?;
        }
        if let Some(next) = next {
            return self.put_segment(used.0, next);
        }
        let _guard = self.guard.lock();
        if self.segment(used).is_some() {
            let mut batch = lakeport_kv::WriteBatch::new();
            batch.delete(keys::SEGMENTS, keys::segment(used.0));
            self.write(batch, Durability::Buffered)?;
            self.state.lock().segments.remove(used.0);
        }
        Ok(())
    }
}
