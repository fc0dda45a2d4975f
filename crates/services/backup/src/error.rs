//! What can go wrong with a backup.

use lakeport_types::{ErrorClass, HasClass};

/// A failed operation on backups. No message contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("backup location {location}: {cause}")]
    Location { location: String, cause: String },
    #[error("{0}")]
    NotFound(String),
    #[error("backup {backup} needs the key with ID {needed}, but this key has ID {given}")]
    WrongKey { backup: String, needed: String, given: String },
    /// A file is missing, truncated, modified or out of place.
    #[error("backup {backup} is damaged: {what}")]
    Damaged { backup: String, what: String },
    /// A precondition does not hold. Nothing was changed.
    #[error("{message}")]
    Refused { message: String, remedy: String },
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub fn refused(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Refused { message: message.into(), remedy: remedy.into() }
    }

    pub fn failed(cause: impl std::fmt::Display) -> Self {
        Self::Failed(format!("{cause:#}"))
    }

    /// A stable code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Invalid(_) => "InvalidArgument",
            Self::Location { .. } => "BackupLocationFailed",
            Self::NotFound(_) => "NoSuchBackup",
            Self::WrongKey { .. } => "WrongBackupKey",
            Self::Damaged { .. } => "BackupDamaged",
            Self::Refused { .. } => "BackupRefused",
            Self::Failed(_) => "BackupFailed",
        }
    }

    /// What the operator can do; may be empty.
    pub fn remedy(&self) -> &str {
        match self {
            Self::Location { .. } => {
                "check the path and its permissions, or the endpoint, bucket, credentials and --region"
            }
            Self::NotFound(_) => "`lakeport admin backup list` shows the backups",
            Self::WrongKey { .. } => {
                "pass the key file that was configured when the backup was made"
            }
            Self::Damaged { .. } => "choose another backup with --id",
            Self::Refused { remedy, .. } => remedy,
            Self::Invalid(_) | Self::Failed(_) => "",
        }
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Invalid(_) => ErrorClass::InvalidInput,
            Self::NotFound(_) => ErrorClass::NotFound,
            Self::Location { .. } | Self::WrongKey { .. } | Self::Refused { .. } => {
                ErrorClass::PreconditionFailed
            }
            Self::Damaged { .. } => ErrorClass::Corruption,
            Self::Failed(_) => ErrorClass::Internal,
        }
    }
}
