use lakeport_types::{ErrorClass, HasClass};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("there is no master key '{0}': create it with `lakeport admin kms create ALIAS {0}`")]
    NoSuchKey(String),
    #[error("master key '{0}' already exists")]
    Exists(String),
    #[error(
        "the name of a master key has up to 128 letters, digits, '.', '_' and '-', and starts with a letter or digit"
    )]
    InvalidName,
    /// The KMS responds, and lacks a version that the store needs. The text is for operators.
    #[error("{0}")]
    Missing(String),
    /// The operator gave up the version that this needs.
    #[error(
        "the object's version of master key '{0}' was declared lost: delete the object, or upload it again"
    )]
    Forgotten(String),
    /// It may work later. The text is for operators: it can have paths and addresses.
    #[error("the KMS is unavailable: {0}")]
    Unavailable(String),
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NoSuchKey(_) | Self::InvalidName | Self::Forgotten(_) => ErrorClass::InvalidInput,
            Self::Exists(_) => ErrorClass::AlreadyExists,
            Self::Missing(_) | Self::Unavailable(_) => ErrorClass::Unavailable,
        }
    }
}
