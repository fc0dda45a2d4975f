use lakeport_types::{ErrorClass, HasClass};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the policy has {bytes} bytes; the limit is {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("the policy can't be parsed: {reason}")]
    Malformed {
        /// What the parser says, with line and column.
        reason: String,
    },
    #[error("policy version {found:?} is not supported: use \"2012-10-17\"")]
    Version { found: String },
    #[error("the policy has {found} statements; 1 to {max} are allowed")]
    Statements { found: usize, max: usize },
    #[error("statement {statement}: {reason}")]
    Statement {
        /// Its place in the document, from 1.
        statement: usize,
        reason: String,
    },
    /// An ARN of a statement, or the whole statement, can match no request.
    #[error("statement {statement}: {reason}")]
    NoMatch { statement: usize, reason: String },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        ErrorClass::InvalidInput
    }
}
