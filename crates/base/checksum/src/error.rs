use lakeport_types::{ErrorClass, HasClass, ShardId};

/// Bytes that are not what they should be, or a checksum text that is none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A block is not the one that was written in this place.
    #[error("block {block} of shard {shard} does not match its hash")]
    BlockMismatch {
        shard: ShardId,
        /// Number of the block in the shard.
        block: u64,
    },
    /// There are not as many hashes as blocks.
    #[error("shard {shard} came with {hashes} hashes for {blocks} blocks")]
    BlockCount {
        shard: ShardId,
        /// Hashes given.
        hashes: usize,
        /// Blocks given.
        blocks: usize,
    },
    /// A text from a client is not the base64 or hexadecimal form of such a checksum.
    #[error("not a valid {algorithm} checksum")]
    InvalidText {
        /// Name of the algorithm.
        algorithm: &'static str,
    },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::BlockMismatch { .. } | Self::BlockCount { .. } => ErrorClass::Corruption,
            Self::InvalidText { .. } => ErrorClass::InvalidInput,
        }
    }
}
