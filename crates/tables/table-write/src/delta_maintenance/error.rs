use crate::delta_commit::CommitError;
use lakeport_table_read::{Error, StoreError};
use std::io;
use std::path::Path;

/// Why a table was not looked after. But for [`MaintenanceError::Unknown`] it is as it was, or as the last
/// finished step left it.
#[derive(Debug, thiserror::Error)]
pub enum MaintenanceError {
    #[error(transparent)]
    Table(#[from] Error),
    /// It has something that would not be kept right.
    #[error("{what}")]
    Refused { what: String },
    /// A file of it can't be used.
    #[error("file '{path}' of the table: {what}")]
    File {
        /// As the log has it.
        path: String,
        what: String,
    },
    #[error("conflict with another writer: {what}")]
    Overtaken { what: String },
    /// The entry that changes the table may have been written or not.
    #[error("it is not known whether version {version} was written: {what}")]
    Unknown { version: u64, what: String },
    /// The time is not trusted, so nothing may expire.
    #[error("{why}")]
    ClockInDoubt { why: String },
    /// A file of this machine.
    #[error("{path}: {source}")]
    Local { path: String, source: io::Error },
}

impl MaintenanceError {
    pub(crate) fn refused(what: impl Into<String>) -> Self {
        Self::Refused { what: what.into() }
    }

    pub(crate) fn local(path: &Path, source: impl Into<io::Error>) -> Self {
        Self::Local { path: path.display().to_string(), source: source.into() }
    }
}

impl From<StoreError> for MaintenanceError {
    fn from(error: StoreError) -> Self {
        Self::Table(error.into())
    }
}

impl From<CommitError> for MaintenanceError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Table(error) => Self::Table(error),
            CommitError::Conflict(what) => Self::Overtaken { what },
            CommitError::Unsupported(what) => Self::refused(what),
            CommitError::Unknown { version, cause } => Self::Unknown { version, what: cause },
        }
    }
}
