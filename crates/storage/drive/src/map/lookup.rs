use super::rows::{LiveShard, ShardRow, decode_stat};
use crate::answer::{Answer, Damage};
use crate::error::Error;
use crate::extent::{ExtentRecord, Kind};
use crate::keys;
use crate::shard::ShardStat;
use lakeport_checksum::{BLOCK, n_blocks};
use lakeport_kv::{Direction, Kv, Rows};
use lakeport_types::{PlacementGroupId, ShardId, WriteId};
use std::ops::Bound;
use std::sync::Arc;

/// The extents that hold a range of blocks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Lookup {
    pub(crate) shard_len: u64,
    pub(crate) extents: Vec<ExtentRecord>,
}

/// The rows that tell where shards lie. Look-ups take no lock: each sees the latest rows, and
/// batches are atomic.
pub(crate) struct View {
    shards: Arc<dyn Rows>,
    pub(super) extents: Arc<dyn Rows>,
    groups: Arc<dyn Rows>,
}

impl View {
    /// All rows. Who looks at them may wait for the disk.
    pub(super) fn whole(kv: &dyn Kv) -> Self {
        Self {
            shards: kv.rows(keys::SHARDS),
            extents: kv.rows(keys::EXTENTS),
            groups: kv.rows(keys::GROUPS),
        }
    }

    /// The rows in memory. Nobody waits here: where only the disk can tell, nothing is known.
    /// `None` when the store does not know what it has in memory.
    pub(super) fn in_memory(kv: &dyn Kv) -> Option<Self> {
        Some(Self {
            shards: kv.rows_in_memory(keys::SHARDS)?,
            extents: kv.rows_in_memory(keys::EXTENTS)?,
            groups: kv.rows_in_memory(keys::GROUPS)?,
        })
    }

    pub(super) fn shard(&self, shard: ShardId) -> Result<Option<ShardRow>, Error> {
        let Some(bytes) = self.shards.get(&keys::shard(shard))? else {
            return Ok(None);
        };
        match ShardRow::decode(&bytes) {
            Some(row) => Ok(Some(row)),
            None => Err(Error::Corrupt { what: "a shard's row in the extent map" }),
        }
    }

    /// What is known of a shard.
    pub(crate) fn live(&self, shard: ShardId) -> Result<LiveShard, Answer> {
        let row = self.shard(shard).map_err(|error| match error {
            Error::Corrupt { .. } => Answer::corrupt(Damage::Map),
            error => Answer::unknown(error),
        })?;
        match row {
            None => Err(Answer::Absent),
            Some(row) => row.live.ok_or(match row.tombstone {
                Some(_) => Answer::Deleted,
                None => Answer::Absent,
            }),
        }
    }

    /// The extents of `n` blocks from `first` on, fewer at the end of the shard. One row is read
    /// for each extent, and no other.
    pub(crate) fn blocks(&self, shard: ShardId, first: u64, n: u32) -> Result<Lookup, Answer> {
        let outside =
            |shard_len| Answer::OutOfBounds { first_block: first, n_blocks: n, shard_len };
        let start = first.checked_mul(BLOCK as u64);
        let Some(start) = start.filter(|_| n > 0) else {
            return Err(outside(self.live(shard)?.shard_len));
        };
        let Some(extent) = self.extent_at(shard, start)? else {
            // Absent, deleted, or without data: the shard's row tells.
            let live = self.live(shard)?;
            return Err(match live.shard_len {
                0 => outside(0),
                _ => Answer::corrupt(Damage::Map),
            });
        };
        let shard_len = extent.shard_len;
        if first >= n_blocks(shard_len) {
            return Err(outside(shard_len));
        }
        let end = start.saturating_add(u64::from(n) * BLOCK as u64).min(shard_len);
        let mut extents = vec![extent];
        loop {
            let last = &extents[extents.len() - 1];
            let reached = last.at + u64::from(last.len);
            if reached >= end {
                return Ok(Lookup { shard_len, extents });
            }
            let key = keys::extent(shard, Kind::Data, reached);
            let bytes = self.extents.get(&key).map_err(Answer::unknown)?;
            // Deleted or replaced between two rows: whoever asked looks again.
            let Some(bytes) = bytes else {
                self.live(shard)?;
                return Err(Answer::corrupt(Damage::Map));
            };
            let next = decode(&bytes)?;
            if next.at != reached || next.len == 0 {
                return Err(Answer::corrupt(Damage::Map));
            }
            extents.push(next);
        }
    }

    /// The data extent with the byte at `start`, or the last one when that lies behind.
    fn extent_at(&self, shard: ShardId, start: u64) -> Result<Option<ExtentRecord>, Answer> {
        let from = keys::extent(shard, Kind::Data, 0);
        let to = keys::extent(shard, Kind::Data, start);
        let from = Bound::Included(&from[..]);
        let to = Bound::Included(&to[..]);
        let mut rows = self.extents.scan(from, to, Direction::Reverse);
        match rows.next() {
            None => Ok(None),
            Some(Ok((_, bytes))) => decode(&bytes).map(Some),
            Some(Err(error)) => Err(Answer::unknown(error)),
        }
    }

    /// All extents of a shard: data, then trailer.
    pub(crate) fn all_extents(&self, shard: ShardId) -> Result<Lookup, Answer> {
        let live = self.live(shard)?;
        let from = keys::extent(shard, Kind::Data, 0);
        let to = keys::extent(shard, Kind::Tombstones, 0);
        let from = Bound::Included(&from[..]);
        let to = Bound::Excluded(&to[..]);
        let rows = self.extents.scan(from, to, Direction::Forward);
        let extents: Result<Vec<ExtentRecord>, Answer> =
            rows.map(|item| decode(&item.map_err(Answer::unknown)?.1)).collect();
        Ok(Lookup { shard_len: live.shard_len, extents: extents? })
    }

    /// The extents that hold the trailer of a shard.
    pub(crate) fn trailer_extents(&self, shard: ShardId) -> Result<Lookup, Answer> {
        let live = self.live(shard)?;
        let from = keys::extent(shard, Kind::Trailer, 0);
        let to = keys::extent(shard, Kind::Tombstones, 0);
        let from = Bound::Included(&from[..]);
        let to = Bound::Excluded(&to[..]);
        let rows = self.extents.scan(from, to, Direction::Forward);
        let extents: Result<Vec<ExtentRecord>, Answer> =
            rows.map(|item| decode(&item.map_err(Answer::unknown)?.1)).collect();
        let mut extents = extents?;
        if extents.is_empty() {
            // It stands in the header of the last data extent.
            extents.extend(self.extent_at(shard, live.shard_len)?);
        }
        Ok(Lookup { shard_len: live.shard_len, extents })
    }

    /// The first placement group from `from` on that has a live shard.
    pub(crate) fn first_group(
        &self,
        from: PlacementGroupId,
    ) -> Result<Option<PlacementGroupId>, Answer> {
        let from = keys::group_after(from, None);
        let mut rows =
            self.groups.scan(Bound::Included(&from), Bound::Unbounded, Direction::Forward);
        let first = rows.next().transpose().map_err(Answer::unknown)?;
        Ok(first
            .and_then(|(key, _)| Some(PlacementGroupId(u32::from_be_bytes(*key.first_chunk()?)))))
    }

    /// Live shards of a group in the order of their ids, behind a write; at least `max` if there
    /// are so many, and a few more rather than part of a write.
    pub(crate) fn shards_of(
        &self,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> Result<Vec<(ShardId, ShardStat)>, Answer> {
        let from = keys::group_after(group, after);
        let to = keys::group_after(PlacementGroupId(group.0.saturating_add(1)), None);
        let to = match group.0 {
            u32::MAX => Bound::Included(&keys::END[..]),
            _ => Bound::Excluded(&to[..]),
        };
        let mut found: Vec<(ShardId, ShardStat)> = Vec::new();
        for item in self.groups.scan(Bound::Included(&from), to, Direction::Forward) {
            let (key, value) = item.map_err(Answer::unknown)?;
            let shard = keys::parse_shard(&key[4..]);
            let Some((shard, stat)) = shard.zip(decode_stat(group, &value)) else {
                return Err(Answer::corrupt(Damage::Map));
            };
            let same_write = found.last().is_some_and(|(s, _)| s.write == shard.write);
            if found.len() >= max && !same_write {
                break;
            }
            found.push((shard, stat));
        }
        Ok(found)
    }
}

fn decode(bytes: &[u8]) -> Result<ExtentRecord, Answer> {
    ExtentRecord::decode(&mut &bytes[..]).ok_or(Answer::corrupt(Damage::Map))
}
