use lakeport_types::{ClusterId, DriveId, ErrorClass, HasClass, PlacementGroupId};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No superblock and no segments: a drive that may be formatted.
    #[error("the drive is not formatted")]
    Unformatted,
    /// A valid superblock is here.
    #[error("the drive is already formatted: drive {drive} of cluster {cluster}")]
    AlreadyFormatted { cluster: ClusterId, drive: DriveId },
    /// Segments without a superblock: nothing here may be overwritten, nothing can be read.
    #[error("both superblocks are corrupt or missing, but the drive has {n_segments} segments")]
    SuperblockLost { n_segments: usize },
    #[error("drive format version {found} is not supported by this release")]
    UnknownVersion { found: u32 },
    /// The drive of another cluster, or another drive than expected.
    #[error("this is drive {drive} of cluster {cluster}, not the one expected")]
    Foreign { cluster: ClusterId, drive: DriveId },
    #[error("drive settings: {rule}")]
    BadSettings { rule: &'static str },
    /// The drive is still starting. Nothing was changed.
    #[error("the drive is starting")]
    NotReady,
    /// The drive was closed. Nothing was changed.
    #[error("the drive is closed")]
    Closed,
    /// The drive had failed before. Nothing was changed.
    #[error("the drive has failed: {reason}")]
    Failed {
        /// What happened first.
        reason: String,
    },
    /// A failure on the way: the change may or may not be found after the next start.
    #[error("outcome unknown: {reason}")]
    OutcomeUnknown { reason: String },
    /// The drive knows a later epoch of the placement group. Nothing was changed.
    #[error("stale write: placement group {group} is at epoch {known}, not {given}")]
    StaleEpoch { group: PlacementGroupId, known: u64, given: u64 },
    /// The space left is kept for others: healing, deletes, maintenance.
    #[error("the drive is full; its remaining space is reserved for repair and deletes")]
    OutOfSpace,
    /// A caller broke a rule of the interface. Nothing was changed.
    #[error("misuse: {rule}")]
    Misuse { rule: &'static str },
    /// More shards are being written than may be. Nothing was changed.
    #[error("too many concurrent shard writes (limit {limit})")]
    TooManyWriters { limit: usize },
    #[error("the shard was deleted while it was written")]
    Deleted,
    /// A device operation failed. For a write: the shard is not on the drive.
    #[error("{operation} failed: {reason}")]
    Io { operation: &'static str, reason: String },
    #[error("extent map: {0}")]
    Map(#[from] lakeport_kv::Error),
    /// A row of the extent map, or a table on the drive, contradicts itself.
    #[error("damaged: {what}")]
    Corrupt { what: &'static str },
}

impl Error {
    pub(crate) fn io(operation: &'static str, error: &std::io::Error) -> Self {
        Self::Io { operation, reason: error.to_string() }
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Unformatted => ErrorClass::NotFound,
            Self::AlreadyFormatted { .. } => ErrorClass::AlreadyExists,
            Self::SuperblockLost { .. } | Self::Corrupt { .. } => ErrorClass::Corruption,
            Self::UnknownVersion { .. } => ErrorClass::NotImplemented,
            Self::Foreign { .. } | Self::StaleEpoch { .. } => ErrorClass::PreconditionFailed,
            Self::BadSettings { .. } | Self::Misuse { .. } => ErrorClass::InvalidInput,
            Self::NotReady | Self::Closed | Self::Failed { .. } | Self::Io { .. } => {
                ErrorClass::Unavailable
            }
            Self::OutcomeUnknown { .. } => ErrorClass::OutcomeUnknown,
            Self::OutOfSpace => ErrorClass::OutOfSpace,
            Self::TooManyWriters { .. } => ErrorClass::Throttled,
            Self::Deleted => ErrorClass::NotFound,
            Self::Map(error) => error.class(),
        }
    }
}
