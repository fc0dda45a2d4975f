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
const PROXIES_ONLY: &str = "this port has no TLS, so it serves only the load balancers in --trusted-proxies: use the \
                            store's HTTPS address";

/// In the extensions of a request that did not come from a trusted proxy, on a listener that serves only those.
#[derive(Clone, Copy)]
pub(crate) struct BypassedProxy;

/// The response to a request that no API may see. `format` is that of the API that it was meant for.
pub(crate) fn intercept<B>(
    request: &Request<B>,
    api: Api,
    format: ErrorFormat,
    health: &dyn Health,
) -> Option<Response<Body>> {
    match api {
        Api::Admin if request.uri().path() == READY => {
            let status = if health.report().ready {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            };
            Some(status.into_response())
        }
        _ if request.extensions().get::<BypassedProxy>().is_some() => {
            Some(format.forbidden(PROXIES_ONLY))
        }
        Api::Sharing | Api::IcebergSharing => None,
        Api::File | Api::S3 if request.method().is_safe() => None,
        Api::File | Api::S3 | Api::Catalog | Api::Admin => Some(format.forbidden(RECIPIENTS_ONLY)),
    }
}
