//! The API of a server: bound early, so that other nodes and probes find somebody, and handed over to the
//! real APIs when there is a store behind it.

use anyhow::{Context, Result, anyhow};
use arc_swap::ArcSwap;
use axum::body::Body;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use lakeport_admin_api::{STARTING_CODE, STARTING_HEADER, STARTING_MESSAGE, STARTING_REMEDY};
use lakeport_env::{Clock, Randomness};
use lakeport_gateway::{
    Dispatch, Listener, ListenerKind, ListenerSettings, Shutdown, TlsFiles, TlsReloader,
};
use lakeport_jobs::{JobSet, Runner};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

/// Where a node says how other nodes reach it.
pub(crate) const PEER: &str = "/_lakeport/peer";

/// What operators' tools ask.
const ADMIN: &str = "/_lakeport/admin/";

pub(crate) struct ApiListener {
    pub(crate) address: SocketAddr,
    behind: Arc<ArcSwap<Dispatch>>,
    stop: watch::Sender<bool>,
    server: JobSet,
}

/// What a node says to everybody who wants to call it: the cluster listener itself asks for proof.
pub(crate) fn peer_info(cluster_address: &str) -> Response<Body> {
    Json(serde_json::json!({ "clusterAddress": cluster_address })).into_response()
}

/// The same as a route among the real APIs.
pub(crate) fn peer_route(cluster_address: &str) -> Router {
    let address = cluster_address.to_owned();
    Router::new().route(PEER, get(async move || peer_info(&address)))
}

impl ApiListener {
    /// Binds the address. Connections wait in the kernel's backlog until [`ApiListener::open`].
    pub(crate) fn bind(
        address: SocketAddr,
        settings: &ListenerSettings,
        tls: Option<&Arc<TlsReloader>>,
        random: &Arc<dyn Randomness>,
    ) -> Result<Listener> {
        let bound = Listener::bind(address, settings.clone(), tls.cloned(), Arc::clone(random));
        let flag =
            if settings.kind == ListenerKind::Public { "--public-address" } else { "--address" };
        bound.map_err(|error| {
            anyhow!(
                "can't listen on {address}: {error}\n  fix: stop the process that uses this port, or choose another \
                 {flag}"
            )
        })
    }

    /// Starts serving. Until [`ApiListener::hand_over`] it responds that the node is starting.
    pub(crate) fn open(
        listener: Listener,
        cluster_address: Option<String>,
        runner: &Runner,
    ) -> Result<Self> {
        let address = listener.address()?;
        let behind = Arc::new(ArcSwap::from_pointee(starting(cluster_address)));
        let (stop, shutdown) = Shutdown::new();
        let switch = Arc::clone(&behind);
        let dispatch: Dispatch = Arc::new(move |request| {
            let behind = switch.load_full();
            (*behind)(request)
        });
        let mut server = runner.job_set();
        let name = if listener.kind() == ListenerKind::Public {
            "public-listener"
        } else {
            "api-listener"
        };
        server.spawn_essential(name, |_| listener.serve(dispatch, shutdown));
        Ok(Self { address, behind, stop, server })
    }

    /// From now on requests go to the real APIs.
    pub(crate) fn hand_over(&self, apis: Dispatch) {
        self.behind.store(Arc::new(apis));
    }

    /// Takes no new connection, and waits until open requests have ended or their time is over.
    pub(crate) async fn close(self) {
        let _ = self.stop.send(true);
        self.server.join().await;
    }
}

/// Loads a listener's certificate and key, if it has a directory for them.
pub(crate) fn load_tls(
    dir: Option<&Path>,
    kind: ListenerKind,
    clock: &Arc<dyn Clock>,
) -> Result<Option<Arc<TlsReloader>>> {
    let Some(dir) = dir else {
        return Ok(None);
    };
    let files = TlsFiles {
        certificate: dir.join("public.crt"),
        key: dir.join("private.key"),
        is_public: kind == ListenerKind::Public,
    };
    let loaded = TlsReloader::load(files, Arc::clone(clock)).with_context(|| {
        format!("{} must hold public.crt and private.key in PEM form", dir.display())
    })?;
    Ok(Some(loaded))
}

/// What a starting node answers to the command line, in the form of the operators' API.
fn admin_error_body() -> serde_json::Value {
    serde_json::json!({ "error": {
        "code": STARTING_CODE,
        "message": STARTING_MESSAGE,
        "remedy": STARTING_REMEDY,
    } })
}

/// Answers of a node that has no store yet.
fn starting(cluster_address: Option<String>) -> Dispatch {
    Arc::new(move |request: Request<Incoming>| {
        let answer = match request.uri().path() {
            "/_lakeport/health/live" | "/minio/health/live" => StatusCode::OK.into_response(),
            PEER if cluster_address.is_some() => {
                peer_info(cluster_address.as_deref().unwrap_or_default())
            }
            path => {
                let body = if path.starts_with(ADMIN) {
                    Json(admin_error_body()).into_response()
                } else {
                    format!("{STARTING_MESSAGE}\n").into_response()
                };
                let mut answer = (StatusCode::SERVICE_UNAVAILABLE, body).into_response();
                let soon = HeaderValue::from_static("1");
                answer.headers_mut().insert(header::RETRY_AFTER, soon);
                answer.headers_mut().insert(STARTING_HEADER, HeaderValue::from_static("true"));
                answer
            }
        };
        Box::pin(async move { answer })
    })
}
