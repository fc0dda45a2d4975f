use lakeport_types::{ErrorClass, HasClass, ShardId};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("block {block} of shard {shard} does not match its hash")]
    BlockMismatch {
        shard: ShardId,
        /// Number of the block in the shard.
        block: u64,
    },
    #[error("shard {shard} came with {hashes} hashes for {blocks} blocks")]
    BlockCount { shard: ShardId, hashes: usize, blocks: usize },
    /// A text from a client is not the base64 or hexadecimal form of such a checksum.
    #[error("not a valid {algorithm} checksum")]
    InvalidText { algorithm: &'static str },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::BlockMismatch { .. } | Self::BlockCount { .. } => ErrorClass::Corruption,
            Self::InvalidText { .. } => ErrorClass::InvalidInput,
        }
    }
}
