use super::attempt::Attempt;
use super::extent_map::ExtentMap;
use super::memory::{State, use_of};
use super::rows::{LiveShard, SegmentRow, SegmentUse, ShardRow, encode_stat};
use crate::error::Error;
use crate::extent::{ExtentRecord, Kind};
use crate::keys;
use lakeport_kv::{Direction, Durability, WriteBatch};
use lakeport_types::ShardId;
use parking_lot::MutexGuard;
use std::collections::BTreeMap;
use std::ops::Bound;

/// One batch on its way: rows, and the byte counts of the segments that change with them.
pub(super) struct Change<'a> {
    map: &'a ExtentMap,
    /// No other change is under way.
    _guard: &'a MutexGuard<'a, ()>,
    pub(super) batch: WriteBatch,
    segments: BTreeMap<u32, SegmentRow>,
}

impl<'a> Change<'a> {
    pub(super) fn new(map: &'a ExtentMap, guard: &'a MutexGuard<'a, ()>) -> Self {
        Self { map, _guard: guard, batch: WriteBatch::new(), segments: BTreeMap::new() }
    }

    /// The row of a shard as stored; a shard may be stored once in a change.
    pub(super) fn load(&self, shard: ShardId) -> Result<ShardRow, Error> {
        Ok(self.map.load_shard(shard)?.unwrap_or_default())
    }

    pub(super) fn store(&mut self, shard: ShardId, row: &ShardRow) {
        let key = keys::shard(shard);
        if row.is_void() {
            self.batch.delete(keys::SHARDS, key)
        } else {
            self.batch.put(keys::SHARDS, key, row.encode())
        }
    }

    /// Decides what of a shard is live: of all complete attempts the one with the highest number,
    /// unless a tombstone has a higher one. Incomplete attempts may be given; they are never live,
    /// but may be late copies of extents of the live attempt, which the map then follows.
    pub(super) fn settle(
        &mut self,
        shard: ShardId,
        row: &mut ShardRow,
        attempts: Vec<Attempt>,
        tombstone: Option<u64>,
    ) -> Result<(), Error> {
        row.tombstone = row.tombstone.max(tombstone);
        let beaten = row.live.map(|live| live.instance).max(row.tombstone);
        let mut best: Option<(Attempt, u64)> = None;
        let mut copies = None;
        let mut losers = Vec::new();
        for attempt in attempts {
            if row.live.is_some_and(|live| live.instance == attempt.instance) {
                copies = Some(attempt);
                continue;
            }
            match attempt.complete_len() {
                Some(len) if Some(attempt.instance) > beaten => match &best {
                    Some((other, _)) if other.instance > attempt.instance => losers.push(attempt),
                    _ => losers.extend(best.replace((attempt, len)).map(|(older, _)| older)),
                },
                // Not finished, and no other attempt or delete says anything of it.
                None if Some(attempt.instance) > beaten => {}
                _ => losers.push(attempt),
            }
        }
        let live_is_beaten = best.is_some() || row.live.map(|live| live.instance) < row.tombstone;
        match (live_is_beaten, copies) {
            (true, copies) => {
                self.kill(shard, row)?;
                losers.extend(copies);
            }
            (false, Some(copies)) => self.follow_copies(shard, row, &copies)?,
            (false, None) => {}
        }
        if let Some((attempt, shard_len)) = best {
            self.install(shard, row, &attempt, shard_len);
        }
        for attempt in losers {
            self.add_stale(row, &attempt.extents);
        }
        let state = self.map.state.lock();
        row.stale.retain(|used| is_current(&state, *used));
        Ok(())
    }

    /// Notes that extents of a finished attempt lie where they are not needed any more.
    pub(super) fn add_stale(&self, row: &mut ShardRow, extents: &[ExtentRecord]) {
        let state = self.map.state.lock();
        let uses = extents.iter().map(use_of);
        row.stale.extend(uses.filter(|used| is_current(&state, *used)));
    }

    fn install(&mut self, shard: ShardId, row: &mut ShardRow, attempt: &Attempt, shard_len: u64) {
        let Some(first) = attempt.extents.first() else {
            return;
        };
        let live = LiveShard { instance: attempt.instance, place: first.place, shard_len };
        for extent in &attempt.extents {
            self.put_extent(extent, shard_len);
        }
        let key = keys::group(live.place.placement_group, shard);
        self.batch.put(keys::GROUPS, key, encode_stat(&live.stat()));
        row.live = Some(live);
    }

    fn put_extent(&mut self, extent: &ExtentRecord, shard_len: u64) {
        let mut stored = extent.clone();
        stored.shard_len = shard_len;
        let key = keys::extent(extent.shard, extent.kind, extent.at);
        self.batch.put(keys::EXTENTS, key, stored.to_bytes());
        if let Some(segment) = self.segment(use_of(extent)) {
            segment.live += extent.footprint();
            segment.used = segment.used.max(extent.end());
        }
    }

    /// Takes the live attempt out of the map.
    fn kill(&mut self, shard: ShardId, row: &mut ShardRow) -> Result<(), Error> {
        let Some(live) = row.live.take() else {
            return Ok(());
        };
        for (key, extent) in self.stored_extents(shard)? {
            self.batch.delete(keys::EXTENTS, key);
            if let Some(extent) = extent {
                self.uncount(&extent);
                self.add_stale(row, &[extent]);
            }
        }
        let key = keys::group(live.place.placement_group, shard);
        self.batch.delete(keys::GROUPS, key);
        Ok(())
    }

    fn uncount(&mut self, extent: &ExtentRecord) {
        if let Some(segment) = self.segment(use_of(extent)) {
            segment.live = segment.live.saturating_sub(extent.footprint());
        }
    }

    /// The extent rows of a shard. One that can't be read is given with its key alone.
    fn stored_extents(
        &self,
        shard: ShardId,
    ) -> Result<Vec<(bytes::Bytes, Option<ExtentRecord>)>, Error> {
        let from = keys::extent(shard, Kind::Data, 0);
        let to = keys::extent(shard, Kind::Tombstones, 0);
        let rows = self.map.rows.extents.scan(
            Bound::Included(&from),
            Bound::Excluded(&to),
            Direction::Forward,
        );
        rows.map(|item| {
            let (key, value) = item?;
            let record = ExtentRecord::decode(&mut &value[..]);
            Ok((key, record))
        })
        .collect()
    }

    /// Points the map to newer copies of extents of the live attempt: durable before a crash that
    /// came before the map was changed. The newest copy must be the live one, because a map made
    /// again takes the newest.
    fn follow_copies(
        &mut self,
        shard: ShardId,
        row: &mut ShardRow,
        copies: &Attempt,
    ) -> Result<(), Error> {
        let Some(live) = row.live else { return Ok(()) };
        for copy in &copies.extents {
            let key = keys::extent(shard, copy.kind, copy.at);
            let stored = self.map.rows.extents.get(&key)?;
            let Some(old) = stored.and_then(|bytes| ExtentRecord::decode(&mut &bytes[..])) else {
                continue;
            };
            if old.location == copy.location {
                continue;
            }
            if copy.relocation > old.relocation && copy.len == old.len {
                self.move_extent(row, &old, copy, live.shard_len)
            } else {
                self.add_stale(row, std::slice::from_ref(copy))
            }
        }
        Ok(())
    }

    /// Points the map from an extent to its copy.
    pub(super) fn move_extent(
        &mut self,
        row: &mut ShardRow,
        old: &ExtentRecord,
        new: &ExtentRecord,
        shard_len: u64,
    ) {
        self.uncount(old);
        self.put_extent(new, shard_len);
        self.add_stale(row, std::slice::from_ref(old));
    }

    /// The row of a segment to change; `None` when the segment is in another use now.
    pub(super) fn segment(&mut self, segment: SegmentUse) -> Option<&mut SegmentRow> {
        let (number, incarnation) = segment;
        let known = self.map.state.lock().segments.get(number).copied()?;
        let row = self.segments.entry(number).or_insert(known);
        (row.incarnation == incarnation).then_some(row)
    }

    /// Writes the batch, unsynced, and only then changes what is in memory.
    pub(super) fn commit(mut self) -> Result<(), Error> {
        let unneeded = std::mem::take(&mut self.map.state.lock().unneeded);
        for key in unneeded {
            self.batch.delete(keys::STAGED, key);
        }
        for (number, row) in &self.segments {
            self.batch.put(keys::SEGMENTS, keys::segment(*number), row.encode());
        }
        if self.batch.is_empty() {
            return Ok(());
        }
        self.map.write(self.batch, Durability::Buffered)?;
        let mut state = self.map.state.lock();
        for (number, row) in self.segments {
            state.segments.insert(number, row);
        }
        Ok(())
    }
}

pub(super) fn is_current(state: &State, segment: SegmentUse) -> bool {
    let (number, incarnation) = segment;
    let row = state.segments.get(number);
    row.is_some_and(|row| row.incarnation == incarnation)
}
