//! Decides who may read the metrics: anyone on this machine, and from elsewhere or through a proxy those with
//! `admin:Prometheus`.
//! Also decides who gets the reasons and notices of the health routes.

use crate::authn::bearer::bearer_token;
use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::authz::resource::Resource;
use crate::gateway::Gateway;
use crate::http::request::{Ingress, RequestInfo};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use lakeport_iam::Action;
use lakeport_types::{ErrorClass, HasClass};

const REMEDY: &str =
    "`lakeport admin prometheus generate ALIAS` prints a scrape configuration with a token";

/// The response to a scrape that is not allowed.
pub(crate) async fn refusal(
    gateway: &Gateway,
    parts: &Parts,
    info: &RequestInfo,
) -> Option<Response> {
    if info.ingress == Ingress::Direct && info.remote.is_loopback() {
        return None;
    }
    let principal = match authenticate(gateway, parts, info).await {
        Ok(principal) => principal,
        Err(error) => {
            crate::audit::reason(&error);
            return Some(unauthenticated(&error));
        }
    };
    let context = gateway.context(info);
    let allowed = gateway.authorize(&principal, Action::Prometheus, &Resource::Server, &context);
    let response = if allowed.await.err()?.is_unavailable {
        (StatusCode::SERVICE_UNAVAILABLE, "permissions can't be checked now\n".to_owned())
    } else {
        (
            StatusCode::FORBIDDEN,
            format!("reading metrics needs the permission admin:Prometheus; {REMEDY}\n"),
        )
    };
    Some(response.into_response())
}

/// Reasons and notices name paths and missing protections, so a forwarded request needs a user's credentials for them.
pub(crate) async fn may_see_health_details(gateway: &Gateway, parts: &Parts) -> bool {
    /// Health must respond without a quorum too, when only the root can be authenticated.
    const TIME_MAX: std::time::Duration = std::time::Duration::from_secs(2);
    let Some(info) = parts.extensions.get::<RequestInfo>() else {
        return false;
    };
    if info.ingress == Ingress::Direct {
        return true;
    }
    let principal = tokio::time::timeout(TIME_MAX, authenticate(gateway, parts, info)).await;
    matches!(principal, Ok(Ok(who)) if !who.is_recipient() && gateway.check_ingress(&who, info.ingress).is_ok())
}

fn unauthenticated(error: &AuthError) -> Response {
    match error {
        AuthError::TooMany { retry_after } => {
            let wait = [(RETRY_AFTER, retry_after.as_secs().to_string())];
            (StatusCode::TOO_MANY_REQUESTS, wait, format!("{error}\n")).into_response()
        }
        _ if error.class() == ErrorClass::Unavailable => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response()
        }
        _ => {
            let challenge = [(WWW_AUTHENTICATE, "Bearer realm=\"metrics\"")];
            (StatusCode::UNAUTHORIZED, challenge, format!("{error}; {REMEDY}\n")).into_response()
        }
    }
}

async fn authenticate(
    gateway: &Gateway,
    parts: &Parts,
    info: &RequestInfo,
) -> Result<Principal, AuthError> {
    let bearer = bearer_token(&parts.headers).ok();
    let pair = basic(&parts.headers).or(bearer.map(str::to_owned));
    match (pair.as_deref().and_then(|pair| pair.split_once(':')), bearer) {
        (Some((access_key, secret)), _) => {
            gateway.check_secret(access_key, secret, info.remote).await
        }
        (None, Some(token)) => gateway.bearer_session(token, info.remote).await,
        (None, None) => gateway.verify_sigv4(parts, &["s3", "lakeport"]).await,
    }
}

/// The `USER:PASSWORD` of basic authentication.
fn basic(headers: &HeaderMap) -> Option<String> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let encoded = scheme.eq_ignore_ascii_case("basic").then_some(encoded.trim())?;
    String::from_utf8(STANDARD.decode(encoded).ok()?).ok()
}
