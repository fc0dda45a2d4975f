//! The token endpoint of recipients: the client credentials grant, with the recipient's ID and one of its client secrets.

use super::answer::{OauthError, OauthToken, Problem};
use super::request::{ClientSecret, TokenRequest};
use crate::audit;
use crate::authn::error::AuthError;
use crate::authn::principal::RecipientInfo;
use crate::authn::recipients::{OAUTH_TOKEN_PATH, SecretKind, token_by_hash};
use crate::gateway::Gateway;
use crate::http::request::RequestInfo;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::{Request, StatusCode};
use lakeport_fair_queue::Party;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, TokenKind};
use lakeport_settings::SHARING_OAUTH_TOKEN_EXPIRY;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// A form has some hundred bytes, and comes from a client that is not authenticated yet.
const FORM_BYTES_MAX: usize = 8 * 1024;
const FORM_TIME_MAX: Duration = Duration::from_secs(10);

impl Gateway {
    /// The route of the token endpoint, below each base path of Delta Sharing, and where Iceberg clients look for it.
    pub fn recipient_oauth_routes(self: &Arc<Self>) -> Router {
        Router::new()
            .route(OAUTH_TOKEN_PATH, post(token))
            .route("/delta-sharing/v1/oauth/token", post(token))
            .route("/delta-sharing/oauth/token", post(token))
            .route("/_iceberg-sharing/v1/oauth/tokens", post(token))
            .with_state(Arc::clone(self))
    }

    async fn recipient_token(&self, request: Request<Body>) -> Result<OauthToken, OauthError> {
        let (parts, body) = request.into_parts();
        let info = parts.extensions.get::<RequestInfo>();
        let address = info.ok_or(Problem::Internal)?.remote;
        let party = Party::address(address);
        let memory = &self.limiter.request_memory;
        let received = memory.receive(&party, body, FORM_BYTES_MAX, FORM_TIME_MAX).await;
        let body = received.ok_or(Problem::Internal)?.body;
        let Ok(form) = axum::body::to_bytes(body, FORM_BYTES_MAX).await else {
            return Err(Problem::Request("the request body is incomplete or too large").into());
        };
        let requested = TokenRequest::read(&parts.headers, &form).map_err(explained)?;
        // Iceberg Java renews by token exchange, and sends its secret once that has failed without. It counts as a new
        // grant: an access token alone must not extend its own life.
        let client = requested.client.ok_or_else(|| explained(Problem::NoClient))?;
        let found = self.recipient_client(&client, address).await;
        let (view, found) = found.map_err(|error| self.client_refusal(error, &client, address))?;
        let now = view.now(self.clock.wall());
        let expires = now.plus(SHARING_OAUTH_TOKEN_EXPIRY.get(&view));
        let expires = found.expires.map_or(expires, |end| end.min(expires));
        let token = self.access_token(&view, found.token_id, expires);
        let token = token.map_err(|error| {
            tracing::error!(%error, "failed to sign an access token");
            Problem::Internal
        })?;
        self.note_use(found.token_id, address);
        let ttl = Duration::from_millis(expires.0.saturating_sub(now.0));
        Ok(OauthToken { token, ttl })
    }

    /// An approval may rest on confirmed state; a denial is checked against current state.
    async fn recipient_client(
        &self,
        client: &ClientSecret,
        address: IpAddr,
    ) -> Result<(ControlView, RecipientInfo), AuthError> {
        let mut refusal = AuthError::InvalidToken;
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await?;
            for (id, secret) in client.readings() {
                let token = token_by_hash(&view, &SecretKind::Client.hash(secret.expose()))?;
                let Some(token) = token.filter(|token| {
                    token.kind == TokenKind::Oauth
                        && token.link_expires.is_none()
                        && token.recipient.to_string() == id
                }) else {
                    continue;
                };
                match self.admit(&view, &token, Some(address)) {
                    Ok(recipient) => return Ok((view, recipient)),
                    Err(error) => refusal = error,
                }
            }
        }
        Err(refusal)
    }

    fn client_refusal(
        &self,
        error: AuthError,
        client: &ClientSecret,
        address: IpAddr,
    ) -> OauthError {
        match error {
            AuthError::Restricted { .. } => OauthError {
                status: StatusCode::FORBIDDEN,
                error: "unauthorized_client",
                description: error.to_string(),
                retry_after: None,
            },
            AuthError::Expired => OauthError {
                description: "the client secret has expired: ask the data provider for a new one"
                    .to_owned(),
                ..Problem::BadClient.into()
            },
            AuthError::InvalidToken => {
                let mut attempt = String::new();
                for (id, secret) in client.readings() {
                    attempt.extend([id, ":", secret.expose()]);
                }
                match self.refused_guess(address, attempt.as_bytes()) {
                    Ok(()) => explained(Problem::BadClient),
                    Err(retry_after) => Problem::TooMany { retry_after }.into(),
                }
            }
            other => Problem::from(other).into(),
        }
    }
}

/// An error in a recipient's terms, where the catalog's speak of access keys.
fn explained(problem: Problem) -> OauthError {
    let description = match problem {
        Problem::GrantType => "unsupported grant_type: use client_credentials",
        Problem::NoClient => "send the clientId and clientSecret of your profile",
        Problem::BadClient => "the client ID or the client secret is wrong, or was revoked",
        other => return other.into(),
    };
    OauthError { description: description.to_owned(), ..problem.into() }
}

async fn token(State(gateway): State<Arc<Gateway>>, request: Request<Body>) -> Response {
    audit::login("oauth:RecipientToken");
    let result = gateway.recipient_token(request).await;
    let label = match &result {
        Ok(_) => "issued",
        Err(error) => {
            audit::reason(error);
            error.error
        }
    };
    metrics::counter!("lakeport_sharing_oauth_tokens_total", "result" => label).increment(1);
    result.into_response()
}
