//! What the public listener passes on to the APIs (`docs/internals/adr/0035-public-listener.md`).
//!
//! Authorisation refuses every identity but recipients there. This filter also keeps the routes out of reach that
//! respond without authorisation, and those that would confirm a guessed password.

use crate::audit::Api;
use crate::authz::decision::RECIPIENTS_ONLY;
use crate::http::health::Health;
use crate::http::panics::ErrorFormat;
use axum::body::Body;
use axum::response::IntoResponse;
use http::{Request, Response, StatusCode};

const READY: &str = "/_lakeport/health/ready";

/// The response to a request that no API may see. `format` is that of the API that it was meant for.
pub(crate) fn intercept<B>(
    request: &Request<B>,
    api: Api,
    format: ErrorFormat,
    health: &dyn Health,
) -> Option<Response<Body>> {
    match api {
        Api::Sharing | Api::IcebergSharing => None,
        Api::File | Api::S3 if request.method().is_safe() => None,
        Api::Admin if request.uri().path() == READY => {
            let status = if health.report().ready {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            };
            Some(status.into_response())
        }
        Api::File | Api::S3 | Api::Catalog | Api::Admin => Some(format.forbidden(RECIPIENTS_ONLY)),
    }
}
