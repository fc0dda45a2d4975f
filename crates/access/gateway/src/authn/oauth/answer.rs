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
    pub ttl: Duration,
}

impl IntoResponse for OauthToken {
    fn into_response(self) -> Response {
        let body = json!({
            "access_token": self.token.expose(),
            "token_type": "bearer",
            "expires_in": self.ttl.as_secs(),
            "issued_token_type": ACCESS_TOKEN,
        });
        ([(CACHE_CONTROL, "no-store")], Json(body)).into_response()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{error}: {description}")]
pub struct OauthError {
    pub status: StatusCode,
    /// Code of the RFC.
    pub error: &'static str,
    pub description: String,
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

#[derive(Debug)]
pub(super) enum Problem {
    /// There are no tokens here.
    Off,
    /// Asked without TLS where there is TLS.
    Insecure,
    TooMany {
        retry_after: Duration,
    },
    Request(&'static str),
    GrantType,
    NoClient,
    /// Credentials that are none.
    BadClient,
    /// A token that can't be exchanged.
    BadToken,
    Unavailable,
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
            Self::Off => "OAuth tokens are disabled on this server: sign requests with SigV4",
            Self::Insecure => {
                "a secret was sent without TLS: use https, and if a proxy terminates TLS, add it to --trusted-proxies"
            }
            Self::TooMany { .. } => "too many requests from this address",
            Self::Request(reason) => reason,
            Self::GrantType => "unsupported grant_type: use client_credentials or token exchange",
            Self::NoClient => "send an access key as client_id and its secret key as client_secret",
            Self::BadClient => "the access key or the secret key is wrong",
            Self::BadToken => {
                "the token is invalid or expired, or its access key or identity provider was removed"
            }
            Self::Unavailable => "tokens can't be issued now, try again",
            Self::Internal => "the token could not be issued: see the server log",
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
                tracing::error!(%error, "failed to issue a token");
                Self::Internal
            }
        }
    }
}

impl From<SessionError> for Problem {
    fn from(error: SessionError) -> Self {
        match error {
            SessionError::Holder(error) => error.into(),
            SessionError::IdentityTooLong => {
                Self::Request("the token has too many policies, or its names are too long")
            }
            error => {
                tracing::error!(%error, "failed to issue a token");
                Self::Internal
            }
        }
    }
}
