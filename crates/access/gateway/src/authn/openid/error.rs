//! Why a token of an identity provider is not taken.

use crate::authn::error::AuthError;
use lakeport_metadata::MetadataError;
use lakeport_metadata::control::ReadError;
use lakeport_types::{ErrorClass, HasClass};

#[derive(Debug, thiserror::Error)]
pub enum WebIdentityError {
    /// It is malformed, forged, or for somebody else.
    #[error("the web identity token is not valid: {0}")]
    Invalid(&'static str),
    #[error("the web identity token has expired")]
    Expired,
    #[error("the identity provider that issued the token can't be reached")]
    ProviderUnreachable,
    /// It is good, and gives nothing here.
    #[error("the web identity token grants no permissions: {0}")]
    NoRights(&'static str),
    /// Nobody was asked about it, or control state can't be.
    #[error(transparent)]
    Unchecked(#[from] AuthError),
}

impl WebIdentityError {
    /// Whether somebody was claimed and not proven, or is not let in. One whose time is over was good once.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::NoRights(_))
    }

    /// The label of the metric.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Invalid(_) | Self::NoRights(_) => "refused",
            Self::Expired => "expired",
            Self::Unchecked(AuthError::TooMany { .. }) => "throttled",
            Self::ProviderUnreachable | Self::Unchecked(_) => "unavailable",
        }
    }
}

impl From<MetadataError> for WebIdentityError {
    fn from(error: MetadataError) -> Self {
        Self::Unchecked(error.into())
    }
}

impl From<ReadError> for WebIdentityError {
    fn from(error: ReadError) -> Self {
        Self::Unchecked(error.into())
    }
}

impl HasClass for WebIdentityError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Invalid(_) | Self::Expired => ErrorClass::Unauthenticated,
            Self::ProviderUnreachable => ErrorClass::Unavailable,
            Self::NoRights(_) => ErrorClass::Forbidden,
            Self::Unchecked(error) => error.class(),
        }
    }
}

/// Where such a token is a bearer token like any other.
impl From<WebIdentityError> for AuthError {
    fn from(error: WebIdentityError) -> Self {
        match error {
            WebIdentityError::Invalid(_) | WebIdentityError::NoRights(_) => Self::InvalidToken,
            WebIdentityError::Expired => Self::Expired,
            WebIdentityError::ProviderUnreachable => Self::ProviderUnreachable,
            WebIdentityError::Unchecked(error) => error,
        }
    }
}
