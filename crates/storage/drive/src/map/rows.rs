use crate::shard::{ShardPlacement, ShardStat};
use bytes::{Buf, BufMut};
use lakeport_types::{DriveId, PlacementGroupId};
use std::collections::BTreeSet;
use uuid::Uuid;

const VERSION: u8 = 1;

/// A use of a segment: number and incarnation.
pub(crate) type SegmentUse = (u32, u64);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardRow {
    pub(crate) live: Option<LiveShard>,
    /// Attempts below this number are deleted.
    pub(crate) tombstone: Option<u64>,
    /// Where extents of finished attempts lie that are not live any more. As long as there are
    /// such, the tombstone must be kept, or a map made again would find the shard alive.
    pub(crate) stale: BTreeSet<SegmentUse>,
}

/// The attempt that counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LiveShard {
    pub(crate) instance: u64,
    pub(crate) place: ShardPlacement,
    pub(crate) shard_len: u64,
}

impl LiveShard {
    pub(crate) fn stat(&self) -> ShardStat {
        ShardStat { place: self.place, shard_len: self.shard_len }
    }
}

impl ShardRow {
    /// Nothing that anybody needs to know.
    pub(crate) fn is_void(&self) -> bool {
        self.live.is_none() && self.stale.is_empty()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u8(VERSION);
        out.put_u8(u8::from(self.live.is_some()) | u8::from(self.tombstone.is_some()) << 1);
        if let Some(live) = &self.live {
            out.put_u64_le(live.instance);
            out.put_u32_le(live.place.placement_group.0);
            out.put_u64_le(live.place.group_epoch);
            out.put_u64_le(live.shard_len);
        }
        if let Some(tombstone) = self.tombstone {
            out.put_u64_le(tombstone);
        }
        for (number, incarnation) in &self.stale {
            out.put_u32_le(*number);
            out.put_u64_le(*incarnation);
        }
        out
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let at = &mut bytes;
        if at.try_get_u8().ok()? != VERSION {
            return None;
        }
        let flags = at.try_get_u8().ok()?;
        let mut row = Self::default();
        if flags & 1 != 0 {
            let instance = at.try_get_u64_le().ok()?;
            let placement_group = PlacementGroupId(at.try_get_u32_le().ok()?);
            let group_epoch = at.try_get_u64_le().ok()?;
            row.live = Some(LiveShard {
                instance,
                place: ShardPlacement { placement_group, group_epoch },
                shard_len: at.try_get_u64_le().ok()?,
            });
        }
        if flags & 2 != 0 {
            row.tombstone = Some(at.try_get_u64_le().ok()?);
        }
        while at.has_remaining() {
            let number = at.try_get_u32_le().ok()?;
            row.stale.insert((number, at.try_get_u64_le().ok()?));
        }
        Some(row)
    }
}

/// The value under a group key: enough for a census without a second look-up.
pub(crate) fn encode_stat(stat: &ShardStat) -> Vec<u8> {
    let mut out = Vec::with_capacity(16);
    out.put_u64_le(stat.place.group_epoch);
    out.put_u64_le(stat.shard_len);
    out
}

pub(crate) fn decode_stat(group: PlacementGroupId, mut bytes: &[u8]) -> Option<ShardStat> {
    let at = &mut bytes;
    let place = ShardPlacement { placement_group: group, group_epoch: at.try_get_u64_le().ok()? };
    let shard_len = at.try_get_u64_le().ok()?;
    at.is_empty().then_some(ShardStat { place, shard_len })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentStatus {
    Open,
    /// Directory and footer are durable; everything is indexed.
    Sealed,
    /// Nothing in it is needed; the file is about to be removed or used again.
    Releasing,
}

/// What the map knows of a segment. Sizes in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentRow {
    pub(crate) incarnation: u64,
    pub(crate) status: SegmentStatus,
    /// Everything before this is indexed.
    pub(crate) mark: u64,
    /// Where the last extent ends.
    pub(crate) used: u64,
    /// Footprints of extents of live shards.
    pub(crate) live: u64,
    /// What of the extents was given back to the file system.
    pub(crate) punched: u64,
    /// What of the space before `used` that belongs to no extent was given back.
    pub(crate) gaps: u64,
    /// What of the space behind the extents was given back.
    pub(crate) trimmed: u64,
}

impl SegmentRow {
    pub(crate) fn new(incarnation: u64) -> Self {
        Self {
            incarnation,
            status: SegmentStatus::Open,
            mark: crate::segment::FIRST_EXTENT,
            used: crate::segment::FIRST_EXTENT,
            live: 0,
            punched: 0,
            gaps: 0,
            trimmed: 0,
        }
    }

    /// Whether the map knows of no extent in it. Its file may not exist: the row is written first.
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::new(self.incarnation)
    }

    /// Whether space was given back, so that a write there could find none.
    pub(crate) fn has_holes(&self) -> bool {
        self.punched + self.gaps + self.trimmed > 0
    }

    /// What a punch may give back, if no tombstone needs it.
    pub(crate) fn dead(&self) -> u64 {
        self.used
            .saturating_sub(crate::segment::FIRST_EXTENT + self.live + self.punched + self.gaps)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(58);
        out.put_u8(VERSION);
        out.put_u8(match self.status {
            SegmentStatus::Open => 1,
            SegmentStatus::Sealed => 2,
            SegmentStatus::Releasing => 3,
        });
        for number in [
            self.incarnation,
            self.mark,
            self.used,
            self.live,
            self.punched,
            self.gaps,
            self.trimmed,
        ] {
            out.put_u64_le(number);
        }
        out
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let at = &mut bytes;
        if at.try_get_u8().ok()? != VERSION {
            return None;
        }
        let status = match at.try_get_u8().ok()? {
            1 => SegmentStatus::Open,
            2 => SegmentStatus::Sealed,
            3 => SegmentStatus::Releasing,
            _ => return None,
        };
        let row = Self {
            incarnation: at.try_get_u64_le().ok()?,
            status,
            mark: at.try_get_u64_le().ok()?,
            used: at.try_get_u64_le().ok()?,
            live: at.try_get_u64_le().ok()?,
            punched: at.try_get_u64_le().ok()?,
            gaps: at.try_get_u64_le().ok()?,
            trimmed: at.try_get_u64_le().ok()?,
        };
        at.is_empty().then_some(row)
    }
}

/// Which drive a map is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MapIdentity {
    pub(crate) drive: DriveId,
    /// False while the map is being made again: an interrupted attempt starts over.
    pub(crate) complete: bool,
}

impl MapIdentity {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(18);
        out.put_u8(VERSION);
        out.put_u8(u8::from(self.complete));
        out.put_slice(self.drive.0.as_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [version, complete, id @ ..] = bytes else {
            return None;
        };
        let drive = DriveId(Uuid::from_bytes(id.try_into().ok()?));
        (*version == VERSION).then_some(Self { drive, complete: *complete == 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn rows_round_trip(
            live in any::<Option<(u64, u32, u64, u64)>>(),
            tombstone in any::<Option<u64>>(),
            stale in any::<BTreeSet<(u32, u64)>>(),
        ) {
            let live = live.map(|(instance, group, group_epoch, shard_len)| LiveShard {
                instance,
                place: ShardPlacement { placement_group: PlacementGroupId(group), group_epoch },
                shard_len,
            });
            let row = ShardRow { live, tombstone, stale };
            prop_assert_eq!(ShardRow::decode(&row.encode()), Some(row));
        }

        #[test]
        fn foreign_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let _ = ShardRow::decode(&bytes);
            let _ = SegmentRow::decode(&bytes);
            let _ = MapIdentity::decode(&bytes);
            let _ = decode_stat(PlacementGroupId(0), &bytes);
        }
    }

    #[test]
    fn segment_rows_round_trip() {
        let mut row = SegmentRow::new(7);
        row.status = SegmentStatus::Releasing;
        (row.mark, row.used, row.live) = (1, 2, 3);
        (row.punched, row.gaps, row.trimmed) = (4, 5, 6);
        assert_eq!(SegmentRow::decode(&row.encode()), Some(row));
        let identity = MapIdentity { drive: DriveId(Uuid::from_u128(9)), complete: true };
        assert_eq!(MapIdentity::decode(&identity.encode()), Some(identity));
    }
}
