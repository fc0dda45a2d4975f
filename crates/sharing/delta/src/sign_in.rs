//! OpenID Connect discovery for clients that sign a person in, as Power BI does: where the recipient's provider is.

use crate::api::SharingApi;
use crate::error::{Error, json};
use crate::observe::Observed;
use crate::paths::BASES;
use crate::paths::FEDERATED_BASE;
use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use lakeport_metadata::Freshness;
use quick_cache::sync::Cache;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

const PATH: &str = "/oidc/.well-known/openid-configuration";
/// The label in metrics.
const ROUTE: &str = "oidc_discovery";
/// Issuers whose documents are cached.
const ISSUERS: usize = 1_024;
/// How long a document, and a failure, is cached. Callers are anonymous, and must not make a node flood a provider.
const DOCUMENT_TTL: Duration = Duration::from_secs(300);
const FAILURE_TTL: Duration = Duration::from_secs(10);

/// When it expires, and the document if there was one.
type Fetched = Option<(Instant, Option<Value>)>;

struct SignIn {
    api: Arc<SharingApi>,
    documents: Cache<String, Arc<Mutex<Fetched>>>,
}

/// The routes, which need no token.
pub(crate) fn routes(api: &Arc<SharingApi>) -> Router {
    let mut router = Router::new().route(&format!("{FEDERATED_BASE}{PATH}"), get(of_policy));
    for base in BASES {
        router = router.route(&format!("{base}{PATH}"), get(of_store));
    }
    router.with_state(Arc::new(SignIn { api: Arc::clone(api), documents: Cache::new(ISSUERS) }))
}

async fn of_store(State(sign_in): State<Arc<SignIn>>) -> Response {
    let observed = Observed::begin(ROUTE);
    observed.end(sign_in.respond(None).await)
}

async fn of_policy(
    State(sign_in): State<Arc<SignIn>>,
    policy: Result<Path<String>, PathRejection>,
) -> Response {
    let observed = Observed::begin(ROUTE);
    let id = policy.ok().and_then(|id| Uuid::try_parse(&id.0).ok());
    observed.end(sign_in.respond(Some(id.unwrap_or_default())).await)
}

impl SignIn {
    async fn respond(&self, policy: Option<Uuid>) -> Result<Response, Error> {
        let issuer = self.issuer(policy).await?.ok_or_else(|| {
            Error::absent(
                "this endpoint has no single identity provider: sign in at the endpoint of a current OIDC profile, \
                 which its provider creates with `lakeport recipient token create --type oidc`",
            )
        })?;
        let document = self.document(&issuer).await.ok_or_else(|| {
            let message = "the identity provider can't be reached or has no browser sign-in; the server log has the cause";
            Error::internal(StatusCode::SERVICE_UNAVAILABLE, message)
        })?;
        Ok(json(StatusCode::OK, &document))
    }

    /// The issuer of a federation policy, or else the only one of the store.
    async fn issuer(&self, policy: Option<Uuid>) -> Result<Option<String>, Error> {
        let view = self.api.view(Freshness::Confirmed).await?;
        let token = match policy {
            Some(id) => view.token(id)?,
            None => view.token_of_only_issuer()?,
        };
        Ok(token.and_then(|token| token.federation).map(|policy| policy.issuer))
    }

    async fn document(&self, issuer: &str) -> Option<Value> {
        let new = || Ok::<_, ()>(Arc::default());
        let slot = self.documents.get_or_insert_with(issuer, new).ok()?;
        let mut slot = slot.lock().await;
        if let Some((expires, document)) = &*slot
            && Instant::now() < *expires
        {
            return document.clone();
        }
        // Stays if the caller disconnects meanwhile.
        *slot = Some((Instant::now() + FAILURE_TTL, None));
        let (ttl, document) = match self.api.gateway.sign_in_endpoints(issuer).await {
            Ok([authorization, token]) => {
                let document = serde_json::json!({
                    "issuer": issuer,
                    "authorization_endpoint": authorization,
                    "token_endpoint": token,
                });
                (DOCUMENT_TTL, Some(document))
            }
            Err(error) => {
                tracing::warn!(issuer, %error, "failed to find the sign-in endpoints of a recipient's provider");
                (FAILURE_TTL, None)
            }
        };
        *slot = Some((Instant::now() + ttl, document.clone()));
        document
    }
}
