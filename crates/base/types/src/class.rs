/// What a caller may do about an error. Every crate's error maps to one of these, and only the
/// HTTP APIs turn one into wire form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
#[display("{}", self.as_str())]
pub enum ErrorClass {
    /// The named thing does not exist: an answer read at its source, never a guess.
    NotFound,
    AlreadyExists,
    /// A condition the caller named does not hold; nothing was changed.
    PreconditionFailed,
    /// The request can never succeed as it stands.
    InvalidInput,
    /// No valid proof of identity.
    Unauthenticated,
    /// Known identity, not allowed.
    Forbidden,
    /// A limit is reached; retry later.
    Throttled,
    /// Not now; nothing was changed. Retry is safe.
    Unavailable,
    /// The change may or may not have happened. Never to be reported as a failure.
    OutcomeUnknown,
    /// Bytes are not what was written.
    Corruption,
    /// No space is left for this kind of write.
    OutOfSpace,
    /// The write does not fit into a quota; nothing was changed. Only freeing space or a larger quota helps.
    QuotaExceeded,
    /// A known operation that this version does not offer.
    NotImplemented,
    /// A broken expectation of our own.
    Internal,
}

impl ErrorClass {
    /// Whether the same request may succeed later without change.
    pub fn is_retryable(self) -> bool {
        matches!(self, Self::Throttled | Self::Unavailable | Self::OutcomeUnknown)
    }

    /// Stable name for logs and metric labels.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotFound => "not_found",
            Self::AlreadyExists => "already_exists",
            Self::PreconditionFailed => "precondition_failed",
            Self::InvalidInput => "invalid_input",
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden => "forbidden",
            Self::Throttled => "throttled",
            Self::Unavailable => "unavailable",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::Corruption => "corruption",
            Self::OutOfSpace => "out_of_space",
            Self::QuotaExceeded => "quota_exceeded",
            Self::NotImplemented => "not_implemented",
            Self::Internal => "internal",
        }
    }
}

/// Implemented by every crate's error type.
pub trait HasClass: std::error::Error {
    fn class(&self) -> ErrorClass;
}

/// Marks the error of a failed read of the store's own state. A crate that does not depend on that state converts such
/// errors by this trait, so that `?` works in the crates that use both.
pub trait UnreadableState: std::error::Error {}
