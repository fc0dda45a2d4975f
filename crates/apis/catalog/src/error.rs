//! Errors in the format of the REST specification: `{"error": {"message", "type", "code"}}`.
//!
//! The status decides what a client does next. After 409 or any other 4xx it deletes the files of
//! its commit, so these are sent only for a change that was not applied and never will be. 429
//! means that nothing was proposed, and all clients retry it. Clients treat every other error as an
//! unknown outcome.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_gateway::{AuthError, Denied, RequestInfo, VendError};
use lakeport_metadata::MetadataError;
use lakeport_metadata::control::ReadError;
use lakeport_types::{ErrorClass, HasClass};
use serde_json::json;

/// The seconds after which a client may retry. An election is over by then.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

const QUOTA_EXCEEDED: &str = "the warehouse's quota is exceeded: expire snapshots, purge tables, or raise it with \
                              `lakeport admin quota set`";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: Kind,
    /// The message is shown to users and must never contain a secret.
    pub message: String,
    /// Sent in a header.
    pub(crate) diagnostics: Vec<Diagnostic>,
}

/// The kind of an error, which determines its HTTP status and exception type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Malformed,
    /// The request is well-formed but fails validation.
    Invalid,
    TooLarge,
    Unauthenticated,
    Forbidden,
    NoSuchWarehouse,
    NoSuchNamespace,
    NoSuchTable,
    NoSuchView,
    /// A file or location does not exist.
    NoSuchFile,
    /// The metadata file that a pointer referred to is missing. Usually a concurrent commit has
    /// moved the pointer and deleted the previous file. Otherwise the table is damaged, and must
    /// not be reported as absent.
    Gone,
    NoSuchRoute,
    WrongMethod,
    /// A warehouse, namespace, table or view of this name exists.
    AlreadyExists,
    NotEmpty,
    /// A commit requirement failed, and the client should refresh the table.
    CommitFailed,
    /// A warehouse does not have the revision in `If-Match`.
    Changed,
    /// A property is both set and removed, or an idempotency key was reused.
    Contradiction,
    /// The specification has this route, but this server does not implement it.
    NotImplemented,
    /// Nothing was proposed, because a group has no leader or this node has reached a limit.
    NotNow,
    /// Nothing was proposed: the drives are full.
    Full,
    /// Nothing was proposed: the warehouse has used up its quota.
    QuotaExceeded,
    /// The change may have been made, or may still be.
    Unknown,
    /// The outcome is unknown because the request timed out.
    TimedOut,
    Internal,
}

impl Kind {
    /// Returns the HTTP status and exception type. They differ for mutating requests (`is_change`),
    /// where some clients would read 503 as an unknown outcome, and others an internal error as a
    /// definite failure.
    fn wire(self, is_change: bool) -> (u16, &'static str) {
        match self {
            Self::Malformed => (400, "BadRequestException"),
            Self::Invalid => (400, "ValidationException"),
            Self::TooLarge => (413, "PayloadTooLargeException"),
            Self::Unauthenticated => (401, "NotAuthorizedException"),
            Self::Forbidden | Self::QuotaExceeded => (403, "ForbiddenException"),
            Self::NoSuchWarehouse => (404, "NoSuchWarehouseException"),
            Self::NoSuchNamespace => (404, "NoSuchNamespaceException"),
            Self::NoSuchTable => (404, "NoSuchTableException"),
            Self::NoSuchView => (404, "NoSuchViewException"),
            Self::NoSuchFile => (404, "NotFoundException"),
            Self::NoSuchRoute => (404, "NoSuchEndpointException"),
            Self::WrongMethod => (405, "MethodNotAllowedException"),
            Self::AlreadyExists => (409, "AlreadyExistsException"),
            Self::NotEmpty => (409, "NamespaceNotEmptyException"),
            Self::Changed => (412, "PreconditionFailedException"),
            Self::CommitFailed => (409, "CommitFailedException"),
            Self::Contradiction => (422, "UnprocessableEntityException"),
            Self::NotImplemented => (501, "UnsupportedOperationException"),
            Self::NotNow if is_change => (429, "TooManyRequestsException"),
            Self::NotNow | Self::Full => (503, "ServiceUnavailableException"),
            Self::TimedOut => (504, "CommitStateUnknownException"),
            Self::Unknown => (500, "CommitStateUnknownException"),
            Self::Internal | Self::Gone if is_change => (500, "CommitStateUnknownException"),
            Self::Internal | Self::Gone => (500, "InternalServerError"),
        }
    }
}

impl Error {
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { kind, message, diagnostics: Vec::new() }
    }

    /// Adds the cause, for programs that word the remedy themselves.
    pub(crate) fn with_code(mut self, code: Code<'_>) -> Self {
        self.diagnostics.push(code.into());
        self
    }

    pub fn malformed(message: impl Into<String>) -> Self {
        Self::new(Kind::Malformed, message)
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Kind::Invalid, message)
    }

    pub(crate) fn too_large(max: usize) -> Self {
        let message = format!("the request body exceeds the limit of {max} bytes");
        Self::new(Kind::TooLarge, message)
    }

    /// Whether this refusal is replayed to a retry with the same idempotency key. Authorisation
    /// failures are not, because permissions may have been granted since.
    pub(crate) fn is_final(&self) -> bool {
        let (status, _) = self.kind.wire(true);
        (400..500).contains(&status) && !matches!(status, 401 | 403 | 429)
    }

    /// Whether the change was definitely not applied and never will be. Only then may its files be
    /// deleted.
    pub fn is_surely_not_made(&self) -> bool {
        matches!(self.kind.wire(true), (400..500 | 503, _))
    }

    pub(crate) fn status(&self, is_change: bool) -> StatusCode {
        let (status, _) = self.kind.wire(is_change);
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Builds the response. It has the error in its extensions, from which another protocol can write its own body.
    pub(crate) fn response(&self, is_change: bool) -> Response {
        let (code, kind) = self.kind.wire(is_change);
        let body = json!({"error": {"message": self.message, "type": kind, "code": code}});
        let mut response = Response::new(Body::from(body.to_string()));
        *response.status_mut() = self.status(is_change);
        response.extensions_mut().insert(self.clone());
        let headers = response.headers_mut();
        let json = HeaderValue::from_static("application/json");
        headers.insert(header::CONTENT_TYPE, json);
        if !self.diagnostics.is_empty() {
            lakeport_diagnostics::header::insert(headers, &self.diagnostics);
        }
        if matches!(self.kind, Kind::NotNow | Kind::Full) {
            headers.insert(header::RETRY_AFTER, RETRY_AFTER);
        }
        if self.kind == Kind::Unauthenticated {
            let challenge = HeaderValue::from_static("Bearer realm=\"iceberg\"");
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }

    /// Reports an outcome whose kind does not match the command. The change was applied, and the
    /// client is told that the outcome is unknown.
    pub(crate) fn unexpected(outcome: &impl std::fmt::Debug) -> Self {
        tracing::error!(?outcome, "unexpected outcome of a catalog command");
        Self::new(Kind::Unknown, UNKNOWN)
    }

    /// Translates a failure to read or write a metadata file. No pointer has moved, so the catalog
    /// is unchanged whatever happened to the file.
    pub fn of_file(error: &lakeport_object::Error, file: &str) -> Self {
        let kind = match error.class() {
            ErrorClass::NotFound => Kind::NoSuchFile,
            ErrorClass::Unavailable | ErrorClass::Throttled | ErrorClass::OutcomeUnknown => {
                Kind::NotNow
            }
            ErrorClass::OutOfSpace => Kind::Full,
            ErrorClass::QuotaExceeded => return Self::new(Kind::QuotaExceeded, QUOTA_EXCEEDED),
            _ if *error == lakeport_object::Error::ReadOnly => {
                return Self::new(Kind::Forbidden, error.to_string());
            }
            _ => Kind::Internal,
        };
        tracing::warn!(%error, file, "a metadata file can't be read or written");
        match kind {
            Kind::NoSuchFile => Self::new(kind, format!("Location does not exist: {file}")),
            Kind::Full => Self::new(kind, "no space is left for metadata"),
            Kind::NotNow => Self::new(kind, "metadata can't be read or written now, try again"),
            // For example, the file is encrypted with SSE-C.
            _ if error.class() == ErrorClass::InvalidInput => {
                Self::new(kind, format!("{file} can't be read or written: {error}"))
            }
            _ => Self::new(kind, format!("{file} can't be read or written")),
        }
    }
}

pub(crate) fn unauthenticated(error: &AuthError, info: &RequestInfo) -> Response {
    if let AuthError::TooLarge { max } = error {
        return Error::too_large(*max).response(true);
    }
    if let AuthError::Restricted { .. } = error {
        return Error::new(Kind::Forbidden, error.to_string()).response(false);
    }
    if let AuthError::TooMany { retry_after } = error {
        // Reads get 429 too, because the client is throttled and the server is available.
        let mut response = Error::new(Kind::NotNow, error.to_string()).response(true);
        let wait = HeaderValue::from(retry_after.as_secs());
        response.headers_mut().insert(header::RETRY_AFTER, wait);
        return response;
    }
    let error = match error.class() {
        ErrorClass::Unauthenticated | ErrorClass::InvalidInput | ErrorClass::Forbidden => {
            Error::new(Kind::Unauthenticated, error.to_string())
        }
        class => {
            tracing::warn!(request = %info.id, %error, "failed to authenticate a request");
            let kind = match class {
                ErrorClass::Unavailable | ErrorClass::Throttled => Kind::NotNow,
                _ => Kind::Internal,
            };
            Error::new(kind, "authentication is temporarily unavailable, try again")
        }
    };
    error.response(false)
}

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        if denied.is_unavailable {
            Self::new(Kind::NotNow, "permissions can't be checked now, try again")
        } else {
            Self::new(Kind::Forbidden, denied.to_string()).with_code(Code::DeniedByPolicy)
        }
    }
}

impl From<VendError> for Error {
    /// This is for requests that ask only for credentials, or are useless without them.
    fn from(error: VendError) -> Self {
        let kind = match error.class() {
            ErrorClass::Forbidden => Kind::Forbidden,
            ErrorClass::InvalidInput => Kind::Invalid,
            ErrorClass::Unavailable => Kind::NotNow,
            _ => Kind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<MetadataError> for Error {
    /// This is for reads and for proposals that were not made. [`crate::change`] handles the
    /// others.
    fn from(error: MetadataError) -> Self {
        tracing::warn!(%error, "the catalog can't be read or changed");
        match error.class() {
            ErrorClass::Unavailable | ErrorClass::Throttled => {
                Self::new(Kind::NotNow, "the catalog is not available now, try again")
            }
            ErrorClass::OutOfSpace => Self::new(Kind::Full, "no space is left for metadata"),
            ErrorClass::InvalidInput => Self::invalid(error.to_string()),
            ErrorClass::Forbidden => Self::new(Kind::Forbidden, error.to_string()),
            ErrorClass::OutcomeUnknown => Self::new(Kind::Unknown, UNKNOWN),
            _ => Self::new(Kind::Internal, "the catalog can't be read"),
        }
    }
}

pub(crate) const UNKNOWN: &str = "the outcome of the change is unknown: check whether it was applied \
                                  before you retry, and do not delete any files";

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        tracing::error!(%error, "the catalog can't be read");
        Self::new(Kind::Internal, "the catalog can't be read")
    }
}

impl From<lakeport_iceberg_format::Error> for Error {
    fn from(error: lakeport_iceberg_format::Error) -> Self {
        use lakeport_iceberg_format::Error as Iceberg;
        let kind = match &error {
            Iceberg::Refused { .. } | Iceberg::TooMany { .. } => Kind::Invalid,
            _ => match error.class() {
                ErrorClass::PreconditionFailed => Kind::CommitFailed,
                ErrorClass::AlreadyExists => Kind::AlreadyExists,
                ErrorClass::NotFound => Kind::NoSuchTable,
                _ => Kind::Malformed,
            },
        };
        Self::new(kind, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_metadata::Plane;
    use lakeport_types::RequestId;
    use std::time::Duration;

    /// Pins the status of each failed change, because a 4xx lets clients delete their files.
    #[test]
    fn statuses_of_failed_changes() {
        let plane = Plane::Control;
        let reason = "x";
        let check = |error: Error, status, kind, has_retry_after| {
            let response = error.response(true);
            let (_, found) = error.kind.wire(true);
            assert_eq!((response.status().as_u16(), found), (status, kind), "{error:?}");
            let retry_after = response.headers().contains_key("retry-after");
            assert_eq!(retry_after, has_retry_after, "{error:?}");
        };
        let unavailable = MetadataError::Unavailable { plane, reason };
        check(unavailable.into(), 429, "TooManyRequestsException", true);
        let full = MetadataError::OutOfSpace { plane };
        check(full.into(), 503, "ServiceUnavailableException", true);
        for unknown in [
            MetadataError::OutcomeUnknown { plane, reason },
            MetadataError::NoSuchGroup { plane },
            MetadataError::Fatal { plane, reason: reason.into() },
            MetadataError::Corrupt { plane, what: reason.into() },
        ] {
            check(unknown.into(), 500, "CommitStateUnknownException", false);
        }
        let over_quota = Error::of_file(&lakeport_object::Error::QuotaExceeded, reason);
        assert!(over_quota.message.contains("quota") && over_quota.is_surely_not_made());
        check(over_quota, 403, "ForbiddenException", false);
        let late = Error::new(Kind::TimedOut, UNKNOWN);
        check(late, 504, "CommitStateUnknownException", false);
        let stale =
            lakeport_iceberg_format::Error::Stale { action: "add-snapshot", reason: reason.into() };
        check(stale.into(), 409, "CommitFailedException", false);
        let exists = lakeport_iceberg_format::Error::AlreadyExists;
        check(exists.into(), 409, "AlreadyExistsException", false);
        let unknown_action =
            lakeport_iceberg_format::Error::UnknownAction { action: reason.into() };
        check(unknown_action.into(), 400, "BadRequestException", false);
    }

    #[test]
    fn too_many_invalid_tokens_get_retry_after() {
        let info = RequestInfo {
            id: RequestId(7),
            remote: [10, 0, 0, 1].into(),
            secure: true,
            ingress: lakeport_gateway::Ingress::Direct,
        };
        let retry_after = Duration::from_secs(10);
        let response = unauthenticated(&AuthError::TooMany { retry_after }, &info);
        assert_eq!(response.status(), 429);
        assert_eq!(response.headers()["retry-after"], "10");
    }

    #[test]
    fn unavailable_reads_get_503() {
        let error = Error::new(Kind::NotNow, "x");
        assert_eq!(error.response(false).status(), 503);
        assert!(error.response(false).headers().contains_key("retry-after"));
        assert!(!error.is_final());
        assert!(error.is_surely_not_made());
        assert!(!Error::new(Kind::TimedOut, "x").is_surely_not_made());
        assert!(Error::new(Kind::CommitFailed, "x").is_final());
        assert!(!Error::new(Kind::Unknown, "x").is_final());
    }
}
