use lakeport_types::{ErrorClass, HasClass};

/// Why a policy document is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Longer than any document may be.
    #[error("the policy has {bytes} bytes; the limit is {max}")]
    TooLarge {
        bytes: usize,
        /// Largest size.
        max: usize,
    },
    /// Not JSON of a policy's shape, or with a field that policies don't have.
    #[error("the policy can't be parsed: {reason}")]
    Malformed {
        /// What the parser says, with line and column.
        reason: String,
    },
    /// A version of the language that is not spoken here.
    #[error("policy version {found:?} is not supported: use \"2012-10-17\"")]
    Version {
        /// The version found.
        found: String,
    },
    /// More statements than are evaluated.
    #[error("the policy has {found} statements; 1 to {max} are allowed")]
    Statements {
        /// How many there are.
        found: usize,
        /// Most allowed.
        max: usize,
    },
    /// A statement that says too little, too much or something unknown.
    #[error("statement {statement}: {reason}")]
    Statement {
        /// Its place in the document, from 1.
        statement: usize,
        /// What is wrong.
        reason: String,
    },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        ErrorClass::InvalidInput
    }
}
