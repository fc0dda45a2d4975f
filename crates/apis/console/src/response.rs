//! Errors in the form of the admin API, and the headers that every response has.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};
use http::{HeaderName, HeaderValue, StatusCode};
use lakeport_admin_api::{ErrorBody, ErrorResponse};
use lakeport_gateway::AuthError;
use lakeport_types::{ErrorClass, HasClass};

/// For anything but the console's own files: should a browser show it, nothing in it runs, and it has no origin.
const INERT: &str = "sandbox allow-downloads; default-src 'none'; frame-ancestors 'none'";

/// A request that the console does not pass on.
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    code: &'static str,
    pub(crate) message: String,
    remedy: &'static str,
}

impl Refusal {
    pub(crate) fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
        remedy: &'static str,
    ) -> Self {
        Self { status, code, message: message.into(), remedy }
    }

    pub(crate) fn cross_origin() -> Self {
        let message = "the request does not come from the console's own page";
        Self::new(
            StatusCode::FORBIDDEN,
            "CrossOrigin",
            message,
            "reload the page; a proxy must pass on the Host header",
        )
    }

    pub(crate) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", "there is no such path", "")
    }

    pub(crate) fn unavailable(cause: &dyn std::fmt::Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "Unavailable", cause.to_string(), "try again")
    }

    /// `message` is for credentials that are wrong, whatever the reason.
    pub(crate) fn of_credentials(error: &AuthError, message: &str) -> Self {
        match error.class() {
            ErrorClass::Unavailable => Self::unavailable(error),
            ErrorClass::Throttled => Self::new(
                StatusCode::TOO_MANY_REQUESTS,
                "SlowDown",
                "too many failed attempts",
                "wait a few seconds",
            ),
            _ => Self::new(StatusCode::UNAUTHORIZED, "NotSignedIn", message, ""),
        }
    }

    pub(crate) fn into_response(self) -> Response {
        let error = ErrorBody {
            code: self.code.to_owned(),
            message: self.message,
            remedy: self.remedy.to_owned(),
            ..ErrorBody::default()
        };
        (self.status, Json(ErrorResponse { error })).into_response()
    }
}

pub(crate) fn secured(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in [(CONTENT_SECURITY_POLICY, INERT), (CACHE_CONTROL, "no-store")] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    for (name, value) in [
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        // With `no-referrer` browsers send `Origin: null`.
        (REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
