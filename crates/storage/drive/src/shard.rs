use lakeport_checksum::Hash;
use lakeport_env::AlignedBuf;
use lakeport_types::PlacementGroupId;

/// Where a shard belongs: what its writer says, and what a census by placement group goes by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ShardPlacement {
    /// The placement group the record names.
    pub placement_group: PlacementGroupId,
    /// The group's epoch as the writer knew it.
    pub group_epoch: u64,
}

/// What is known of a finished shard without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardStat {
    pub place: ShardPlacement,
    /// Bytes of its data.
    pub shard_len: u64,
}

/// What stands at the end of every shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trailer {
    /// Bytes of the shard's data.
    pub shard_len: u64,
    /// Roots of all shards of the write, in order; at most 16.
    pub roots: Vec<Hash>,
    /// In parity shards the block hashes of every shard, in order; else empty.
    pub all_blocks: Vec<Vec<Hash>>,
}

/// Blocks of a shard as read from the drive. The drive vouches only for having looked in the right
/// place: the reader verifies data against hashes, and hashes against what the record says.
#[derive(Debug)]
pub struct Blocks {
    /// The bytes; the last block of a shard may be short.
    pub data: AlignedBuf,
    /// One hash for each block in `data`.
    pub hashes: Vec<Hash>,
    /// Bytes of the whole shard.
    pub shard_len: u64,
}

/// What a write is for: the fuller the drive, the fewer are let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// New data.
    Client,
    /// A shard that a committed record misses: may use space that clients may not.
    Heal,
}
