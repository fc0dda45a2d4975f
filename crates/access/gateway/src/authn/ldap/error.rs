use crate::authn::error::AuthError;
use lakeport_metadata::MetadataError;
use lakeport_metadata::control::ReadError;
use lakeport_types::{ErrorClass, HasClass};

#[derive(Debug, thiserror::Error)]
pub enum LdapError {
    #[error("LDAP sign-in is not configured, or is disabled")]
    NotConfigured,
    #[error("the LDAP configuration is invalid: {0}")]
    Config(String),
    /// The directory gave no answer that can be used.
    #[error("the LDAP directory is unavailable: {0}")]
    Unavailable(String),
    #[error(
        "the lookup account can't read userAccountControl of {0:?}, so it can't tell whether that account is disabled: \
         give it the permission \"Read account restrictions\" on users"
    )]
    StatusHidden(String),
    #[error("the LDAP user name or password is incorrect, or the account is disabled")]
    InvalidCredentials,
    /// The password is correct, but the user may not sign in.
    #[error("{0}")]
    Refused(&'static str),
    #[error("the LDAP user can't be recorded: {0}")]
    NotRecorded(String),
    #[error(transparent)]
    Auth(#[from] AuthError),
}

impl From<ReadError> for LdapError {
    fn from(error: ReadError) -> Self {
        Self::Auth(error.into())
    }
}

impl From<MetadataError> for LdapError {
    fn from(error: MetadataError) -> Self {
        Self::Auth(error.into())
    }
}

impl HasClass for LdapError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NotConfigured | Self::Config(_) | Self::StatusHidden(_) => {
                ErrorClass::InvalidInput
            }
            Self::Unavailable(_) | Self::NotRecorded(_) => ErrorClass::Unavailable,
            Self::InvalidCredentials => ErrorClass::Unauthenticated,
            Self::Refused(_) => ErrorClass::Forbidden,
            Self::Auth(error) => error.class(),
        }
    }
}
