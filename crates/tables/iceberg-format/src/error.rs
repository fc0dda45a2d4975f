use lakeport_types::{ErrorClass, HasClass};
use std::fmt::Display;

/// Why metadata can't be read or a commit fails. Nothing was changed.
///
/// The REST catalog responds by [`HasClass::class`]: `PreconditionFailed` is 409 `CommitFailedException`, after which
/// clients refresh and retry; `AlreadyExists` is 409 `AlreadyExistsException`; `NotFound` is 404; `InvalidInput` is
/// 400, where a retry can't help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Invalid JSON, or JSON that is too deep, too long or has a duplicate key.
    #[error("invalid JSON: {reason}")]
    Json { reason: String },
    /// A field that is missing, has the wrong type, or violates the specification.
    #[error("{path}: {reason}")]
    Invalid {
        /// The path to it, as in `schemas[1].fields[0].id`.
        path: String,
        reason: String,
    },
    #[error("{path}: {found} exceeds the limit of {max}")]
    TooMany {
        /// The path to it.
        path: String,
        found: usize,
        max: usize,
    },
    /// An unknown update. The REST specification requires that it is refused, never skipped.
    #[error("unknown update action {action:?}")]
    UnknownAction {
        /// The `action` that the client sent.
        action: String,
    },
    #[error("unknown requirement type {kind:?}")]
    UnknownRequirement {
        /// The `type` that the client sent.
        kind: String,
    },
    /// A well-formed update that this table or view must not take.
    #[error("{action}: {reason}")]
    Refused { action: &'static str, reason: String },
    /// A requirement does not hold. The message is that of the reference implementation, which some clients match.
    #[error("Requirement failed: {reason}")]
    RequirementFailed {
        /// What has changed, with what the client expected and what is there now.
        reason: String,
    },
    /// The requirements hold, but the update was made for an older state of the table.
    #[error("Cannot commit {action}, which was made for an older state of the table: {reason}")]
    Stale { action: &'static str, reason: String },
    #[error("Requirement failed: table already exists")]
    AlreadyExists,
    #[error("Table does not exist")]
    NotFound,
}

impl Error {
    pub(crate) fn invalid(path: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Invalid { path: path.into(), reason: reason.into() }
    }

    /// Prefixes the error's path with that of the enclosing field.
    pub(crate) fn within(self, outer: impl Display) -> Self {
        let join = |path: String| match path.as_str() {
            "" => outer.to_string(),
            inner if inner.starts_with('[') => format!("{outer}{inner}"),
            inner => format!("{outer}.{inner}"),
        };
        match self {
            Self::Invalid { path, reason } => Self::Invalid { path: join(path), reason },
            Self::TooMany { path, found, max } => Self::TooMany { path: join(path), found, max },
            other => other,
        }
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Json { .. }
            | Self::Invalid { .. }
            | Self::TooMany { .. }
            | Self::UnknownAction { .. }
            | Self::UnknownRequirement { .. }
            | Self::Refused { .. } => ErrorClass::InvalidInput,
            Self::RequirementFailed { .. } | Self::Stale { .. } => ErrorClass::PreconditionFailed,
            Self::AlreadyExists => ErrorClass::AlreadyExists,
            Self::NotFound => ErrorClass::NotFound,
        }
    }
}
