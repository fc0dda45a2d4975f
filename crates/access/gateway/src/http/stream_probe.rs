//! A response in two parts with a pause between them, by which `lakeport share doctor` detects a proxy that buffers.

use crate::authn::error::AuthError;
use crate::gateway::Gateway;
use crate::http::request::RequestInfo;
use crate::http::routes::{Proof, Routes};
use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodFilter;
use futures::{StreamExt, stream};
use http::StatusCode;
use lakeport_http::{STREAM_PROBE_PATH, STREAM_PROBE_PAUSE};
use lakeport_iam::Action;
use lakeport_metadata::control::ControlView;
use lakeport_types::{ErrorClass, HasClass};
use serde_json::json;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

pub fn stream_probe(gateway: Arc<Gateway>) -> Router {
    let path = format!("/_delta-sharing/v1{STREAM_PROBE_PATH}");
    Routes::new(gateway, Proof::Bearer, unauthenticated)
        .on(MethodFilter::GET, &path, Action::SharingListShares, probe)
        .with_state(())
}

impl Gateway {
    /// What the server's own checks call: the configured endpoint, or else this node. Also the file of further CA certificates
    /// that the server trusts.
    pub fn own_endpoint(&self, view: &ControlView) -> (String, Option<&Path>) {
        (self.profile_endpoint(view, None, false), self.settings.ca_file.as_deref())
    }
}

async fn probe() -> Response {
    let lines = stream::iter(1..=2).then(|part| async move {
        if part > 1 {
            tokio::time::sleep(STREAM_PROBE_PAUSE).await;
        }
        Ok::<_, Infallible>(format!("{{\"part\":{part}}}\n"))
    });
    // Those of a query's response.
    let headers =
        [("content-type", "application/x-ndjson; charset=utf-8"), ("x-accel-buffering", "no")];
    (headers, Body::from_stream(lines)).into_response()
}

fn unauthenticated(error: &AuthError, _: &RequestInfo) -> Response {
    let (status, code) = match error.class() {
        ErrorClass::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "INTERNAL_ERROR"),
        _ => (StatusCode::UNAUTHORIZED, "UNAUTHENTICATED"),
    };
    let body = json!({"errorCode": code, "message": "the bearer token was not accepted"});
    (status, axum::Json(body)).into_response()
}
