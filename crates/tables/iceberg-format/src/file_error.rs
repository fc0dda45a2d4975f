use lakeport_types::{ErrorClass, HasClass};
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An I/O error. An unexpected end means that the file is truncated.
    #[error("it can't be read: {0}")]
    Read(#[from] io::Error),
    /// It violates its format.
    #[error("{what}")]
    Invalid { what: String },
    /// It may be valid, but uses a feature that is not supported.
    #[error("{what} is not supported")]
    Unsupported { what: String },
}

impl FileError {
    pub(crate) fn invalid(what: impl Into<String>) -> Self {
        Self::Invalid { what: what.into() }
    }
}

impl HasClass for FileError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Read(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                ErrorClass::Unavailable
            }
            Self::Read(_) | Self::Invalid { .. } | Self::Unsupported { .. } => {
                ErrorClass::InvalidInput
            }
        }
    }
}
