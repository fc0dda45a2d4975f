//! Keys of the extent map. Numbers are big endian, so that the order of bytes is that of values.

use crate::extent::{ExtentRecord, Kind};
use lakeport_kv::Family;
use lakeport_types::{PlacementGroupId, ShardId, WriteId};

/// What is known of each shard.
pub(crate) const SHARDS: Family = Family("drive_shards");
/// Where the extents of live shards lie.
pub(crate) const EXTENTS: Family = Family("drive_extents");
/// Live shards by placement group.
pub(crate) const GROUPS: Family = Family("drive_groups");
/// The segments, what is live in them, and up to where they are indexed.
pub(crate) const SEGMENTS: Family = Family("drive_segments");
/// Extents seen on the drive that are not settled: of shards being written, or during recovery.
pub(crate) const STAGED: Family = Family("drive_staged");
/// Which drive this map is of, and whether it is complete.
pub(crate) const META: Family = Family("drive_meta");

/// The families of the extent map: open the store of a drive with these.
pub const FAMILIES: [Family; 6] = [SHARDS, EXTENTS, GROUPS, SEGMENTS, STAGED, META];

/// Key in [`META`]: which drive the map is of.
pub(crate) const IDENTITY_KEY: &[u8] = b"identity";
/// Key in [`META`]: the last boot of the drive in which every segment got its row before its file.
pub(crate) const BOOT_KEY: &[u8] = b"life";

/// Bytes of a shard id in a key, and in a tombstone.
pub(crate) const SHARD_KEY_BYTES: usize = WriteId::ENCODED_LEN + 1;

/// Behind every key of every family.
pub(crate) const END: [u8; 64] = [0xff; 64];

pub(crate) fn shard(shard: ShardId) -> [u8; SHARD_KEY_BYTES] {
    let mut key = [0; SHARD_KEY_BYTES];
    key[..WriteId::ENCODED_LEN].copy_from_slice(&shard.write.to_bytes());
    key[WriteId::ENCODED_LEN] = shard.index;
    key
}

/// Reads a shard id; `None` unless there are exactly as many bytes as one has.
pub(crate) fn parse_shard(key: &[u8]) -> Option<ShardId> {
    let (write, index) = key.split_at_checked(WriteId::ENCODED_LEN)?;
    let [index] = *index else { return None };
    let write = WriteId::from_bytes(write)?;
    Some(ShardId { write, index })
}

pub(crate) fn extent(id: ShardId, kind: Kind, at: u64) -> Vec<u8> {
    let mut key = shard(id).to_vec();
    key.push(kind as u8);
    key.extend(at.to_be_bytes());
    key
}

pub(crate) fn group(group: PlacementGroupId, id: ShardId) -> Vec<u8> {
    let mut key = group.0.to_be_bytes().to_vec();
    key.extend(shard(id));
    key
}

/// Where the shards of a group behind a write begin.
pub(crate) fn group_after(group: PlacementGroupId, after: Option<WriteId>) -> Vec<u8> {
    let mut key = group.0.to_be_bytes().to_vec();
    if let Some(write) = after {
        key.extend(write.to_bytes());
        // Behind every index of that write.
        key.extend([0xff, 0xff]);
    }
    key
}

pub(crate) fn segment(number: u32) -> [u8; 4] {
    number.to_be_bytes()
}

/// Copies of an extent have keys of their own.
pub(crate) fn staged(record: &ExtentRecord) -> Vec<u8> {
    let mut key = shard(record.shard).to_vec();
    key.extend(record.instance.to_be_bytes());
    key.push(record.kind as u8);
    key.extend(record.at.to_be_bytes());
    key.extend(record.relocation.to_be_bytes());
    key
}

/// A tombstone with this number, for one shard.
pub(crate) fn staged_tombstone(id: ShardId, number: u64) -> Vec<u8> {
    let mut key = shard(id).to_vec();
    key.extend(number.to_be_bytes());
    key.push(Kind::Tombstones as u8);
    key
}

/// The shard and the number of a staged key, and whether it is a tombstone.
pub(crate) fn parse_staged(key: &[u8]) -> Option<(ShardId, u64, bool)> {
    let (id, rest) = key.split_at_checked(SHARD_KEY_BYTES)?;
    let number = rest.first_chunk::<8>()?;
    let kind = *rest.get(8)?;
    Some((parse_shard(id)?, u64::from_be_bytes(*number), kind == Kind::Tombstones as u8))
}
