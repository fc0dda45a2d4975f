//! One-time activation links. A GET only shows a page, so link previews and mail scanners consume nothing. The first POST
//! creates the token's secret and returns the profile; the control plane decides which one is first.
//!
//! With an idempotency key the secret is derived instead of random, so that the client whose response was lost, and no other,
//! can get it again.

use super::bytes_of;
use super::tokens::rotation::REPEAT_PERIOD;
use super::views::{is_over, profile};
use crate::access::{Difference, Scope};
use crate::error::AdminError;
use crate::json::print_time;
use axum::body::Body;
use axum::extract::State;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Method, Request, StatusCode};
use lakeport_gateway::{AuthError, Gateway, RecipientInfo, RequestInfo, SecretKind, audit};
use lakeport_metadata::control::{ControlView, ReadError, Token, TokenKind};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::{ActivateToken, command, outcome};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::json;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

const PATH: &str = "/_delta-sharing/activate";
/// How often the command is proposed while its outcome is unknown. A repeat is recognised by its hash.
const ATTEMPTS: usize = 3;
/// The length of an idempotency key. Together with the link it gives the secret, so it must be too long to guess.
const KEY_BYTES: RangeInclusive<usize> = 32..=255;

/// The code is in the query, which is never logged.
pub(super) fn activation_url(endpoint: &str, code: &str) -> String {
    format!("{endpoint}{PATH}?code={code}")
}

pub(crate) fn routes(gateway: Arc<Gateway>) -> Router {
    let router = Router::new().route(PATH, get(serve).post(serve));
    router.with_state(gateway)
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("This link is not valid, or was already used. Ask the data provider for a new one.")]
    Unknown,
    #[error(
        "This link is not valid, and too many invalid ones came from this address. Try again later."
    )]
    Guessing(std::time::Duration),
    #[error("This link has expired. Ask the data provider for a new one.")]
    Expired,
    #[error("The Idempotency-Key must be a random text of 32 to 255 characters.")]
    InvalidKey,
    #[error("{0}")]
    Restricted(AuthError),
    #[error(
        "The service is temporarily unavailable. Try again, and if the link no longer works then, ask the data \
         provider for a new one."
    )]
    Unavailable,
}

impl From<AuthError> for Refusal {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::Restricted { .. } => Self::Restricted(error),
            AuthError::Expired => Self::Expired,
            AuthError::InvalidToken => Self::Unknown,
            _ => {
                tracing::warn!(%error, "failed to serve an activation link");
                Self::Unavailable
            }
        }
    }
}

impl From<MetadataError> for Refusal {
    fn from(error: MetadataError) -> Self {
        AuthError::from(error).into()
    }
}

impl From<ReadError> for Refusal {
    fn from(error: ReadError) -> Self {
        AuthError::from(error).into()
    }
}

impl Refusal {
    fn response(&self, is_browser: bool) -> Response {
        let (status, code) = match self {
            Self::Unknown => (StatusCode::NOT_FOUND, "RESOURCE_DOES_NOT_EXIST"),
            Self::Guessing(_) => (StatusCode::TOO_MANY_REQUESTS, "RESOURCE_EXHAUSTED"),
            Self::Expired => (StatusCode::GONE, "RESOURCE_DOES_NOT_EXIST"),
            Self::InvalidKey => (StatusCode::BAD_REQUEST, "INVALID_PARAMETER_VALUE"),
            Self::Restricted(_) => (StatusCode::FORBIDDEN, "PERMISSION_DENIED"),
            Self::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "INTERNAL_ERROR"),
        };
        let message = self.to_string();
        let mut response = if is_browser {
            (status, refusal_page(&message)).into_response()
        } else {
            (status, Json(json!({"errorCode": code, "message": message}))).into_response()
        };
        if let Self::Guessing(wait) = self {
            response.headers_mut().insert(http::header::RETRY_AFTER, wait.as_secs().into());
        }
        response
    }
}

async fn serve(State(gateway): State<Arc<Gateway>>, request: Request<Body>) -> Response {
    let request = request.map(drop);
    audit::login(match *request.method() {
        Method::POST => "sharing:Activate",
        _ => "sharing:ViewActivation",
    });
    let accept = request.headers().get(ACCEPT).and_then(|v| v.to_str().ok());
    let is_browser = accept.is_some_and(|accept| accept.contains("text/html"));
    let response = respond(&gateway, &request).await.unwrap_or_else(|refusal| {
        audit::reason(&refusal);
        refusal.response(is_browser)
    });
    let policy = lakeport_gateway::PAGE_POLICY.replace("form-action 'none'", "form-action 'self'");
    let headers = [
        (CACHE_CONTROL, "no-store"),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, &policy),
        (http::HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    ];
    (headers, response).into_response()
}

async fn respond(gateway: &Gateway, request: &Request<()>) -> Result<Response, Refusal> {
    let info = request.extensions().get::<RequestInfo>();
    let address = info.ok_or(Refusal::Unavailable)?.remote;
    let mut pairs = request.uri().query().unwrap_or_default().split('&');
    let code = pairs.find_map(|pair| pair.strip_prefix("code="));
    let code_hash = SecretKind::Activation.hash(code.ok_or(Refusal::Unknown)?);
    let is_post = request.method() == Method::POST;
    let key = request.headers().get("idempotency-key").filter(|_| is_post);
    let key = key.map(HeaderValue::as_bytes);
    if key.is_some_and(|key| !KEY_BYTES.contains(&key.len())) {
        return Err(Refusal::InvalidKey);
    }
    let view = gateway.metadata().control(Freshness::Linearizable).await?;
    let token = token_of_link(gateway, &view, &code_hash, key, address)?;
    let recipient = gateway.admit(&view, &token, Some(address))?;
    if is_over(&token, view.now(gateway.clock().wall())) {
        return Err(Refusal::Expired);
    }
    if !is_post {
        let provider = lakeport_settings::SHARING_PROVIDER_NAME.get(&view);
        return Ok(invitation(provider.as_deref(), &recipient, &token).into_response());
    }
    let kind = match token.kind {
        TokenKind::Bearer => SecretKind::Bearer,
        TokenKind::Oauth | TokenKind::Oidc => SecretKind::Client,
    };
    let secret = match key {
        Some(key) => kind.derive(gateway.sealer(), &code_hash, key),
        None => kind.issue(gateway.random().as_ref()),
    };
    if token.link_expires.is_some() {
        let command = ActivateToken {
            token_id: bytes_of(token.id),
            code_hash: Bytes::copy_from_slice(&code_hash),
            secret_hash: Bytes::copy_from_slice(&secret.hash),
        };
        activate(gateway, command).await?;
        if let Err(error) = record_overlap(gateway, &view, &token).await {
            tracing::warn!(%error, "failed to record the start of a rotation's overlap");
        }
    } else {
        audit::detail(&"repeated");
    }
    let endpoint = recipient.endpoint;
    let endpoint = endpoint.unwrap_or_else(|| gateway.endpoint_of(&view, request));
    let profile = profile(&endpoint, &token, secret.token.expose());
    let headers = [
        (CONTENT_TYPE, "application/json"),
        (CONTENT_DISPOSITION, "attachment; filename=\"config.share\""),
    ];
    let file = serde_json::to_string_pretty(&profile).unwrap_or_default();
    Ok((headers, file + "\n").into_response())
}

/// The token that awaits the link, or else the one that the client with this key has just activated and not used yet.
fn token_of_link(
    gateway: &Gateway,
    view: &ControlView,
    code_hash: &[u8; 32],
    key: Option<&[u8]>,
    address: IpAddr,
) -> Result<Token, Refusal> {
    if let Some(token) = view.token_by_hash(code_hash)?.filter(|one| one.link_expires.is_some()) {
        return Ok(token);
    }
    let now = view.now(gateway.clock().wall());
    let may_be_lost = |token: &Token| {
        token.activated.is_some_and(|at| now < at.plus(REPEAT_PERIOD))
            && gateway.last_use(token).is_none()
    };
    if let Some(key) = key {
        for kind in [SecretKind::Bearer, SecretKind::Client] {
            let hash = kind.derive(gateway.sealer(), code_hash, key).hash;
            if let Some(token) = view.token_by_hash(&hash)?.filter(may_be_lost) {
                return Ok(token);
            }
        }
    }
    let guess = gateway.refused_guess(address, code_hash);
    Err(guess.map_or_else(Refusal::Guessing, |()| Refusal::Unknown))
}

async fn activate(gateway: &Gateway, command: ActivateToken) -> Result<(), Refusal> {
    for _ in 0..ATTEMPTS {
        let command = command::Kind::ActivateToken(command.clone());
        match gateway.metadata().propose_control(command).await {
            Ok(outcome::Kind::Token(_)) => return Ok(()),
            Ok(_) => return Err(Refusal::Unknown),
            Err(error) if error.class() == ErrorClass::OutcomeUnknown => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Refusal::Unavailable)
}

/// Records the new expiry of the token that waited for this one's link, so that a restore repeats it.
async fn record_overlap(
    gateway: &Gateway,
    before: &ControlView,
    new: &Token,
) -> Result<(), AdminError> {
    let tokens = before.tokens_of_recipient(new.recipient)?;
    let waits = |old: &&Token| old.replaced_by == Some(new.id) && old.pending_overlap.is_some();
    if let Some(old) = tokens.iter().find(waits) {
        let after = gateway.metadata().control(Freshness::Linearizable).await?;
        audit::changes(Difference::between(before, &after, &Scope::Token(old.id))?.recorded());
    }
    Ok(())
}

/// The form also works without the script, which opens the portal after the download.
fn invitation(provider: Option<&str>, recipient: &RecipientInfo, token: &Token) -> Html<String> {
    let name = escape(recipient.recipient_name.as_deref().unwrap_or_default());
    let title = provider.map_or_else(
        || "Data was shared".to_owned(),
        |provider| format!("{} shares data", escape(provider)),
    );
    let expires = token.link_expires.map(print_time).unwrap_or_default();
    page(&format!(
        "<h1>{title} with {name}</h1>\n\
         <p>The profile file lets you read it with pandas, Spark, Databricks, Power BI, DuckDB or Trino. After the download, \
         this page shows your tables and the code to paste.</p>\n\
         <p class=\"notice warn\">You can download it <strong>once</strong>, until <time>{expires}</time>. It contains a \
         secret: store it like a password.</p>\n\
         <form method=\"post\" class=\"stack\"><button class=\"primary\" type=\"submit\">Download config.share</button></form>\n\
         <script type=\"module\" src=\"portal/portal.js\"></script>"
    ))
}

/// The script offers the download again to a tab whose response was lost.
fn refusal_page(message: &str) -> Html<String> {
    let message = escape(message);
    page(&format!(
        "<h1>This link does not work</h1>\n<p>{message}</p>\n\
         <p>If you already have the profile, <a href=\"portal\">open it in the portal</a>.</p>\n\
         <script type=\"module\" src=\"portal/portal.js\"></script>"
    ))
}

/// Its links are relative, because a proxy may add a path.
fn page(html: &str) -> Html<String> {
    Html(format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n<meta name=\"robots\" content=\"noindex\">\n\
         <title>Delta Sharing profile</title>\n\
         <link rel=\"icon\" href=\"portal/icon.svg\">\n<link rel=\"stylesheet\" href=\"portal/style.css\">\n\
         <div id=\"app\"><main class=\"sign-in roomy\"><div class=\"card stack\">\n{html}\n</div></main></div>\n\
         <div id=\"toasts\" role=\"status\"></div>\n</html>\n"
    ))
}

/// Text as the content of an element.
fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}
