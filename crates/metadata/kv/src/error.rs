use lakeport_types::{ErrorClass, HasClass};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store was opened without this family: a mistake of the program.
    #[error("column family {family} is not open in this store")]
    UnknownFamily { family: &'static str },
    /// A batch over [`crate::MAX_BATCH_BYTES`]. Nothing was changed.
    #[error("a batch of {bytes} bytes exceeds the limit of {limit}")]
    BatchTooLarge { bytes: usize, limit: usize },
    /// Too little space is left on the file system. Nothing was changed, and writes go on once
    /// there is space.
    #[error("{store}: out of space: {free_bytes} bytes are free, {floor_bytes} are required")]
    OutOfSpace {
        store: String,
        free_bytes: u64,
        /// What must stay free for the store's own maintenance.
        floor_bytes: u64,
    },
    /// The store has failed earlier and refuses everything until it is opened again. Nothing was
    /// changed by this call.
    #[error("{store} has failed: {reason}")]
    Failed {
        store: String,
        /// The first error.
        reason: String,
    },
    /// The batch may or may not be found at the next open. The store has failed.
    #[error("{store}: outcome of a write is unknown: {reason}")]
    WriteUnknown {
        store: String,
        /// What the write returned.
        reason: String,
    },
    /// Bytes are not what was written.
    #[error("{store} is corrupt: {reason}")]
    Corrupt { store: String, reason: String },
    /// A read failed without proof of damage.
    #[error("{store}: a read failed: {reason}")]
    ReadFailed { store: String, reason: String },
    #[error("{store} is in use by another process or store")]
    InUse { store: String },
    /// None of the directories of a mirror holds a copy, and bootstrap one was not allowed.
    #[error("no metadata copy found in {places}")]
    NotFormatted { places: String },
    /// Copies of different sets were given to one mirror. None was changed.
    #[error("{store} belongs to set {set}, {other_store} to set {other_set}")]
    ForeignCopy { store: String, set: String, other_store: String, other_set: String },
    /// Two copies went on without each other. None was changed; an operator must say which counts.
    #[error("{store} and {other_store} have diverged since generation {generation}")]
    Parted { store: String, other_store: String, generation: u64 },
    /// The copies that are there are older than one that is not, or it can't be told.
    #[error("the current metadata copy (generation {generation}) is missing: {reason}")]
    CurrentCopyMissing {
        /// The highest generation known of.
        generation: u64,
        /// What is there and what is not.
        reason: String,
    },
    /// The store can't be opened.
    #[error("{store} can't be opened: {reason}")]
    Open { store: String, reason: String },
}

impl Error {
    /// Whether the store that returned this error is unusable until it is reopened.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Failed { .. } | Self::WriteUnknown { .. })
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::UnknownFamily { .. } => ErrorClass::Internal,
            Self::BatchTooLarge { .. } => ErrorClass::InvalidInput,
            Self::OutOfSpace { .. } => ErrorClass::OutOfSpace,
            Self::Failed { .. }
            | Self::ReadFailed { .. }
            | Self::Open { .. }
            | Self::InUse { .. }
            | Self::CurrentCopyMissing { .. } => ErrorClass::Unavailable,
            Self::WriteUnknown { .. } => ErrorClass::OutcomeUnknown,
            Self::NotFormatted { .. } => ErrorClass::NotFound,
            Self::ForeignCopy { .. } => ErrorClass::InvalidInput,
            Self::Corrupt { .. } | Self::Parted { .. } => ErrorClass::Corruption,
        }
    }
}
