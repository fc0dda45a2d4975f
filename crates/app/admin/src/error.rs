//! Errors of the admin API: a stable code, what is wrong, and what to do about it.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use lakeport_admin_api::{CONFIRMATION_REQUIRED, ErrorBody, ErrorResponse};
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_gateway::{AuthError, Denied, LdapError, RequestInfo};
use lakeport_metadata::MetadataError;
use lakeport_metadata::control::ReadError;
use lakeport_proto::control::{Reason, Refused};
use lakeport_types::{ErrorClass, HasClass};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {}", body.code, body.message)]
pub struct AdminError {
    class: ErrorClass,
    body: Box<ErrorBody>,
}

impl AdminError {
    pub fn new(class: ErrorClass, code: &str, message: impl Into<String>) -> Self {
        let body =
            ErrorBody { code: code.to_owned(), message: message.into(), ..ErrorBody::default() };
        Self { class, body: Box::new(body) }
    }

    /// What a change was based on has changed.
    pub fn stale(subject: &str) -> Self {
        Self::new(
            ErrorClass::PreconditionFailed,
            "Changed",
            format!("{subject} was modified concurrently"),
        )
    }

    /// Says what has changed since the revision that the request required.
    #[must_use]
    pub(crate) fn with_changes(mut self, changes: Vec<String>) -> Self {
        /// The message has the first ones, for clients that print nothing else.
        const IN_MESSAGE: usize = 5;
        let first = changes[..changes.len().min(IN_MESSAGE)].join("; ");
        let more = if changes.len() > IN_MESSAGE { "; and more" } else { "" };
        self.body.message = format!("{}: {first}{more}", self.body.message);
        self.body.changes = changes;
        self.with_remedy("read it again, and repeat your change if you still want it")
    }

    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<String>) -> Self {
        self.body.remedy = remedy.into();
        self
    }

    /// Sets the remedy unless there is a more specific one already.
    #[must_use]
    pub(crate) fn or_remedy(self, remedy: &str) -> Self {
        if self.body.remedy.is_empty() { self.with_remedy(remedy) } else { self }
    }

    /// Adds the cause, for programs that word the remedy themselves.
    #[must_use]
    pub(crate) fn with_code(mut self, code: Code<'_>) -> Self {
        self.body.diagnostics.push(code.into());
        self
    }

    /// Names the item of an applied configuration that the message is about.
    #[must_use]
    pub(crate) fn at(self, path: &str) -> Self {
        self.about(path).with_code(Code::InConfiguration { path })
    }

    /// Names what the message is about.
    #[must_use]
    pub(crate) fn about(mut self, subject: &str) -> Self {
        self.body.message = format!("{subject}: {}", self.body.message);
        self
    }

    /// Whether a command was refused because what it was based on has changed.
    pub(crate) fn is_stale(&self) -> bool {
        self.body.code == "Changed"
    }

    pub fn body(&self) -> &ErrorBody {
        &self.body
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorClass::InvalidInput, "InvalidArgument", message)
    }

    /// A temporary failure: the same request may succeed later.
    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorClass::Unavailable, "Unavailable", message)
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(ErrorClass::Internal, "Internal", message)
    }

    pub(crate) fn limit_reached(detail: &str) -> Self {
        let message = format!("limit reached: {detail}");
        Self::new(ErrorClass::InvalidInput, "LimitReached", message)
    }

    pub(crate) fn no_such(code: &str, what: &str, name: &str) -> Self {
        let message = format!("there is no {what} '{name}'");
        Self::new(ErrorClass::NotFound, code, message)
    }

    /// The state machine's no, in words.
    pub(crate) fn refused(refused: &Refused, subject: &str) -> Self {
        let reason = refused.reason();
        let (class, code, message) = match reason {
            Reason::NoSuchShare => return Self::no_such("NoSuchShare", "share", subject),
            Reason::NoSuchSchema | Reason::NoSuchTable => (
                ErrorClass::NotFound,
                "NoSuchTable",
                format!("share '{subject}' has no such table: {}", refused.detail),
            ),
            Reason::NoSuchToken | Reason::NoSuchRecipient => {
                return Self::no_such("NoSuchToken", "token", subject);
            }
            Reason::NoSuchUser => return Self::no_such("NoSuchUser", "user", subject),
            Reason::NoSuchGroup => (ErrorClass::NotFound, "NoSuchGroup", refused.detail.clone()),
            Reason::NoSuchPolicy => (
                ErrorClass::NotFound,
                "NoSuchPolicy",
                format!("there is no policy: {}", refused.detail),
            ),
            Reason::NoSuchIdentityProvider => {
                return Self::no_such("NoSuchIdentityProvider", "identity provider", subject);
            }
            Reason::NoSuchAccessKey => {
                return Self::no_such("NoSuchAccessKey", "access key", subject);
            }
            Reason::NoSuchNode | Reason::NoSuchDrive => {
                (ErrorClass::NotFound, "NotFound", format!("{subject}: it no longer exists"))
            }
            Reason::WrongState => (
                ErrorClass::PreconditionFailed,
                "WrongState",
                format!("{subject}: {}", refused.detail),
            ),
            Reason::AlreadyExists | Reason::TableExists => (
                ErrorClass::AlreadyExists,
                "AlreadyExists",
                format!("'{subject}' already exists: {}", refused.detail),
            ),
            Reason::StaleRevision => return Self::stale(&format!("'{subject}'")),
            Reason::ReadOnly => return MetadataError::ReadOnly.into(),
            Reason::InUse => (
                ErrorClass::PreconditionFailed,
                "InUse",
                format!("'{subject}' is in use: {}", refused.detail),
            ),
            Reason::LimitReached => return Self::limit_reached(&refused.detail),
            _ => (
                ErrorClass::InvalidInput,
                "InvalidArgument",
                format!("'{subject}' was refused: {}", refused.detail),
            ),
        };
        Self::new(class, code, message)
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self.class {
            ErrorClass::NotFound => StatusCode::NOT_FOUND,
            ErrorClass::AlreadyExists => StatusCode::CONFLICT,
            // Clients take 412 for a stale revision.
            ErrorClass::PreconditionFailed if self.body.code == CONFIRMATION_REQUIRED => {
                StatusCode::CONFLICT
            }
            ErrorClass::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
            ErrorClass::InvalidInput => StatusCode::BAD_REQUEST,
            ErrorClass::Unauthenticated => StatusCode::UNAUTHORIZED,
            ErrorClass::Forbidden | ErrorClass::QuotaExceeded => StatusCode::FORBIDDEN,
            ErrorClass::Throttled => StatusCode::TOO_MANY_REQUESTS,
            ErrorClass::Unavailable | ErrorClass::OutcomeUnknown => StatusCode::SERVICE_UNAVAILABLE,
            ErrorClass::OutOfSpace => StatusCode::INSUFFICIENT_STORAGE,
            ErrorClass::NotImplemented => StatusCode::NOT_IMPLEMENTED,
            ErrorClass::Corruption | ErrorClass::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl HasClass for AdminError {
    fn class(&self) -> ErrorClass {
        self.class
    }
}

impl IntoResponse for AdminError {
    fn into_response(mut self) -> Response {
        self.body.diagnostics.extend(Diagnostic::find_in(&[&self.body.message]));
        if self.status().is_server_error() {
            tracing::warn!(error = %self, "admin request failed");
        }
        (self.status(), Json(ErrorResponse { error: *self.body })).into_response()
    }
}

impl From<Denied> for AdminError {
    fn from(denied: Denied) -> Self {
        if denied.is_unavailable {
            return Self::unavailable("permissions can't be checked now");
        }
        Self::new(ErrorClass::Forbidden, "AccessDenied", denied.to_string())
            .with_remedy("ask an administrator for a policy that allows the action")
            .with_code(Code::DeniedByPolicy)
    }
}

impl From<MetadataError> for AdminError {
    fn from(error: MetadataError) -> Self {
        let class = error.class();
        let code = match class {
            ErrorClass::OutcomeUnknown => "OutcomeUnknown",
            ErrorClass::Unavailable => "Unavailable",
            ErrorClass::OutOfSpace => "StorageFull",
            ErrorClass::Forbidden => "ReadOnlyStandby",
            _ => "Internal",
        };
        Self::new(class, code, error.to_string())
    }
}

impl From<ReadError> for AdminError {
    fn from(error: ReadError) -> Self {
        MetadataError::from(error).into()
    }
}

impl From<AuthError> for AdminError {
    fn from(error: AuthError) -> Self {
        of_auth(&error)
    }
}

impl From<LdapError> for AdminError {
    fn from(error: LdapError) -> Self {
        let code = match &error {
            LdapError::Auth(error) => return of_auth(error),
            LdapError::Config(_) | LdapError::StatusHidden(_) => {
                return Self::invalid(error.to_string());
            }
            LdapError::NotConfigured => "LdapNotConfigured",
            LdapError::Unavailable(_) | LdapError::NotRecorded(_) => "LdapUnavailable",
            LdapError::InvalidCredentials | LdapError::Refused(_) => "AccessDenied",
        };
        Self::new(error.class(), code, error.to_string())
    }
}

impl From<lakeport_object::Error> for AdminError {
    fn from(error: lakeport_object::Error) -> Self {
        of_storage(error)
    }
}

/// An error of the engine, the KMS or the lifecycle job.
pub(crate) fn of_storage(error: impl HasClass + std::fmt::Display) -> AdminError {
    let code = match error.class() {
        ErrorClass::NotFound => "NotFound",
        ErrorClass::AlreadyExists => "AlreadyExists",
        ErrorClass::InvalidInput => "InvalidArgument",
        ErrorClass::OutcomeUnknown => "OutcomeUnknown",
        ErrorClass::Unavailable | ErrorClass::Throttled => "Unavailable",
        ErrorClass::OutOfSpace => "StorageFull",
        ErrorClass::QuotaExceeded => "QuotaExceeded",
        _ => "Internal",
    };
    AdminError::new(error.class(), code, error.to_string())
}

pub(crate) fn of_auth(error: &AuthError) -> AdminError {
    let code = match error {
        AuthError::UnknownKey => "InvalidAccessKeyId",
        AuthError::SignatureMismatch => "SignatureDoesNotMatch",
        AuthError::TimeSkewed => "RequestTimeTooSkewed",
        AuthError::Missing => "MissingCredentials",
        AuthError::Unavailable(_) => "Unavailable",
        AuthError::TooLarge { .. } => "TooLarge",
        _ => "InvalidCredentials",
    };
    AdminError::new(error.class(), code, error.to_string())
}

pub(crate) fn auth_error(error: &AuthError, _: &RequestInfo) -> Response {
    let mut response = of_auth(error).into_response();
    if let AuthError::TooLarge { .. } = error {
        *response.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
    }
    response
}
