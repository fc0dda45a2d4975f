use lakeport_types::{DriveId, ErrorClass, HasClass};
use std::time::Duration;

/// Why a shard was not written or not deleted. None of these says that a write left no trace: what
/// was begun and not finished is collected as an orphan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("drive {drive} can't be reached from this node")]
    NoSuchDrive { drive: DriveId },
    /// The drive has as much to do as it may have.
    #[error("drive {drive} is busy: {limit} requests are open")]
    Busy { drive: DriveId, limit: usize },
    /// No answer in time; the drive may still finish the work.
    #[error("drive {drive} did not finish {operation} within {after:?}")]
    Deadline { drive: DriveId, operation: &'static str, after: Duration },
    /// The drive knows a later epoch of the placement group.
    #[error("stale write: drive {drive} is at epoch {seen} of the placement group")]
    StaleEpoch {
        drive: DriveId,
        /// The epoch it was told.
        seen: u64,
    },
    /// No space for shards; deletes still work.
    #[error("drive {drive} has no space for shards")]
    Full { drive: DriveId },
    /// The drive failed, or is not ready.
    #[error("drive {drive} is unavailable: {reason}")]
    Failed { drive: DriveId, reason: String },
    /// The writer broke the rules of [`crate::ShardWrite`].
    #[error("misuse of a shard writer: {rule}")]
    Misuse { rule: &'static str },
}

impl Error {
    pub(crate) fn of_drive(drive: DriveId, error: lakeport_drive::Error) -> Self {
        use lakeport_drive::Error as Drive;
        match error {
            Drive::StaleEpoch { known, .. } => Self::StaleEpoch { drive, seen: known },
            Drive::OutOfSpace => Self::Full { drive },
            Drive::TooManyWriters { limit } => Self::Busy { drive, limit },
            Drive::Misuse { rule } => Self::Misuse { rule },
            other => Self::Failed { drive, reason: other.to_string() },
        }
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NoSuchDrive { .. } | Self::StaleEpoch { .. } => ErrorClass::Unavailable,
            Self::Busy { .. } => ErrorClass::Throttled,
            // Of a drive that failed on the way it is not known how far it came.
            Self::Failed { .. } | Self::Deadline { .. } => ErrorClass::OutcomeUnknown,
            Self::Full { .. } => ErrorClass::OutOfSpace,
            Self::Misuse { .. } => ErrorClass::Internal,
        }
    }
}
