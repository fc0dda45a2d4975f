//! Answers in the form of RFC 6749 §5.

use super::request::ACCESS_TOKEN;
use crate::authn::error::AuthError;
use crate::authn::sessions::SessionError;
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use lakeport_types::{ErrorClass, HasClass, Secret};
use serde_json::json;
use std::time::Duration;

/// A bearer token that was made.
#[derive(Debug)]
pub struct OauthToken {
    /// To be sent as `Authorization: Bearer`.
    pub token: Secret<String>,
    /// How long it is good for.
    pub life: Duration,
}

impl IntoResponse for OauthToken {
    fn into_response(self) -> Response {
        let body = json!({
            "access_token": self.token.expose(),
            "token_type": "bearer",
            "expires_in": self.life.as_secs(),
            "issued_token_type": ACCESS_TOKEN,
        });
        ([(CACHE_CONTROL, "no-store")], Json(body)).into_response()
    }
}

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
#[error("{error}: {description}")]
pub struct OauthError {
    /// HTTP status.
    pub status: StatusCode,
    /// Code of the RFC.
    pub error: &'static str,
    /// For people.
    pub description: String,
    /// When to ask again.
    pub retry_after: Option<Duration>,
}

impl IntoResponse for OauthError {
    fn into_response(self) -> Response {
        let body = json!({"error": self.error, "error_description": self.description});
        let mut response = (self.status, [(CACHE_CONTROL, "no-store")], Json(body)).into_response();
        let headers = response.headers_mut();
        if let Some(wait) = self.retry_after {
            headers.insert(RETRY_AFTER, HeaderValue::from(wait.as_secs()));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"lakeport\"");
            headers.insert(WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// What went wrong, before anybody is told.
#[derive(Debug)]
pub(super) enum Problem {
    /// There are no tokens here.
    Off,
    /// Asked without TLS where there is TLS.
    Insecure,
    TooMany {
        retry_after: Duration,
    },
    /// A request that can't be read, with the reason.
    Request(&'static str),
    GrantType,
    /// No credentials.
    NoClient,
    /// Credentials that are none.
    BadClient,
    /// A token that can't be exchanged.
    BadToken,
    /// Ask again later.
    Unavailable,
    /// A fault of the store.
    Internal,
}

impl Problem {
    /// The code of the RFC, and the label of the metric.
    pub(super) fn code(&self) -> &'static str {
        match self {
            Self::Insecure | Self::Request(_) => "invalid_request",
            Self::GrantType => "unsupported_grant_type",
            Self::NoClient | Self::BadClient => "invalid_client",
            Self::BadToken => "invalid_grant",
            Self::Off => "not_offered",
            Self::TooMany { .. } | Self::Unavailable => "temporarily_unavailable",
            Self::Internal => "server_error",
        }
    }

    fn status(&self) -> StatusCode {
        match self {
            Self::Off => StatusCode::NOT_FOUND,
            Self::NoClient | Self::BadClient => StatusCode::UNAUTHORIZED,
            Self::TooMany { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    fn description(&self) -> &'static str {
        match self {
            Self::Off => "tokens are not offered here: sign requests with SigV4",
            Self::Insecure => {
                "a secret was sent without TLS: use https, and name the proxy that ends TLS among the trusted ones"
            }
            Self::TooMany { .. } => "too many requests from this address",
            Self::Request(reason) => reason,
            Self::GrantType => "write client_credentials, or exchange a token",
            Self::NoClient => "send an access key as client_id and its secret key as client_secret",
            Self::BadClient => "no such access key, or not its secret key",
            Self::BadToken => "the token is not taken here, or what it hangs on is gone",
            Self::Unavailable => "tokens can't be made now",
            Self::Internal => "the token could not be made",
        }
    }
}

impl From<Problem> for OauthError {
    fn from(problem: Problem) -> Self {
        Self {
            status: problem.status(),
            error: problem.code(),
            description: problem.description().to_owned(),
            retry_after: match problem {
                Problem::TooMany { retry_after } => Some(retry_after),
                Problem::Unavailable => Some(Duration::from_secs(1)),
                _ => None,
            },
        }
    }
}

impl From<AuthError> for Problem {
    fn from(error: AuthError) -> Self {
        if let AuthError::TooMany { retry_after } = error {
            return Self::TooMany { retry_after };
        }
        match error.class() {
            ErrorClass::Unavailable => Self::Unavailable,
            ErrorClass::Unauthenticated => Self::BadClient,
            _ => {
                tracing::error!(%error, "no token could be made");
                Self::Internal
            }
        }
    }
}

impl From<SessionError> for Problem {
    fn from(error: SessionError) -> Self {
        match error {
            SessionError::Holder(error) => error.into(),
            SessionError::NotYet => Self::Unavailable,
            SessionError::IdentityTooLong => Self::Request("the token has too much in it"),
            error => {
                tracing::error!(%error, "no token could be made");
                Self::Internal
            }
        }
    }
}
