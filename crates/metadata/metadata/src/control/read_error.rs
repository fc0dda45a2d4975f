use crate::client::{MetadataError, Plane};
use crate::machine::ApplyError;
use lakeport_types::{ErrorClass, HasClass, UnreadableState};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("failed to read cluster metadata: {0}")]
    Kv(#[from] lakeport_kv::Error),
    #[error("corrupt {what} in the cluster metadata")]
    Corrupt { what: &'static str, key: Vec<u8> },
}

impl HasClass for ReadError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Kv(e) => e.class(),
            Self::Corrupt { .. } => ErrorClass::Corruption,
        }
    }
}

impl UnreadableState for ReadError {}

impl From<ReadError> for ApplyError {
    fn from(e: ReadError) -> Self {
        match e {
            ReadError::Kv(e) => Self::Kv(e),
            ReadError::Corrupt { what, key } => Self::corrupt_row(what, &key),
        }
    }
}

impl From<ReadError> for MetadataError {
    fn from(e: ReadError) -> Self {
        let plane = Plane::Control;
        match e {
            ReadError::Corrupt { what, .. } => Self::Corrupt { plane, what: what.to_owned() },
            ReadError::Kv(e) if e.class() == ErrorClass::Corruption => {
                Self::Corrupt { plane, what: e.to_string() }
            }
            ReadError::Kv(e) => Self::Fatal { plane, reason: e.to_string() },
        }
    }
}
