//! A striped body as its record states it, checked: nothing computed from a record may panic or
//! allocate by an untrusted size.

use crate::error::Error;
use crate::limits::MAX_PUT_BYTES;
use lakeport_checksum::{BLOCK, Hash};
use lakeport_erasure::Layout;
use lakeport_metadata::index::limits::stored_size;
use lakeport_proto::index;
use lakeport_types::{Geometry, PlacementGroupId, ShardId, WriteId};

/// Where the bytes of one write lie.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Stripes {
    pub(crate) write: WriteId,
    pub(crate) group: PlacementGroupId,
    pub(crate) group_epoch: u64,
    pub(crate) layout: Layout,
    /// Bit i: shard i was flushed before the commit, or has been since.
    pub(crate) flushed: u32,
    pub(crate) roots_hash: Hash,
}

impl Stripes {
    pub(crate) fn parse(record: &index::Striped) -> Result<Self, Error> {
        Self::try_parse(record).ok_or_else(|| Error::Corrupt {
            what: format!("the record of write {} is invalid", hex::encode(&record.write_id)),
        })
    }

    fn try_parse(record: &index::Striped) -> Option<Self> {
        let geometry =
            Geometry::new(u8::try_from(record.data).ok()?, u8::try_from(record.parity).ok()?)?;
        let layout = Layout::new(geometry, record.cell_bytes, record.size).ok()?;
        // The size is that of the stored bytes, which encryption lengthens.
        if record.size > stored_size(MAX_PUT_BYTES, true) {
            return None;
        }
        Some(Self {
            write: WriteId::from_bytes(&record.write_id)?,
            group: PlacementGroupId(record.placement_group),
            group_epoch: record.group_epoch,
            layout,
            flushed: record.flushed,
            roots_hash: record.roots_hash.as_ref().try_into().ok()?,
        })
    }

    pub(crate) fn to_record(&self) -> index::Striped {
        index::Striped {
            write_id: self.write.to_bytes().to_vec().into(),
            placement_group: self.group.0,
            group_epoch: self.group_epoch,
            data: self.layout.geometry.data.into(),
            parity: self.layout.geometry.parity.into(),
            cell_bytes: self.layout.cell_bytes,
            size: self.layout.size,
            flushed: self.flushed,
            roots_hash: self.roots_hash.to_vec().into(),
        }
    }

    pub(crate) fn shard(&self, index: u8) -> ShardId {
        ShardId { write: self.write, index }
    }

    pub(crate) fn is_flushed(&self, shard: u8) -> bool {
        self.flushed & (1 << shard) != 0
    }

    /// Whether the shard has bytes at all. One without is never written, needs no drive and can't
    /// be lost.
    pub(crate) fn has_bytes(&self, shard: u8) -> bool {
        self.layout.shard_len(shard) > 0
    }
}

/// About what the block hashes of all shards of a body take.
pub(crate) fn all_block_bytes(geometry: Geometry, size: u64) -> usize {
    let of_data = size.div_ceil(BLOCK as u64) * size_of::<Hash>() as u64;
    let of_all = of_data * u64::from(geometry.width()) / u64::from(geometry.data);
    usize::try_from(of_all).unwrap_or(usize::MAX)
}

/// Bits of all shards of a geometry.
pub(crate) fn all_bits(geometry: Geometry) -> u32 {
    (1u32 << geometry.width()) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_the_largest_encrypted_body_is_valid() {
        let record = |size| index::Striped {
            write_id: vec![1; WriteId::ENCODED_LEN].into(),
            data: 4,
            parity: 2,
            cell_bytes: 1 << 20,
            size,
            roots_hash: vec![0; size_of::<Hash>()].into(),
            ..index::Striped::default()
        };
        let largest = stored_size(MAX_PUT_BYTES, true);
        assert!(Stripes::parse(&record(largest)).is_ok());
        assert!(Stripes::parse(&record(largest + 1)).is_err());
    }
}
