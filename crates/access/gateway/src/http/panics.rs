//! Turns a panic in a request handler into a logged 500 response in the error format of the API that was called.

use axum::body::Body;
use axum::response::IntoResponse;
use futures::FutureExt;
use http::header::CONTENT_TYPE;
use http::{Method, Response, StatusCode};
use serde_json::json;
use std::any::Any;
use std::panic::AssertUnwindSafe;

/// The panic's own message can hold users' data, so it goes to the log only.
const MESSAGE: &str = "Internal server error. The request may or may not have taken effect. \
                       The server log has the cause under this response's x-request-id.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorFormat {
    /// A response to HEAD has no body.
    Empty,
    S3,
    DeltaSharing,
    /// Iceberg clients keep the files of a commit only when told that its outcome is unknown.
    Iceberg {
        is_change: bool,
    },
    Unity,
    Admin,
}

impl ErrorFormat {
    /// `reserved_path` is the request's path, unless that names a bucket or an object.
    pub(crate) fn of(method: &Method, reserved_path: Option<&str>) -> Self {
        match reserved_path {
            _ if method == Method::HEAD => Self::Empty,
            None => Self::S3,
            Some(path) if path.starts_with("/_iceberg") => {
                Self::Iceberg { is_change: !method.is_safe() }
            }
            Some(path) if path.starts_with("/_unity") => Self::Unity,
            Some(path) if path.trim_start_matches(['/', '_']).starts_with("delta") => {
                Self::DeltaSharing
            }
            Some(_) => Self::Admin,
        }
    }

    fn response(self) -> Response<Body> {
        let code = match self {
            Self::Empty | Self::S3 => "InternalError",
            Self::DeltaSharing => "INTERNAL_ERROR",
            Self::Unity => "INTERNAL",
            Self::Iceberg { is_change: true } => "CommitStateUnknownException",
            Self::Iceberg { is_change: false } => "InternalServerError",
            Self::Admin => "Internal",
        };
        self.error(StatusCode::INTERNAL_SERVER_ERROR, code, MESSAGE)
    }

    pub(crate) fn forbidden(self, message: &'static str) -> Response<Body> {
        crate::audit::reason(&message);
        let code = match self {
            Self::Empty | Self::S3 | Self::Admin => "AccessDenied",
            Self::DeltaSharing | Self::Unity => "PERMISSION_DENIED",
            Self::Iceberg { .. } => "ForbiddenException",
        };
        self.error(StatusCode::FORBIDDEN, code, message)
    }

    /// `message` has none of XML's special characters.
    fn error(self, status: StatusCode, code: &str, message: &'static str) -> Response<Body> {
        let body = match self {
            Self::Empty => return status.into_response(),
            Self::S3 => {
                let body = format!(
                    "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
                     <Error><Code>{code}</Code><Message>{message}</Message></Error>"
                );
                return (status, [(CONTENT_TYPE, "application/xml")], body).into_response();
            }
            Self::DeltaSharing => json!({"errorCode": code, "message": message}),
            Self::Iceberg { .. } => {
                json!({"error": {"message": message, "type": code, "code": status.as_u16()}})
            }
            Self::Unity => json!({"error_code": code, "message": message}),
            Self::Admin => json!({"error": {"code": code, "message": message}}),
        };
        (status, axum::Json(body)).into_response()
    }
}

/// Runs `handler`, and responds with 500 if it panics. As an `async fn`, it would have twice the handler's size.
pub(crate) fn catch(
    format: ErrorFormat,
    handler: impl Future<Output = Response<Body>>,
) -> impl Future<Output = Response<Body>> {
    // The handler is dropped after a panic, as it would be with its connection.
    AssertUnwindSafe(handler).catch_unwind().map(move |outcome| {
        outcome.unwrap_or_else(|panic| {
            report(panic.as_ref());
            format.response()
        })
    })
}

/// Logs and counts a panic. Call it within the span of the request.
pub(crate) fn report(panic: &(dyn Any + Send)) {
    let message = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied());
    tracing::error!(panic = message, "request handler panicked");
    metrics::counter!("lakeport_http_panics_total").increment(1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    async fn after_panic(method: Method, reserved_path: Option<&str>) -> String {
        let handler = async {
            tokio::task::yield_now().await;
            panic!("secret row");
        };
        let response = catch(ErrorFormat::of(&method, reserved_path), handler).await;
        assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let body = String::from_utf8(body.to_vec()).unwrap();
        assert!(!body.contains("secret"), "{body}");
        body
    }

    #[tokio::test]
    async fn each_api_gets_its_own_error_format() {
        let s3 = after_panic(Method::PUT, None).await;
        assert!(s3.contains("<Code>InternalError</Code>"), "{s3}");
        assert_eq!(after_panic(Method::HEAD, None).await, "");
        let unknown = "CommitStateUnknownException";
        for (method, path, field, expected) in [
            (Method::POST, "/_delta-sharing/v1/shares", "/errorCode", "INTERNAL_ERROR"),
            (Method::GET, "/delta-sharing/shares", "/errorCode", "INTERNAL_ERROR"),
            (Method::GET, "/_unity/api/2.1/unity-catalog/catalogs", "/error_code", "INTERNAL"),
            (Method::GET, "/_iceberg-sharing/v1/config", "/error/type", "InternalServerError"),
            (Method::POST, "/_iceberg/v1/w/transactions/commit", "/error/type", unknown),
            (Method::GET, "/_lakeport/admin/v1/info", "/error/code", "Internal"),
        ] {
            let body = after_panic(method, Some(path)).await;
            let body: serde_json::Value = serde_json::from_str(&body).unwrap();
            assert_eq!(body.pointer(field).unwrap(), expected, "{path}");
        }
    }
}
