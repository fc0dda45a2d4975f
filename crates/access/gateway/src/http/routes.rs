//! Routes that can't be added without naming the action they perform.
//!
//! [`Routes::on`] takes an [`Action`]; the handler is given a [`Caller`], whose principal is proven
//! and whose [`Caller::authorize`] asks the one authorisation for that action. Handlers get no
//! other way to a principal.

use crate::audit;
use crate::authn::bearer::bearer_token;
use crate::authn::console::ConsoleCaller;
use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::authz::authorize::Denied;
use crate::authz::resource::{Context, Resource};
use crate::gateway::Gateway;
use crate::http::endpoints::HolderHosts;
use crate::http::panics::ErrorFormat;
use crate::http::passthrough::PassedThrough;
use crate::http::request::{RequestInfo, address};
use crate::http::timeouts::Timeouts;
use crate::limits::{Received, Refusal, RequestBody, RequestClass, overloaded, respond_for};
use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, State};
use axum::handler::Handler;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{Request, StatusCode};
use http_body_util::LengthLimitError;
use lakeport_iam::Action;
use lakeport_metadata::control::ControlView;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Largest body of a signed administrative request, in bytes: share definitions and policies.
pub const SIGNED_BODY_MAX: usize = 4 * 1024 * 1024;

/// How long a client may take to send a body that is read whole: a few megabytes over a slow line.
/// Longer ones hold a connection and what they have sent for nothing.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(120);

/// A token is checked again if the body of its request took longer than this to arrive.
const RECHECK_AFTER: Duration = Duration::from_millis(200);

/// Services that clients of a catalog sign for: AWS's own is the first.
const CATALOG_SERVICES: [&str; 2] = ["s3tables", "s3"];

/// How the callers of a set of routes prove who they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A bearer token of a share.
    Bearer,
    /// SigV4 in the header, with the body's hash.
    Signed,
    /// What clients of an Iceberg catalog send: SigV4 in the header for the services `s3tables` and
    /// `s3`, or the bearer token that [`Gateway::oauth_token`] gives.
    Tables,
}

#[derive(Clone)]
pub struct Caller {
    pub principal: Principal,
    pub info: RequestInfo,
    host: Option<String>,
    is_passed_through: bool,
    action: Action,
    gateway: Arc<Gateway>,
}

impl Caller {
    /// The same request as if another identity had made it, to find out what that may do.
    pub fn simulating(
        &self,
        view: &lakeport_metadata::control::ControlView,
        other: &crate::Requester,
    ) -> Result<Self, AuthError> {
        let principal = crate::Simulation::new(&self.gateway, view).simulate(other)?.principal;
        Ok(Self { principal, ..self.clone() })
    }

    /// Asks whether this caller may perform this route's action on `resource`.
    pub async fn authorize(&self, resource: &Resource) -> Result<(), Denied> {
        self.authorize_also(self.action, resource).await
    }

    /// Asks for a further action that this request implies.
    pub async fn authorize_also(&self, action: Action, resource: &Resource) -> Result<(), Denied> {
        self.authorize_in(action, resource, &self.context()).await
    }

    /// Asks for an action where conditions may know more than the request itself says: begin with
    /// [`Self::context`].
    pub async fn authorize_in(
        &self,
        action: Action,
        resource: &Resource,
        context: &Context,
    ) -> Result<(), Denied> {
        self.gateway.authorize(&self.principal, action, resource, context).await
    }

    /// Checks only that no policy explicitly denies an action that this request implies.
    pub async fn refuse_if_denied(
        &self,
        action: Action,
        resource: &Resource,
        context: &Context,
    ) -> Result<(), Denied> {
        self.gateway.refuse_if_denied(&self.principal, action, resource, context).await
    }

    /// Whether this caller may perform this route's action on `resource`, for responses that leave out the rest.
    pub async fn allows(&self, resource: &Resource) -> Result<bool, Denied> {
        self.allows_also(self.action, resource).await
    }

    /// As [`Self::allows`], for another action.
    pub async fn allows_also(&self, action: Action, resource: &Resource) -> Result<bool, Denied> {
        self.gateway.allows(&self.principal, action, resource, &self.context()).await
    }

    /// The items on whose resource this caller may perform `action`.
    pub async fn allowed<T>(
        &self,
        action: Action,
        items: Vec<T>,
        resource: fn(&T) -> Resource,
    ) -> Result<Vec<T>, Denied> {
        let mut allowed = Vec::new();
        for item in items {
            let resource = resource(&item);
            if self.allows_also(action, &resource).await? {
                allowed.push(item);
            }
        }
        Ok(allowed)
    }

    pub fn action(&self) -> Action {
        self.action
    }

    /// The context of the request, for further conditions.
    pub fn context(&self) -> Context {
        self.gateway.context(&self.info)
    }

    /// The address at which this caller itself reaches the store, without a slash at the end.
    pub fn endpoint(&self, view: &ControlView) -> String {
        let host = self.host.as_deref();
        let secure = self.info.secure;
        let Principal::Recipient(recipient) = &self.principal else {
            return self.gateway.user_endpoint(view, host, secure);
        };
        let own = recipient.endpoint.clone();
        own.unwrap_or_else(|| self.gateway.recipient_endpoint(view, host, secure))
    }

    /// The host names that this caller's file URLs may have. Only a balancer that passes TLS through needs them.
    pub(crate) fn holder_hosts(&self) -> Option<Arc<HolderHosts>> {
        self.gateway.holder_hosts.load_full().filter(|_| self.is_passed_through)
    }

    /// The address in the profiles and activation links that this caller issues.
    pub fn profile_endpoint(&self, view: &ControlView) -> String {
        if self.principal.is_recipient() {
            return self.endpoint(view);
        }
        self.gateway.profile_endpoint(view, self.host.as_deref(), self.info.secure)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        parts.extensions.get::<Self>().cloned().ok_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

/// A handler, whatever it takes. What is built around handlers is compiled for each type of them, and this
/// is the only one.
type Answer<S> = Arc<dyn Fn(Request<Body>, S) -> BoxFuture<'static, Response> + Send + Sync>;

pub struct Routes<S = ()> {
    router: Router<S>,
    gateway: Arc<Gateway>,
    proof: Proof,
    body_max: usize,
    on_error: fn(&AuthError, &RequestInfo) -> Response,
}

impl<S: Clone + Send + Sync + 'static> Routes<S> {
    /// `on_error` writes a failed proof in the API's own form.
    pub fn new(
        gateway: Arc<Gateway>,
        proof: Proof,
        on_error: fn(&AuthError, &RequestInfo) -> Response,
    ) -> Self {
        Self { router: Router::new(), gateway, proof, body_max: SIGNED_BODY_MAX, on_error }
    }

    /// Sets the largest body in bytes for the routes that are added from here on; else it is
    /// [`SIGNED_BODY_MAX`]. Such bodies are held in memory.
    #[must_use]
    pub fn with_body_max(mut self, bytes: usize) -> Self {
        self.body_max = bytes;
        self
    }

    /// Several methods of one path are several calls.
    #[must_use]
    pub fn on<H, T>(self, method: MethodFilter, path: &str, action: Action, handler: H) -> Self
    where
        H: Handler<T, S>,
        T: 'static,
    {
        let answer = move |request: Request<Body>, state: S| -> BoxFuture<'static, Response> {
            Box::pin(handler.clone().call(request, state))
        };
        self.add(method, path, action, Arc::new(answer))
    }

    fn add(mut self, method: MethodFilter, path: &str, action: Action, answer: Answer<S>) -> Self {
        let answer = move |State(state): State<S>, request: Request<Body>| answer(request, state);
        let gateway = Arc::clone(&self.gateway);
        let on_error = self.on_error;
        let proof = self.proof;
        let body_max = self.body_max;
        let template: Arc<str> = path.into();
        let prove = from_fn(move |request: Request<Body>, next: Next| {
            audit::route(&template, action);
            let gateway = Arc::clone(&gateway);
            async move {
                let Some(info) = request.extensions().get::<RequestInfo>().copied() else {
                    return StatusCode::INTERNAL_SERVER_ERROR.into_response();
                };
                let host = match request.extensions().get::<ConsoleCaller>() {
                    Some(console) => console.api_host.clone(),
                    None => address(&request),
                };
                let is_passed_through = request.extensions().get::<PassedThrough>().is_some();
                let format = ErrorFormat::of(request.method(), Some(request.uri().path()));
                let credential = request.headers().get(http::header::AUTHORIZATION).cloned();
                let proven = prove(&gateway, &info, proof, body_max, request).await;
                let accepted = proven.and_then(|proven| {
                    gateway.check_ingress(&proven.0, info.ingress).map(|()| proven)
                });
                match accepted {
                    Ok((principal, request)) => {
                        audit::principal(&principal);
                        audit::before_change().await;
                        let token = match &principal {
                            Principal::Recipient(recipient) => Some(recipient.token_id),
                            _ => None,
                        };
                        let caller = Caller {
                            principal,
                            info,
                            host,
                            is_passed_through,
                            action,
                            gateway: Arc::clone(&gateway),
                        };
                        let route = Route { proof, body_max, on_error };
                        let handler = Box::pin(run_for_party(caller, route, request, next));
                        match token {
                            Some(token) => gateway.limit_request(token, format, handler).await,
                            None => handler.await,
                        }
                    }
                    Err(error) => {
                        audit::reason(&error);
                        if let (Proof::Bearer, AuthError::InvalidToken, Some(guess)) =
                            (proof, &error, credential)
                            && let Err(wait) = gateway.refused_guess(info.remote, guess.as_bytes())
                        {
                            return Refusal::Guessing(wait).response(format);
                        }
                        on_error(&error, &info)
                    }
                }
            }
        });
        self.router = self.router.route(path, on(method, answer).layer(prove));
        self
    }

    pub fn with_state(self, state: S) -> Router {
        self.router.with_state(state)
    }
}

#[derive(Clone, Copy)]
struct Route {
    proof: Proof,
    body_max: usize,
    on_error: fn(&AuthError, &RequestInfo) -> Response,
}

/// Runs an authenticated request for its party. A recipient's body is received first, so that a slow one holds nothing but
/// its own memory.
async fn run_for_party(
    caller: Caller,
    route: Route,
    request: Request<Body>,
    next: Next,
) -> Response {
    let party = caller.principal.party();
    let (parts, body) = request.into_parts();
    let arrived = Instant::now();
    let received = if route.proof == Proof::Bearer {
        let memory = &caller.gateway.limiter.request_memory;
        memory.receive(&party, body, route.body_max, BODY_TIME_MAX).await
    } else {
        Some(Received { body, memory: None })
    };
    let Some(Received { body, memory }) = received else {
        return overloaded(ErrorFormat::of(&parts.method, Some(parts.uri.path())));
    };
    let has_waited = arrived.elapsed() > RECHECK_AFTER;
    let request = Request::from_parts(parts, body);
    let handler = Box::pin(admit_and_run(caller, route, has_waited, request, next));
    let response = party.clone().scope(handler).await;
    respond_for(party, memory, response)
}

/// Runs the handler once admission control allows it.
async fn admit_and_run(
    mut caller: Caller,
    route: Route,
    has_waited: bool,
    mut request: Request<Body>,
    next: Next,
) -> Response {
    let Route { proof, on_error, .. } = route;
    // The admin API is never refused. Nor are the server's own requests, which come through no listener.
    if proof == Proof::Signed || request.extensions().get::<Timeouts>().is_none() {
        request.extensions_mut().insert(caller);
        return next.run(request).await;
    }
    let (mut parts, body) = request.into_parts();
    let gateway = Arc::clone(&caller.gateway);
    let body = RequestBody::new(&parts, body);
    let format = ErrorFormat::of(&parts.method, Some(parts.uri.path()));
    let ticket =
        match gateway.admit_request(&caller.principal, RequestClass::Table, format, &body).await {
            Ok(ticket) => ticket,
            Err(refusal) => return refusal,
        };
    if has_waited || ticket.has_waited() {
        let current = match proof {
            Proof::Bearer => gateway.bearer(&parts.headers, caller.info.remote).await,
            Proof::Signed | Proof::Tables => gateway.reauthenticate(&caller.principal).await,
        };
        match current {
            Ok(principal) => caller.principal = principal,
            Err(error) => {
                audit::reason(&error);
                return on_error(&error, &caller.info);
            }
        }
    }
    parts.extensions.insert(caller);
    ticket.respond(next.run(Request::from_parts(parts, Body::new(body))).await)
}

fn prove<'a>(
    gateway: &'a Gateway,
    info: &'a RequestInfo,
    proof: Proof,
    body_max: usize,
    request: Request<Body>,
) -> BoxFuture<'a, Result<(Principal, Request<Body>), AuthError>> {
    Box::pin(async move {
        let console = request.extensions().get::<ConsoleCaller>();
        if let Some(console) = console.filter(|_| proof != Proof::Bearer).cloned() {
            let (parts, body) = request.into_parts();
            let body = whole(body, body_max).await?;
            return Ok((console.principal, Request::from_parts(parts, Body::from(body))));
        }
        match proof {
            Proof::Bearer => {
                let principal = gateway.bearer(request.headers(), info.remote).await?;
                Ok((principal, request))
            }
            Proof::Signed => {
                let (parts, body) = request.into_parts();
                let principal = gateway.verify_sigv4(&parts, &["s3", "lakeport"]).await?;
                let body = whole(body, body_max).await?;
                check_body(&parts, &body)?;
                Ok((principal, Request::from_parts(parts, Body::from(body))))
            }
            Proof::Tables => {
                if let Ok(token) = bearer_token(request.headers()) {
                    let principal = gateway.bearer_session(token, info.remote).await?;
                    return Ok((principal, request));
                }
                let (parts, body) = request.into_parts();
                // Who has no key here is refused before their body is read.
                let claimed = gateway.claimed(&parts, &CATALOG_SERVICES).await?;
                let body = whole(body, body_max).await?;
                let principal = claimed.check_with_body(&parts, &body)?;
                Ok((principal, Request::from_parts(parts, Body::from(body))))
            }
        }
    })
}

async fn whole(body: Body, max: usize) -> Result<Bytes, AuthError> {
    tokio::time::timeout(BODY_TIME_MAX, axum::body::to_bytes(body, max))
        .await
        .map_err(|_| AuthError::Malformed("timed out reading the request body"))?
        .map_err(|error| {
            if error.into_inner().is::<LengthLimitError>() {
                AuthError::TooLarge { max }
            } else {
                AuthError::Malformed("the request body is incomplete")
            }
        })
}

/// The signature covers the declared hash; this makes the hash cover the body.
fn check_body(parts: &Parts, body: &[u8]) -> Result<(), AuthError> {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, body);
    let declared = parts.headers.get("x-amz-content-sha256").map(http::HeaderValue::as_bytes);
    if declared == Some(hex::encode(hash).as_bytes()) {
        Ok(())
    } else {
        Err(AuthError::Malformed("x-amz-content-sha256 does not match the request body"))
    }
}
