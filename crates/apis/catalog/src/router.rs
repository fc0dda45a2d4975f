//! Route registration. Each route has an IAM action, and one call both serves and advertises it.

use crate::api::CatalogApi;
use crate::error::{Error, Kind, UNKNOWN, unauthenticated};
use crate::memory::{Bodies, announced_length};
use crate::observe::Observed;
use crate::request::{CatalogRequest, Served, is_change};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{MethodFilter, any};
use futures::future::BoxFuture;
use http::{Method, Request};
use lakeport_fair_queue::Party;
use lakeport_gateway::{Caller, Proof, RequestInfo, Routes, has_bearer_token};
use lakeport_iam::Action;
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument;

/// The base path of the warehouse catalog. Clients are configured with it, without `/v1`.
pub const BASE: &str = "/_iceberg";

/// The base path of the catalog of shares. Profiles contain it, without `/v1`.
pub const SHARES_BASE: &str = "/_iceberg-sharing";

/// After this time the client is told that the outcome is unknown, while the change continues. Load
/// balancers time out after a minute, and some clients treat a broken connection as a definite
/// failure.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(50);

/// The base path, authentication and body limit of a set of routes.
#[derive(Clone, Copy)]
pub struct Mount {
    pub base: &'static str,
    /// What replaces `{prefix}` in the paths of the specification.
    pub prefix: &'static str,
    pub proof: Proof,
    pub body_max: usize,
}

type Working = BoxFuture<'static, Result<Response, Error>>;

/// A type-erased handler, so that the code that all routes share is compiled only once.
type Work = Arc<dyn Fn(CatalogRequest) -> Working + Send + Sync>;

/// A set of routes, with the list of endpoints that is advertised to clients.
pub struct Mounts {
    mount: Mount,
    /// What stands between the base path and the path of each route.
    version: &'static str,
    routes: Routes<Served>,
    endpoints: Vec<String>,
}

impl Mounts {
    pub fn new(api: &CatalogApi, mount: Mount) -> Self {
        Self {
            mount,
            version: "/v1",
            routes: Routes::new(Arc::clone(&api.gateway), mount.proof, unauthenticated)
                .with_body_max(mount.body_max),
            endpoints: Vec::new(),
        }
    }

    /// Replaces `/v1` in the paths of the routes that are added from here on.
    #[must_use]
    pub fn with_version(self, version: &'static str) -> Self {
        Self { version, ..self }
    }

    /// Adds and advertises a route of the specification. `path` is written as it is there. The
    /// request is charged for its metadata until it ends.
    #[must_use]
    pub fn declared<W, F>(
        mut self,
        method: Method,
        path: &str,
        action: Action,
        name: &'static str,
        work: W,
    ) -> Self
    where
        W: Fn(CatalogRequest) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Response, Error>> + Send + 'static,
    {
        self.endpoints.push(format!("{method} {}{path}", self.version));
        let is_change = is_change(&method);
        let work = move |req: CatalogRequest| -> Working {
            let api = Arc::clone(&req.api);
            charged(api, is_change, Box::pin(work(req)))
        };
        self.add(method, path, action, name, Arc::new(work))
    }

    /// Adds a route without advertising it: an extension, or one that responds "not implemented".
    /// It may run for long, so it is charged for metadata only while it parses.
    #[must_use]
    pub fn on<W, F>(
        self,
        method: Method,
        path: &str,
        action: Action,
        name: &'static str,
        work: W,
    ) -> Self
    where
        W: Fn(CatalogRequest) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Response, Error>> + Send + 'static,
    {
        let work = move |req| -> Working { Box::pin(work(req)) };
        self.add(method, path, action, name, Arc::new(work))
    }

    fn add(
        mut self,
        method: Method,
        path: &str,
        action: Action,
        name: &'static str,
        work: Work,
    ) -> Self {
        let path = path.replace("{prefix}", self.mount.prefix);
        let path: Arc<str> = format!("{}{}{path}", self.mount.base, self.version).into();
        let route = Arc::clone(&path);
        let handler =
            move |State(served): State<Served>, caller: Caller, request: Request<Body>| {
                let work = Arc::clone(&work);
                let route = Arc::clone(&route);
                async move {
                    let observed = Observed::begin(name);
                    let method = request.method().clone();
                    let req = CatalogRequest::read(served, caller, action, &route, request).await;
                    let answer = match req {
                        Ok(req) if is_change(&method) => run_to_completion(keyed(req, work)).await,
                        Ok(req) => work(req).await,
                        Err(error) => Err(error),
                    };
                    let answer = answer.unwrap_or_else(|error| error.response(is_change(&method)));
                    observed.end(answer.status());
                    match method {
                        Method::HEAD => answer.map(|_| Body::empty()),
                        _ => answer,
                    }
                }
            };
        let method = MethodFilter::try_from(method).expect("a method that routes can have");
        self.routes = self.routes.on(method, &path, action, handler);
        self
    }

    /// Builds the router, with the unauthenticated routes in `others` and fallbacks for unknown
    /// paths and methods.
    pub fn finish(self, api: &Arc<CatalogApi>, others: Router) -> Router {
        let Mount { base, body_max, proof, .. } = self.mount;
        // The memory for request bodies is split in two. One half is reserved for requests with a
        // bearer token, which is checked before the body is read. A signature can't be checked that
        // early, so anyone who knows an access key ID can compete for the other half. The gateway
        // charges the bodies of recipients.
        let budget = api.files.memory.budget() / 2;
        let half = |name| (proof != Proof::Bearer).then(|| Bodies::new(name, budget, body_max));
        let signed = half("catalog_signed_bodies");
        let served = Served {
            api: Arc::clone(api),
            endpoints: self.endpoints.into(),
            body_max,
            bodies: half("catalog_bodies"),
        };
        let router = self.routes.with_state(served);
        let router = router.method_not_allowed_fallback(wrong_method);
        let limit_body_memory = from_fn(move |request, next| {
            limit_body_memory(signed.clone(), body_max, request, next)
        });
        let no_such_route = move |request: Request<Body>| no_such_route(base, request);
        router
            .layer(limit_body_memory)
            // These routes are merged after the layer, so that anonymous callers use none of that
            // memory.
            .merge(others.method_not_allowed_fallback(wrong_method))
            .route(base, any(no_such_route))
            .route(&format!("{base}/{{*rest}}"), any(no_such_route))
    }
}

/// Admits a signed request when there is memory for its body. An oversized request is rejected before
/// its signature is checked, because that would require reading the body.
async fn limit_body_memory(
    signed: Option<Bodies>,
    body_max: usize,
    request: Request<Body>,
    next: Next,
) -> Response {
    let length = match announced_length(request.body(), body_max) {
        Ok(length) => length,
        Err(error) => return error_response(&error, request.method()),
    };
    let Some(signed) = signed.filter(|_| !has_bearer_token(request.headers())) else {
        return next.run(request).await;
    };
    let info = request.extensions().get::<RequestInfo>();
    let party = info.map_or(Party::NODE, |info| Party::address(info.remote));
    match signed.charge(&party, length).await {
        Ok(_permit) => next.run(request).await,
        Err(error) => error_response(&error, request.method()),
    }
}

fn charged(api: Arc<CatalogApi>, is_change: bool, handler: Working) -> Working {
    Box::pin(async move { api.files.memory.serve(is_change, handler).await })
}

/// Runs a handler, at most once for each idempotency key.
async fn keyed(req: CatalogRequest, work: Work) -> Result<Response, Error> {
    let Some(once) = req.once else {
        return work(req).await;
    };
    let api = Arc::clone(&req.api);
    let warehouse = req.param("prefix").to_owned();
    let principal = req.principal();
    api.keyed.run(&warehouse, &principal, once, work(req)).await
}

/// Runs a change in its own task, so that it completes even if the client disconnects. Cancelling
/// it between the file write and the pointer swap would leave an orphan file.
async fn run_to_completion(
    work: impl Future<Output = Result<Response, Error>> + Send + 'static,
) -> Result<Response, Error> {
    let work = Party::current().scope(work);
    let work = tokio::spawn(lakeport_gateway::audit::propagate(work).in_current_span());
    match tokio::time::timeout(CHANGE_TIME_MAX, work).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => {
            tracing::error!(%error, "a catalog change panicked or was cancelled; its outcome is unknown");
            Err(Error::new(Kind::Unknown, UNKNOWN))
        }
        Err(_) => Err(Error::new(Kind::TimedOut, UNKNOWN)),
    }
}

async fn wrong_method(request: Request<Body>) -> Response {
    let message = format!("{} is not available at this path", request.method());
    error_response(&Error::new(Kind::WrongMethod, message), request.method())
}

async fn no_such_route(base: &'static str, request: Request<Body>) -> Response {
    let path = request.uri().path();
    let message = format!(
        "there is no endpoint {path}: paths begin with {base}/v1/ and the prefix that GET {base}/v1/config \
         returns. Check the client's catalog properties `uri` and `warehouse`"
    );
    error_response(&Error::new(Kind::NoSuchRoute, message), request.method())
}

fn error_response(error: &Error, method: &Method) -> Response {
    let observed = Observed::begin("other");
    let answer = error.response(is_change(method));
    observed.end(answer.status());
    answer
}
