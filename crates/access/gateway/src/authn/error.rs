//! Why an identity was not proven.

use crate::authn::principal::RecipientInfo;
use lakeport_metadata::MetadataError;
use lakeport_metadata::control::ReadError;
use lakeport_types::{ErrorClass, HasClass};
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    #[error("the request has no credentials")]
    Missing,
    #[error("malformed credentials: {0}")]
    Malformed(&'static str),
    /// No such access key, or it is disabled.
    #[error("the access key does not exist or is disabled")]
    UnknownKey,
    #[error("the signature does not match the request")]
    SignatureMismatch,
    #[error("the request time is more than 15 minutes from the server time: check both clocks")]
    TimeSkewed,
    #[error("the credentials have expired")]
    Expired,
    /// Not a token of this store, or one that was removed.
    #[error("the bearer token is not valid")]
    InvalidToken,
    /// A JWT that is not accepted, with the reason.
    #[error("the bearer token is not valid: {0}")]
    Rejected(&'static str),
    /// A valid credential of a recipient that may not use it now, or from there.
    #[error("{}", why.message(recipient))]
    Restricted { recipient: Box<RecipientInfo>, why: Restriction },
    /// This kind of credential is not accepted on the way that the request came.
    #[error("{0}")]
    WrongIngress(&'static str),
    #[error("the permission for this request was revoked")]
    Withdrawn,
    #[error("the identity provider that issued the token can't be reached")]
    ProviderUnreachable,
    /// Too many tokens that were none came from the client's address, and this one is none by what is known here.
    /// Nobody was asked whether that is still so.
    #[error("too many invalid tokens came from this address, try again later")]
    TooMany {
        /// How long to wait, in whole seconds.
        retry_after: Duration,
    },
    #[error("the request body exceeds the limit of {max} bytes")]
    TooLarge {
        /// Longest body, in bytes.
        max: usize,
    },
    /// This standby may have missed a revocation.
    #[error(
        "this server is a standby that is not up to date, or was promoted before it was: try again later, or ask the provider"
    )]
    StaleStandby,
    /// Control state could not be confirmed.
    #[error("authentication is temporarily unavailable, try again")]
    Unavailable(#[from] MetadataError),
    #[error("authentication failed with an internal error: {0}")]
    Unreadable(#[from] ReadError),
    #[error(transparent)]
    Sealed(#[from] crate::SealError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restriction {
    Suspended,
    /// The client is outside its address ranges.
    Address,
}

impl Restriction {
    fn message(self, recipient: &RecipientInfo) -> String {
        match self {
            Self::Suspended => {
                "this recipient is suspended: ask the data provider to resume it".to_owned()
            }
            Self::Address => format!(
                "this recipient may not connect from {}: ask the data provider to allow the address",
                recipient.address
            ),
        }
    }
}

impl HasClass for AuthError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Malformed(_) | Self::TooLarge { .. } => ErrorClass::InvalidInput,
            Self::Unavailable(_) | Self::ProviderUnreachable | Self::StaleStandby => {
                ErrorClass::Unavailable
            }
            Self::TooMany { .. } => ErrorClass::Throttled,
            Self::Unreadable(error) => error.class(),
            Self::Sealed(_) => ErrorClass::Internal,
            Self::TimeSkewed
            | Self::Withdrawn
            | Self::WrongIngress(_)
            | Self::Restricted { .. } => ErrorClass::Forbidden,
            _ => ErrorClass::Unauthenticated,
        }
    }
}
