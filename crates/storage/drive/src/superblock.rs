//! The superblock: who a drive is, the key of its MACs, and what must outlive the extent map.
//!
//! One copy is 64 KiB: a page of fields, then the table of placement-group epochs. A BLAKE3 hash
//! covers all of it. Two files hold a copy each; a change goes to the first, is flushed, then to
//! the second, so one valid copy is there at every moment, and the one of the higher generation
//! wins. Byte by byte in `docs/internals/formats/superblock.md`. Numbers are little endian.

use crate::extent::MacKey;
use crate::settings::{Identity, Sizes};
use bytes::{Buf, BufMut};
use lakeport_env::{ALIGN, AlignedBuf};
use lakeport_types::{ClusterId, DriveId, PlacementGroupId};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Bytes of a copy.
pub(crate) const SUPERBLOCK_BYTES: usize = 64 * 1024;

/// The files of the two copies.
pub(crate) const SUPERBLOCK_NAMES: [&str; 2] = ["superblock.0", "superblock.1"];

/// Placement groups a drive may know epochs of: what fits behind the first page. A drive is in
/// tens to hundreds of groups.
pub(crate) const MAX_GROUPS: usize = (SUPERBLOCK_BYTES - ALIGN) / 12;

const MAGIC: &[u8; 8] = b"LKPSUPER";
pub(crate) const VERSION: u32 = 1;
const HASH_AT: usize = ALIGN - 32;
const HASH_DOMAIN: &[u8; 32] = b"lakeport v1 superblock\0\0\0\0\0\0\0\0\0\0";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Superblock {
    pub(crate) identity: Identity,
    pub(crate) mac_key: MacKey,
    /// Rises with every change; the higher copy wins.
    pub(crate) generation: u64,
    /// Times the drive was opened. Makes numbers given out in one boot unlike those of all others.
    pub(crate) boot: u32,
    /// Whether it may have lost shards that the heal backlog does not list yet.
    pub(crate) unchecked: bool,
    pub(crate) sizes: Sizes,
    /// The latest epoch of each placement group this drive was told.
    pub(crate) epochs: BTreeMap<PlacementGroupId, u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotASuperblock {
    Damaged,
    UnknownVersion(u32),
}

impl Superblock {
    pub(crate) fn encode(&self) -> AlignedBuf {
        let mut out = Vec::with_capacity(SUPERBLOCK_BYTES);
        out.put_slice(MAGIC);
        out.put_u32_le(VERSION);
        out.put_u32_le(u32::try_from(self.epochs.len()).expect("bounded by MAX_GROUPS"));
        out.put_slice(self.identity.cluster.0.as_bytes());
        out.put_slice(self.identity.drive.0.as_bytes());
        out.put_slice(self.mac_key.expose());
        out.put_u64_le(self.generation);
        out.put_u32_le(self.boot);
        out.put_u32_le(self.unchecked.into());
        out.put_u64_le(self.sizes.segment_bytes);
        out.put_u64_le(self.sizes.reserve_bytes);
        out.resize(ALIGN, 0);
        for (group, epoch) in &self.epochs {
            out.put_u32_le(group.0);
            out.put_u64_le(*epoch);
        }
        assert!(out.len() <= SUPERBLOCK_BYTES, "more groups than fit");
        out.resize(SUPERBLOCK_BYTES, 0);
        let hash = hash_of(&out);
        out[HASH_AT..ALIGN].copy_from_slice(hash.as_bytes());
        AlignedBuf::from_slice(&out)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, NotASuperblock> {
        if bytes.len() != SUPERBLOCK_BYTES || bytes[..8] != *MAGIC {
            return Err(NotASuperblock::Damaged);
        }
        let version = (&bytes[8..]).get_u32_le();
        if version != VERSION {
            return Err(NotASuperblock::UnknownVersion(version));
        }
        let hash: [u8; 32] = bytes[HASH_AT..ALIGN].try_into().expect("32 bytes");
        if hash_of(bytes) != blake3::Hash::from_bytes(hash) {
            return Err(NotASuperblock::Damaged);
        }
        let mut at = &bytes[12..];
        let n_groups = at.get_u32_le() as usize;
        let cluster = ClusterId(uuid(&mut at));
        let drive = DriveId(uuid(&mut at));
        let mut key = [0; 32];
        at.copy_to_slice(&mut key);
        let generation = at.get_u64_le();
        let boot = at.get_u32_le();
        let unchecked = at.get_u32_le() != 0;
        let segment_bytes = at.get_u64_le();
        let reserve_bytes = at.get_u64_le();
        let mut table =
            bytes[ALIGN..].get(..n_groups.saturating_mul(12)).ok_or(NotASuperblock::Damaged)?;
        let mut epochs = BTreeMap::new();
        while table.has_remaining() {
            epochs.insert(PlacementGroupId(table.get_u32_le()), table.get_u64_le());
        }
        Ok(Self {
            identity: Identity { cluster, drive },
            mac_key: MacKey::new(key),
            generation,
            boot,
            unchecked,
            sizes: Sizes { segment_bytes, reserve_bytes },
            epochs,
        })
    }
}

fn uuid(at: &mut &[u8]) -> Uuid {
    let mut bytes = [0; 16];
    at.copy_to_slice(&mut bytes);
    Uuid::from_bytes(bytes)
}

/// Over everything but the place of the hash itself.
fn hash_of(bytes: &[u8]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new_keyed(HASH_DOMAIN);
    hasher.update(&bytes[..HASH_AT]);
    hasher.update(&bytes[ALIGN..]);
    hasher.finalize()
}

/// The copy that counts: the valid one of the highest generation.
pub(crate) fn winner(
    copies: &[Result<Superblock, NotASuperblock>],
) -> Result<Superblock, NotASuperblock> {
    let valid = copies.iter().flatten();
    if let Some(best) = valid.max_by_key(|copy| copy.generation) {
        return Ok(best.clone());
    }
    let foreign = copies.iter().find_map(|copy| match copy {
        Err(NotASuperblock::UnknownVersion(v)) => Some(NotASuperblock::UnknownVersion(*v)),
        _ => None,
    });
    Err(foreign.unwrap_or(NotASuperblock::Damaged))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn some(generation: u64, epochs: BTreeMap<PlacementGroupId, u64>) -> Superblock {
        Superblock {
            identity: Identity {
                cluster: ClusterId(Uuid::from_u128(1)),
                drive: DriveId(Uuid::from_u128(2)),
            },
            mac_key: MacKey::new([3; 32]),
            generation,
            boot: 4,
            unchecked: true,
            sizes: Sizes { segment_bytes: 5 << 20, reserve_bytes: 6 << 20 },
            epochs,
        }
    }

    #[test]
    fn the_newest_valid_copy_wins() {
        let copy = |generation| Ok(some(generation, BTreeMap::new()));
        let damaged = || Err(NotASuperblock::Damaged);
        let check = |copies: [Result<Superblock, NotASuperblock>; 2], expected: Option<u64>| {
            assert_eq!(winner(&copies).ok().map(|s| s.generation), expected);
        };
        check([copy(1), copy(2)], Some(2));
        check([copy(2), copy(1)], Some(2));
        check([damaged(), copy(1)], Some(1));
        check([damaged(), damaged()], None);
        check([Err(NotASuperblock::UnknownVersion(9)), copy(1)], Some(1));
        assert_eq!(
            winner(&[damaged(), Err(NotASuperblock::UnknownVersion(9))]),
            Err(NotASuperblock::UnknownVersion(9))
        );
    }

    #[test]
    fn a_full_table_fits() {
        let epochs = (0..u32::try_from(MAX_GROUPS).unwrap())
            .map(|g| (PlacementGroupId(g), u64::from(g) + 1));
        let full = some(1, epochs.collect());
        assert_eq!(Superblock::decode(&full.encode()), Ok(full));
    }

    proptest! {
        #[test]
        fn any_damage_is_seen(at in 0..SUPERBLOCK_BYTES, bit in 0..8) {
            let block = some(1, [(PlacementGroupId(7), 8)].into());
            let mut bytes = block.encode().to_vec();
            prop_assert_eq!(Superblock::decode(&bytes), Ok(block));
            bytes[at] ^= 1u8 << bit;
            prop_assert!(Superblock::decode(&bytes).is_err());
        }

        #[test]
        fn foreign_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), cut in 0..SUPERBLOCK_BYTES) {
            prop_assert!(Superblock::decode(&bytes).is_err());
            let mut real = some(1, BTreeMap::new()).encode().to_vec();
            real[..bytes.len()].copy_from_slice(&bytes);
            let _ = Superblock::decode(&real);
            prop_assert!(Superblock::decode(&real[..cut]).is_err());
        }
    }
}
