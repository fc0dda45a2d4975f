use bytes::Bytes;
use futures::Stream;
use lakeport_types::{ErrorClass, HasClass};
use std::pin::Pin;

/// Bytes that a client sends, in pieces of any size.
pub type BodyStream = Pin<Box<dyn Stream<Item = Result<Bytes, BodyError>> + Send>>;

/// Why a body did not come to its end. Whatever it is, nothing of the body becomes visible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the client disconnected")]
    ClientGone,
    /// The client sent nothing for too long, or next to nothing for longer.
    #[error("the client stopped sending")]
    Idle,
    #[error("the body is malformed: {what}")]
    Malformed { what: String },
    #[error("the file is larger than the policy's content-length-range allows")]
    TooLarge,
    #[error("the file is smaller than the policy's content-length-range allows")]
    TooSmall,
    #[error("a chunk signature of the body is invalid")]
    BadSignature,
    #[error("the body does not match its signed hash")]
    NotAsSigned,
    /// Whoever sends it may do so no longer.
    #[error("write permission was revoked during the upload")]
    NotAllowed,
    /// Nobody can say now whether whoever sends it still may.
    #[error("write permission could not be confirmed during the upload")]
    Unconfirmed,
    /// The bytes come from this store itself (a copy), and can't be read.
    #[error("the source can't be read: {what}")]
    Source { what: String, class: ErrorClass },
}

impl HasClass for BodyError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::ClientGone
            | Self::Idle
            | Self::TooLarge
            | Self::TooSmall
            | Self::Malformed { .. }
            | Self::NotAsSigned => ErrorClass::InvalidInput,
            Self::BadSignature | Self::NotAllowed => ErrorClass::Forbidden,
            Self::Unconfirmed => ErrorClass::Unavailable,
            Self::Source { class, .. } => *class,
        }
    }
}

pub fn body_of(bytes: impl Into<Bytes>) -> BodyStream {
    let bytes = bytes.into();
    Box::pin(futures::stream::iter((!bytes.is_empty()).then_some(Ok(bytes))))
}
