//! The catalog's errors in Unity's two formats: `{error_code, message}`, and `{error: {message, type, code}}` below `/delta/v1`.

use crate::routes::{BASE, VERSION};
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use lakeport_catalog::extension::{Error, Kind};
use serde_json::{Value, json};

pub(crate) fn managed() -> Error {
    Error::invalid(
        "Lakeport has no catalog-managed tables or commits. Create an external table: give it a location, such as \
         LOCATION 's3://WAREHOUSE/FOLDER', and no delta.feature.catalogManaged. To replace a table's rows, use INSERT OVERWRITE",
    )
}

/// Writes the body of an error response again. Its status and headers stay.
pub(crate) async fn translate(request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let mut response = next.run(request).await;
    let Some(mut error) = response.extensions_mut().remove::<Error>() else {
        return response;
    };
    if error.kind == Kind::NoSuchRoute {
        error.message = format!(
            "there is no endpoint {path}. Lakeport serves catalogs, schemas, external Delta tables and their credentials \
             below {BASE}{VERSION}, and the client's URL must end in {BASE}"
        );
    }
    let route = path.strip_prefix(BASE).and_then(|path| path.strip_prefix(VERSION));
    let route = route.unwrap_or_default();
    let status = response.status();
    // Clients of `/delta/v1` tell a missing route from a missing table by the format.
    let body = if route.starts_with("/delta/v1/") && error.kind != Kind::NoSuchRoute {
        delta_body(delta_type(error.kind, status), status, &error.message)
    } else {
        json!({"error_code": code(error.kind, status, route), "message": error.message})
    };
    response.headers_mut().remove(CONTENT_LENGTH);
    response.map(|_| Body::from(body.to_string()))
}

pub(crate) fn delta_body(exception: &str, status: StatusCode, message: &str) -> Value {
    json!({"error": {"message": message, "type": exception, "code": status.as_u16()}})
}

fn code(kind: Kind, status: StatusCode, route: &str) -> &'static str {
    match (kind, status.as_u16()) {
        (Kind::NoSuchWarehouse, _) => "CATALOG_NOT_FOUND",
        (Kind::NoSuchNamespace, _) => "SCHEMA_NOT_FOUND",
        (Kind::NoSuchTable, _) => "TABLE_NOT_FOUND",
        (Kind::AlreadyExists, _) if route.starts_with("/schemas") => "SCHEMA_ALREADY_EXISTS",
        (Kind::AlreadyExists, _) => "TABLE_ALREADY_EXISTS",
        (Kind::NotEmpty, _) => "FAILED_PRECONDITION",
        (_, 401) => "UNAUTHENTICATED",
        (_, 403) => "PERMISSION_DENIED",
        (_, 404) => "NOT_FOUND",
        (_, 405 | 501) => "UNIMPLEMENTED",
        (_, 409) => "ABORTED",
        (_, 429) => "RESOURCE_EXHAUSTED",
        (_, 400..=499) => "INVALID_ARGUMENT",
        (_, 503) => "UNAVAILABLE",
        _ => "INTERNAL",
    }
}

fn delta_type(kind: Kind, status: StatusCode) -> &'static str {
    match (kind, status.as_u16()) {
        (Kind::NoSuchWarehouse, _) => "NoSuchCatalogException",
        (Kind::NoSuchNamespace, _) => "NoSuchSchemaException",
        (Kind::NoSuchTable, _) => "NoSuchTableException",
        (Kind::AlreadyExists, _) => "AlreadyExistsException",
        (Kind::Unknown | Kind::TimedOut, _) => "CommitStateUnknownException",
        (_, 401) => "NotAuthorizedException",
        (_, 403) => "PermissionDeniedException",
        (_, 404) => "NotFoundException",
        (_, 405 | 501) => "NotImplementedException",
        (_, 429) => "TooManyRequestsException",
        (_, 400..=499) => "BadRequestException",
        (_, 503) => "ServiceUnavailableException",
        _ => "InternalServerErrorException",
    }
}
