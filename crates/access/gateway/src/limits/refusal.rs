//! The response to a request over a limit: 429 or 503 with `Retry-After`, in the error format of the API that was called.

use crate::authn::error::AuthError;
use crate::http::panics::ErrorFormat;
use axum::body::Body;
use axum::response::IntoResponse;
use http::header::{CONNECTION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::json;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Token,
    Recipient,
    Global,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The limit per second, and the time until the next request is admitted.
    Requests(Scope, u64, Duration),
    /// The limit.
    Concurrency(Scope, u64),
    /// Too many of the recipient's requests are waiting.
    Busy,
    /// The recipient has its share of the listener's connections.
    Connections,
    /// Too many wrong secrets came from the address.
    Guessing(Duration),
}

impl Scope {
    fn label(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Recipient => "recipient",
            Self::Global => "global",
        }
    }
}

impl Refusal {
    /// The labels `scope` and `limit` of metrics.
    pub(super) fn labels(self) -> (&'static str, &'static str) {
        match self {
            Self::Requests(scope, ..) => (scope.label(), "requests"),
            Self::Concurrency(scope, _) => (scope.label(), "concurrency"),
            Self::Busy => ("recipient", "queue"),
            Self::Connections => ("recipient", "connections"),
            Self::Guessing(_) => ("address", "guesses"),
        }
    }

    pub(super) fn count(self) {
        let (scope, limit) = self.labels();
        metrics::counter!("lakeport_sharing_rate_limited_total", "scope" => scope, "limit" => limit)
            .increment(1);
    }

    fn message(self) -> String {
        const REMEDY: &str = "retry later, or ask the provider to raise the limit";
        let scope = self.labels().0;
        match self {
            Self::Requests(_, limit, _) => {
                format!("the {scope} limit of {limit} requests per second is exceeded: {REMEDY}")
            }
            Self::Concurrency(_, limit) => {
                format!("the {scope} limit of {limit} concurrent requests is exceeded: {REMEDY}")
            }
            Self::Busy => "too many requests of this recipient are waiting: retry later, with fewer at once".to_owned(),
            Self::Connections => "this recipient has too many connections open: retry later, with fewer at once".to_owned(),
            Self::Guessing(_) => {
                "too many invalid tokens came from this address, and this one is not valid either: check the profile".to_owned()
            }
        }
    }

    pub(crate) fn response(self, format: ErrorFormat) -> Response<Body> {
        let wait = match self {
            // Counted where it is found, also for routes that respond by themselves.
            Self::Guessing(wait) => wait,
            Self::Requests(.., wait) => {
                self.count();
                wait
            }
            Self::Concurrency(..) | Self::Busy | Self::Connections => {
                self.count();
                Duration::ZERO
            }
        };
        let mut response =
            retry_later(format, StatusCode::TOO_MANY_REQUESTS, &self.message(), wait);
        let headers = response.headers_mut();
        if self == Self::Connections {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let guessing =
            matches!(self, Self::Guessing(_)).then(|| Diagnostic::from(Code::TooManyInvalidTokens));
        lakeport_diagnostics::header::insert(headers, guessing.as_slice());
        response
    }
}

/// The response to a request that admission control refuses, or that has waited too long in a fair queue.
pub(crate) fn overloaded(format: ErrorFormat) -> Response<Body> {
    let status = match format {
        // Iceberg clients take a 503 for a commit whose outcome is unknown.
        ErrorFormat::Iceberg { is_change: true }
        | ErrorFormat::DeltaSharing
        | ErrorFormat::Unity
        | ErrorFormat::Admin => StatusCode::TOO_MANY_REQUESTS,
        ErrorFormat::Iceberg { is_change: false } | ErrorFormat::S3 | ErrorFormat::Empty => {
            StatusCode::SERVICE_UNAVAILABLE
        }
    };
    let message =
        "the server is overloaded and did not run this request: retry later, with fewer at once";
    retry_later(format, status, message, Duration::ZERO)
}

fn retry_later(
    format: ErrorFormat,
    status: StatusCode,
    message: &str,
    wait: Duration,
) -> Response<Body> {
    crate::audit::reason(&message);
    let body = match format {
        ErrorFormat::Empty | ErrorFormat::S3 => None,
        ErrorFormat::Iceberg { .. } => {
            let kind = match status {
                StatusCode::TOO_MANY_REQUESTS => "TooManyRequestsException",
                _ => "ServiceUnavailableException",
            };
            Some(json!({"error": {"message": message, "type": kind, "code": status.as_u16()}}))
        }
        ErrorFormat::Unity => Some(json!({"error_code": "RESOURCE_EXHAUSTED", "message": message})),
        ErrorFormat::DeltaSharing | ErrorFormat::Admin => {
            Some(json!({"errorCode": "RESOURCE_EXHAUSTED", "message": message}))
        }
    };
    let mut response = match body {
        Some(body) => {
            let kind = [(CONTENT_TYPE, "application/json; charset=utf-8")];
            (status, kind, body.to_string()).into_response()
        }
        None => s3_error(format, status, "SlowDown", message),
    };
    let seconds = (wait.as_secs() + u64::from(wait.subsec_nanos() > 0)).max(1);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    response
}

/// The response to a file read whose grant ended while it waited.
pub(super) fn revoked(error: &AuthError, format: ErrorFormat) -> Response<Body> {
    let (status, code) = match error.class() {
        ErrorClass::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        _ => (StatusCode::FORBIDDEN, "AccessDenied"),
    };
    s3_error(format, status, code, code)
}

/// `message` has none of XML's special characters.
fn s3_error(format: ErrorFormat, status: StatusCode, code: &str, message: &str) -> Response<Body> {
    if format == ErrorFormat::Empty {
        return status.into_response();
    }
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>"
    );
    (status, [(CONTENT_TYPE, "application/xml")], body).into_response()
}
