//! Errors as recipients see them: `{"errorCode","message"}`.

use crate::renumber;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_gateway::{AuthError, RequestInfo};
use lakeport_metadata::MetadataError;
use lakeport_metadata::control::{ReadError, SharedTable, TableSource};
use lakeport_sharing_history::ResolvedTable;
use lakeport_types::{ErrorClass, HasClass};
use serde::Serialize;

/// Exactly what clients compare with.
pub(crate) const JSON: &str = "application/json; charset=utf-8";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Error {
    pub status: StatusCode,
    pub code: &'static str,
    pub message: String,
    /// Sent in a header. They must say nothing that the message withholds.
    diagnostics: Vec<Diagnostic>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Body_<'a> {
    error_code: &'a str,
    message: &'a str,
}

impl Error {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), diagnostics: Vec::new() }
    }

    fn with_code(mut self, code: Code<'_>) -> Self {
        self.diagnostics.push(code.into());
        self
    }

    pub(crate) fn parameter(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_PARAMETER_VALUE", message)
    }

    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "MALFORMED_REQUEST", message)
    }

    pub(crate) fn too_large(max: usize) -> Self {
        let message = format!("the request body exceeds the limit of {max} bytes");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "MALFORMED_REQUEST", message)
    }

    /// Something this table or client can't do.
    pub(crate) fn unsupported(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "UNSUPPORTED_OPERATION", message)
    }

    /// Absent or not granted: nobody is told which.
    pub(crate) fn absent(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "RESOURCE_DOES_NOT_EXIST", message)
    }

    /// As [`Self::of_table`], with the version numbers that the recipient sees.
    pub(crate) fn of_read(table: &ResolvedTable, error: lakeport_table_read::Error) -> Self {
        Self::of_table(table, renumber::for_recipient(error, table.offset.get()))
    }

    /// An error of a table, without the paths, column names and values that a restricted one may withhold. The log has them.
    pub(crate) fn of_table(table: &SharedTable, error: lakeport_table_read::Error) -> Self {
        use lakeport_table_read::Error as Table;
        let schema = &table.schema;
        let name = &table.name;
        match error {
            // Whatever has its name by now is not shared.
            Table::NotATable { .. } if matches!(table.source, TableSource::Uniform(_)) => {
                tracing::warn!(table = %table.id, "a shared table was removed from the catalog");
                Self::absent(format!(
                    "the source table of '{schema}.{name}' was removed: ask its provider to share it again"
                ))
            }
            Table::Unsupported { .. }
            | Table::Inaccessible { .. }
            | Table::UnreadableColumns { .. }
                if table.restrictions().withholds_columns_or_rows() =>
            {
                tracing::warn!(table = %name, %error, "a restricted table can't be read");
                let what = "ask its provider, whose server log has the cause".to_owned();
                Table::Unsupported { what }.into()
            }
            Table::OutsidePath { .. } if matches!(table.source, TableSource::Uniform(_)) => {
                tracing::warn!(table = %name, %error, "a shared table refers to files outside its locations");
                Self::unsupported(
                    "the shared table has files outside its locations; ask its provider to allow their folder with \
                     `lakeport table location add`",
                )
            }
            Table::InvalidView { what } => {
                let what = format!("'{schema}.{name}': {what}");
                Table::InvalidView { what }.into()
            }
            error => error.into(),
        }
    }

    /// A table that is shared by name has a successor, which the share will have in a moment.
    pub(crate) fn being_replaced() -> Self {
        let message = "the table is being replaced, try again";
        Self::internal(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(crate) fn view_closed(table: &SharedTable) -> Self {
        let schema = table.schema.as_str();
        let table = table.name.as_str();
        let message = format!(
            "'{schema}.{table}' is closed, because its view or the view's table has changed: ask its provider"
        );
        Self::unsupported(message).with_code(Code::ViewChanged { schema, table })
    }

    pub(crate) fn access_changed() -> Self {
        let message = "your access changed during the request, try again";
        Self::internal(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// A path that is there, with a method that is not.
    pub(crate) fn wrong_method() -> Self {
        let message = "this method is not available at this path";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "MALFORMED_REQUEST", message)
    }

    /// Part of the protocol, but not of this server.
    pub(crate) fn not_implemented(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, "NOT_IMPLEMENTED", message)
    }

    /// A bug of the server, which has been logged.
    pub(crate) fn panicked() -> Self {
        Self::of_class(ErrorClass::Internal)
    }

    pub(crate) fn internal(status: StatusCode, message: impl Into<String>) -> Self {
        Self::new(status, "INTERNAL_ERROR", message)
    }

    fn of_class(class: ErrorClass) -> Self {
        match class {
            ErrorClass::Unavailable | ErrorClass::OutcomeUnknown => Self::internal(
                StatusCode::SERVICE_UNAVAILABLE,
                "the service is temporarily unavailable, try again",
            ),
            ErrorClass::Throttled => Self::new(
                StatusCode::TOO_MANY_REQUESTS,
                "RESOURCE_EXHAUSTED",
                "too many requests, try again",
            ),
            _ => Self::internal(StatusCode::INTERNAL_SERVER_ERROR, "internal error"),
        }
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self.status {
            StatusCode::NOT_FOUND => ErrorClass::NotFound,
            StatusCode::TOO_MANY_REQUESTS => ErrorClass::Throttled,
            StatusCode::SERVICE_UNAVAILABLE => ErrorClass::Unavailable,
            status if status.is_client_error() => ErrorClass::InvalidInput,
            _ => ErrorClass::Internal,
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let body = Body_ { error_code: self.code, message: &self.message };
        let mut response = json(self.status, &body);
        lakeport_diagnostics::header::insert(response.headers_mut(), &self.diagnostics);
        if self.status == StatusCode::TOO_MANY_REQUESTS {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    let text = serde_json::to_vec(body).unwrap_or_default();
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

pub(crate) fn unauthenticated(error: &AuthError, info: &RequestInfo) -> Response {
    let answer = match error.class() {
        _ if matches!(error, AuthError::StaleStandby) => AuthError::StaleStandby.into(),
        _ if matches!(error, AuthError::Restricted { .. }) => {
            Error::new(StatusCode::FORBIDDEN, "PERMISSION_DENIED", error.to_string())
        }
        _ if matches!(error, AuthError::Rejected(_)) => {
            Error::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", error.to_string())
        }
        _ if matches!(error, AuthError::Missing) => {
            Error::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", "a bearer token is required")
                .with_code(Code::MissingToken)
        }
        ErrorClass::Unauthenticated | ErrorClass::InvalidInput | ErrorClass::Forbidden => {
            let message = match error {
                AuthError::Expired => "the bearer token has expired",
                _ => "the bearer token is not valid",
            };
            Error::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", message)
        }
        class => {
            tracing::warn!(request = %info.id, %error, "failed to verify a bearer token");
            Error::of_class(class)
        }
    };
    let needs_token = answer.status == StatusCode::UNAUTHORIZED;
    let mut response = answer.into_response();
    if needs_token {
        let challenge = HeaderValue::from_static("Bearer realm=\"delta-sharing\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

impl From<MetadataError> for Error {
    fn from(error: MetadataError) -> Self {
        tracing::warn!(%error, "failed to read share metadata");
        Self::of_class(error.class())
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        tracing::error!(%error, "failed to read share metadata");
        Self::of_class(error.class())
    }
}

impl From<AuthError> for Error {
    fn from(error: AuthError) -> Self {
        if matches!(error, AuthError::StaleStandby) {
            return Self::internal(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
        }
        tracing::error!(%error, "failed to sign file URLs");
        match error.class() {
            class @ (ErrorClass::Unavailable | ErrorClass::Throttled) => Self::of_class(class),
            _ => Self::of_class(ErrorClass::Internal),
        }
    }
}

impl From<lakeport_table_read::Error> for Error {
    /// Recipients don't learn where a table lies; the log has it.
    fn from(error: lakeport_table_read::Error) -> Self {
        use lakeport_table_read::{Error as Table, StoreError};
        match &error {
            Table::NoSuchVersion { .. }
            | Table::CleanedUp { .. }
            | Table::NoChangeData { .. }
            | Table::TooManyVersions { .. }
            | Table::Expired { .. }
            | Table::FilesDeleted { .. }
            | Table::RowsErased { .. }
            | Table::FilesOverwritten { .. }
            | Table::ChangesUnavailable { .. }
            | Table::ChangesExpired { .. }
            | Table::NoSuchTimestamp { .. } => Self::parameter(error.to_string()),
            Table::Parameter { .. } => {
                forbidden(error.to_string()).with_code(Code::RecipientAttributeNeeded)
            }
            Table::Replaced => Self::absent(error.to_string()),
            Table::BeingReplaced => Self::being_replaced(),
            Table::NotPublished { .. } => {
                Self::absent(error.to_string()).with_code(Code::TableNotPublished)
            }
            Table::NotATable { .. } | Table::Store(StoreError::NotFound { .. }) => {
                tracing::warn!(%error, "a shared table was not found in storage");
                Self::absent("the shared table has no data")
            }
            Table::Unsupported { .. }
            | Table::Inaccessible { .. }
            | Table::CopyRefused { .. }
            | Table::UnreadableColumns { .. } => Self::unsupported(error.to_string()),
            Table::Store(StoreError::Refused { .. }) => {
                tracing::warn!(%error, "a shared table can't be read");
                Self::unsupported(
                    "the shared table can't be read because of its encryption; ask its provider, whose server log has the cause",
                )
            }
            Table::InvalidView { .. } => {
                tracing::warn!(%error, "a shared table is closed");
                Self::unsupported(
                    "the shared table is closed at this version: its schema no longer matches the columns or \
                     filters that it is shared with; ask its provider to set them again",
                )
                .with_code(Code::TableClosed)
            }
            Table::InvalidLog { .. } => {
                tracing::warn!(%error, "a shared table has invalid metadata");
                Self::unsupported(
                    "the shared table can't be read: its log is invalid; ask its provider, whose \
                     server log has the cause",
                )
            }
            Table::InvalidMetadata { .. } => {
                tracing::warn!(%error, "a shared table has invalid metadata");
                Self::unsupported(
                    "the shared table can't be read: its metadata is invalid; ask its provider, whose server log has the \
                     cause. If an earlier version lacks a file, reload the table, and give a stream a new checkpoint",
                )
            }
            Table::Undecodable { .. } => {
                tracing::warn!(%error, "a file of a shared table can't be decoded");
                Self::unsupported(
                    "the shared table can't be read: one of its files is damaged, or too large for the server; ask its \
                     provider, whose server log names the file",
                )
            }
            Table::OutsidePath { .. } => {
                tracing::warn!(%error, "a shared table refers to files outside its location");
                Self::unsupported(
                    "the shared table refers to files outside of its own folder, as a shallow clone does: these \
                     can't be shared",
                )
            }
            _ => {
                tracing::warn!(%error, "a shared table can't be read now");
                Self::of_class(error.class())
            }
        }
    }
}

pub(crate) fn forbidden(message: impl Into<String>) -> Error {
    Error::new(StatusCode::FORBIDDEN, "PERMISSION_DENIED", message)
}
