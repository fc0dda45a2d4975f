//! Why an import failed.

use crate::Answer;
use std::io;

/// Except after [`ImportError::OutcomeUnknown`], no rows were committed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The options are invalid, or do not fit the files.
    #[error("{message}")]
    Usage { message: String, remedy: String },
    /// An input file cannot be imported.
    #[error("{message}")]
    InvalidFile {
        /// The file, the position and the cause.
        message: String,
        remedy: String,
        /// The options that settle it, if the file only leaves something open.
        answers: Vec<Answer>,
    },
    #[error("{what}: {source}")]
    Local {
        /// The file, or what was being done.
        what: String,
        source: io::Error,
    },
    #[error("table '{table}' already exists")]
    TableExists { table: String },
    #[error(transparent)]
    NoSuchTable(lakeport_table_read::Error),
    #[error(transparent)]
    DamagedTable(lakeport_table_read::Error),
    /// The table has rules that an append would break.
    #[error("cannot write to table '{table}': {reason}")]
    Unsupported {
        table: String,
        /// The feature in the way.
        reason: String,
    },
    #[error("cannot overwrite table '{table}': it is append-only (delta.appendOnly)")]
    AppendOnly { table: String },
    /// Other writers changed the table.
    #[error("nothing was appended to or replaced in table '{table}': {reason}")]
    Conflict { table: String, reason: String },
    /// The table is no longer at the version that the change was made for.
    #[error("table '{table}' has changed since it was read, so nothing was done")]
    Stale { table: String },
    /// A correction is not possible in the table as it is.
    #[error("{message}")]
    CannotCorrect { message: String, remedy: String },
    /// The commit may or may not have taken effect.
    #[error("{message}")]
    OutcomeUnknown {
        message: String,
        /// How to find out.
        remedy: String,
    },
    /// The catalog returned metadata that is not that of a table in the store.
    #[error("invalid metadata of the table at '{location}'")]
    InvalidMetadata {
        /// The location that it names.
        location: String,
    },
    #[error(transparent)]
    Store(#[from] lakeport_table_read::StoreError),
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// A failed request to the catalog, as its client reports it.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct RequestError {
    /// The HTTP status, if the server sent an error response of its API.
    pub status: Option<u16>,
    /// The error code, such as `CommitFailedException`.
    pub code: String,
    /// Whether the request had no effect and may succeed later.
    pub is_retryable: bool,
    /// The client's own error.
    pub cause: Box<dyn std::error::Error + Send + Sync>,
}

impl RequestError {
    /// Whether the server rejected the request, so that nothing changed.
    pub(super) fn is_rejected(&self) -> bool {
        matches!(self.status, Some(400..500))
    }
}

impl ImportError {
    pub(super) fn usage(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), remedy: remedy.into() }
    }

    pub(super) fn cannot(message: impl Into<String>, remedy: &str) -> Self {
        Self::CannotCorrect { message: message.into(), remedy: remedy.to_owned() }
    }

    pub(super) fn local(what: impl Into<String>, source: io::Error) -> Self {
        Self::Local { what: what.into(), source }
    }

    pub(super) fn exists(table: &str) -> Self {
        Self::TableExists { table: table.to_owned() }
    }

    pub(super) fn unsupported(table: &str, reason: &str) -> Self {
        Self::Unsupported { table: table.to_owned(), reason: reason.to_owned() }
    }

    pub(super) fn conflict(table: &str, reason: &str) -> Self {
        Self::Conflict { table: table.to_owned(), reason: reason.to_owned() }
    }
}
