//! The OAuth2 token endpoint, for clients that can't sign requests. The gateway issues the tokens.

use crate::api::CatalogApi;
use crate::observe::Observed;
use crate::router::BASE;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::{Request, StatusCode};
use lakeport_gateway::{Gateway, RequestInfo};
use std::sync::Arc;
use std::time::Duration;

/// The size limit of the form, which may contain a token to exchange.
const FORM_BYTES_MAX: usize = 16 * 1024;

/// How long a client may take to send the form.
const FORM_TIME_MAX: Duration = Duration::from_secs(10);

/// `POST /oauth/tokens`, which needs no prior authentication.
pub(crate) fn route(gateway: Arc<Gateway>) -> Router {
    route_at(&format!("{BASE}/v1/oauth/tokens"), gateway)
}

fn route_at(path: &str, gateway: Arc<Gateway>) -> Router {
    Router::new().route(path, post(issue_token)).with_state(gateway)
}

impl CatalogApi {
    /// Serves the token endpoint at the path that the clients of another protocol expect.
    pub fn token_route(&self, path: &str) -> Router {
        route_at(path, Arc::clone(&self.gateway))
    }
}

async fn issue_token(State(gateway): State<Arc<Gateway>>, request: Request<Body>) -> Response {
    let observed = Observed::begin("token");
    let answer = answer(&gateway, request).await;
    observed.end(answer.status());
    answer
}

async fn answer(gateway: &Gateway, request: Request<Body>) -> Response {
    let (parts, body) = request.into_parts();
    let Some(info) = parts.extensions.get::<RequestInfo>() else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let form = axum::body::to_bytes(body, FORM_BYTES_MAX);
    let form = tokio::time::timeout(FORM_TIME_MAX, form).await;
    // An unreadable form is treated as empty, so that the error has the OAuth2 format.
    let form = form.ok().and_then(Result::ok).unwrap_or_default();
    match gateway.oauth_token(info, &parts.headers, &form).await {
        Ok(token) => token.into_response(),
        Err(error) => error.into_response(),
    }
}
