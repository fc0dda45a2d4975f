use crate::keys::{SHARD_KEY_BYTES, parse_shard, shard as shard_key};
use crate::limits::{MAX_EXTENT_BLOCKS, MAX_EXTENT_BYTES, MAX_TRAILER_BYTES};
use crate::shard::ShardPlacement;
use bytes::{Buf, BufMut};
use lakeport_checksum::{BLOCK, Hash};
use lakeport_env::{ALIGN, round_up};
use lakeport_types::{IndexGroupId, PlacementGroupId, ShardId, WriteId};

/// What an extent holds. The numbers stand on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Kind {
    Data = 1,
    Trailer = 2,
    Tombstones = 3,
}

impl Kind {
    fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Data),
            2 => Some(Self::Trailer),
            3 => Some(Self::Tombstones),
            _ => None,
        }
    }
}

/// Where an extent's header page lies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Location {
    pub(crate) segment: u32,
    pub(crate) incarnation: u64,
    /// Bytes from the start of the segment; a multiple of 4 KiB.
    pub(crate) offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExtentRecord {
    pub(crate) kind: Kind,
    /// Whether the payload's last, partial page is stored in the header page.
    pub(crate) packed: bool,
    /// Zero for tombstones.
    pub(crate) shard: ShardId,
    /// Which attempt to write the shard this belongs to: of two complete ones the higher wins. A
    /// tombstone deletes the attempts below its own number.
    pub(crate) instance: u64,
    /// Zero for tombstones.
    pub(crate) place: ShardPlacement,
    /// Number of the extent in its attempt.
    pub(crate) sequence: u32,
    /// When it was copied forward, as a number of the drive that only rises; 0 for the original. Of
    /// two copies the higher counts.
    pub(crate) relocation: u64,
    /// Data: offset in the shard. Trailer: offset in the trailer. Tombstones: how many.
    pub(crate) at: u64,
    /// Bytes of the payload.
    pub(crate) len: u32,
    /// Bytes of trailer, or tombstones, in the header page itself.
    pub(crate) inline_len: u32,
    /// Bytes of the whole trailer in an extent that holds some of it; else 0.
    pub(crate) trailer_len: u32,
    /// Bytes of the shard's data where `trailer_len` is not 0, and in the extent map; else 0.
    pub(crate) shard_len: u64,
    pub(crate) location: Location,
    /// Data: one for each block. Else one over the payload, if any.
    pub(crate) hashes: Vec<Hash>,
}

impl ExtentRecord {
    /// Bytes of the encoded form before the hashes.
    pub(crate) const FIXED_BYTES: usize = 120;

    /// A record of tombstones or of a trailer belongs to no block.
    pub(crate) const NO_SHARD: ShardId = ShardId {
        write: WriteId { group: IndexGroupId(0), epoch: 0, incarnation: 0, counter: 0 },
        index: 0,
    };

    pub(crate) fn encoded_len(&self) -> usize {
        Self::FIXED_BYTES + 32 * self.hashes.len()
    }

    /// Bytes taken in the segment: header page and padded payload.
    pub(crate) fn footprint(&self) -> u64 {
        self.footprint_len() as u64
    }

    /// [`Self::footprint`] as a buffer size.
    pub(crate) fn footprint_len(&self) -> usize {
        ALIGN + round_up(self.body_len())
    }

    /// Bytes of the payload that follow the header page.
    pub(crate) fn body_len(&self) -> usize {
        let len = self.len as usize;
        if self.packed { len - len % ALIGN } else { len }
    }

    /// Where the extent ends in its segment.
    pub(crate) fn end(&self) -> u64 {
        self.location.offset + self.footprint()
    }

    /// Where the payload begins in the segment.
    pub(crate) fn payload_offset(&self) -> u64 {
        self.location.offset + ALIGN as u64
    }

    pub(crate) fn first_block(&self) -> u64 {
        self.at / BLOCK as u64
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_u8(self.kind as u8);
        out.put_u8(u8::from(self.packed));
        out.put_u16_le(u16::try_from(self.hashes.len()).expect("at most 16"));
        out.put_slice(&shard_key(self.shard));
        out.put_bytes(0, 3);
        out.put_u64_le(self.instance);
        out.put_u32_le(self.place.placement_group.0);
        out.put_u32_le(self.sequence);
        out.put_u64_le(self.place.group_epoch);
        out.put_u64_le(self.at);
        out.put_u32_le(self.len);
        out.put_u32_le(self.inline_len);
        out.put_u32_le(self.trailer_len);
        out.put_u32_le(self.location.segment);
        out.put_u64_le(self.relocation);
        out.put_u64_le(self.shard_len);
        out.put_u64_le(self.location.incarnation);
        out.put_u64_le(self.location.offset);
        out.put_u32_le(0);
        debug_assert_eq!(out.len() - start, Self::FIXED_BYTES);
        out.put_slice(self.hashes.as_flattened());
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode(&mut out);
        out
    }

    /// Reads one record and leaves `input` behind it; `None` when it breaks a rule.
    pub(crate) fn decode(input: &mut &[u8]) -> Option<Self> {
        let (mut at, rest) = input.split_at_checked(Self::FIXED_BYTES)?;
        let kind = Kind::from_number(at.get_u8())?;
        let packed = match at.get_u8() {
            0 => false,
            1 => true,
            _ => return None,
        };
        let n_hashes = usize::from(at.get_u16_le());
        let shard = parse_shard(&at[..SHARD_KEY_BYTES])?;
        at.advance(SHARD_KEY_BYTES + 3);
        let instance = at.get_u64_le();
        let placement_group = PlacementGroupId(at.get_u32_le());
        let sequence = at.get_u32_le();
        let group_epoch = at.get_u64_le();
        let place = ShardPlacement { placement_group, group_epoch };
        let mut record = Self {
            kind,
            packed,
            shard,
            instance,
            place,
            sequence,
            at: at.get_u64_le(),
            len: at.get_u32_le(),
            inline_len: at.get_u32_le(),
            trailer_len: at.get_u32_le(),
            relocation: 0,
            shard_len: 0,
            location: Location::default(),
            hashes: Vec::new(),
        };
        record.location.segment = at.get_u32_le();
        record.relocation = at.get_u64_le();
        record.shard_len = at.get_u64_le();
        record.location.incarnation = at.get_u64_le();
        record.location.offset = at.get_u64_le();
        if n_hashes > MAX_EXTENT_BLOCKS {
            return None;
        }
        let (hashes, rest) = rest.split_at_checked(32 * n_hashes)?;
        let hashes = hashes.as_chunks::<32>().0;
        record.hashes = hashes.to_vec();
        record.is_sound().then(|| {
            *input = rest;
            record
        })
    }

    /// The incarnation that a header page states, whether the page is valid or not.
    pub(crate) fn stated_incarnation(page: &[u8]) -> u64 {
        const AT: usize = super::RECORD_AT + ExtentRecord::FIXED_BYTES - 20;
        let bytes = page[AT..AT + 8].try_into().expect("8 bytes");
        u64::from_le_bytes(bytes)
    }

    /// Whether the numbers fit one another. Bounds everything that is computed from them.
    pub(crate) fn is_sound(&self) -> bool {
        let len = self.len as usize;
        let n_hashes = match self.kind {
            Kind::Data => len.div_ceil(BLOCK),
            Kind::Trailer | Kind::Tombstones => usize::from(len > 0),
        };
        let data_fits = self.kind != Kind::Data
            || (len > 0
                && self.at.is_multiple_of(BLOCK as u64)
                && self.at.checked_add(len as u64).is_some());
        let packing_fits = !self.packed
            || (self.kind == Kind::Data
                && self.at == 0
                && super::can_pack(len, self.inline_len as usize));
        self.hashes.len() == n_hashes
            && packing_fits
            && data_fits
            && len <= MAX_EXTENT_BYTES
            && self.inline_len as usize <= super::INLINE_BYTES
            && self.trailer_len as usize <= MAX_TRAILER_BYTES
            && self.location.offset.is_multiple_of(ALIGN as u64)
            && self.location.offset < 1 << 40
    }
}
