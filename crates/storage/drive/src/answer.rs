use lakeport_types::{ErrorClass, HasClass};
use std::fmt;

/// What a drive says about a shard that it does not simply give: with `Ok`, the six answers of a
/// drive, and they are six different things. Only [`Answer::Absent`] and [`Answer::Deleted`] say
/// that the shard is not here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Answer {
    /// The map is complete and the shard is not in it.
    #[error("the shard is not on this drive")]
    Absent,
    /// The shard was here and was deleted, as a durable record on the drive says. Once all its
    /// space has come back the answer is [`Answer::Absent`].
    #[error("the shard was deleted")]
    Deleted,
    /// The shard is here, and what is asked for is damaged.
    #[error("the shard is damaged: {damage}")]
    Corrupt { damage: Damage },
    /// The answer is unknown: the drive is starting, or its map can't be read. Never to be taken
    /// for absent.
    #[error("the shard's state is unknown: {reason}")]
    Unknown { reason: String },
    /// The drive, or this operation on it, failed. Never to be taken for absent.
    #[error("the drive failed: {reason}")]
    Failed { reason: String },
    /// The blocks asked for lie outside the shard, or are more than a read may have. The shard is
    /// here.
    #[error("{n_blocks} blocks from {first_block} are not in a shard of {shard_len} bytes")]
    OutOfBounds { first_block: u64, n_blocks: u32, shard_len: u64 },
}

impl Answer {
    pub fn corrupt(damage: Damage) -> Self {
        Self::Corrupt { damage }
    }

    pub fn unknown(reason: impl fmt::Display) -> Self {
        Self::Unknown { reason: reason.to_string() }
    }

    pub fn failed(reason: impl fmt::Display) -> Self {
        Self::Failed { reason: reason.to_string() }
    }

    pub fn is_gone(&self) -> bool {
        matches!(self, Self::Absent | Self::Deleted)
    }
}

impl HasClass for Answer {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Absent | Self::Deleted => ErrorClass::NotFound,
            Self::Corrupt { .. } => ErrorClass::Corruption,
            Self::Unknown { .. } | Self::Failed { .. } => ErrorClass::Unavailable,
            Self::OutOfBounds { .. } => ErrorClass::InvalidInput,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Damage {
    /// The header page of an extent is not the one written there.
    Header,
    /// The trailer can't be decoded, or is not the one written there.
    Trailer,
    /// A block does not match its hash.
    Block {
        /// Number of the block in the shard.
        block: u64,
    },
    /// The block hashes do not add up to the root.
    Root,
    /// The segment that holds an extent is gone.
    SegmentLost,
    /// A row of the extent map contradicts itself.
    Map,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header => f.write_str("extent header"),
            Self::Trailer => f.write_str("trailer"),
            Self::Block { block } => write!(f, "block {block}"),
            Self::Root => f.write_str("root"),
            Self::SegmentLost => f.write_str("segment lost"),
            Self::Map => f.write_str("extent map"),
        }
    }
}
