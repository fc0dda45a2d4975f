//! Doubled and trailing slashes, which clients make when they join a profile's endpoint and a path.

use crate::error::Error;
use axum::Router;
use axum::body::Body;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use http::uri::PathAndQuery;
use http::{Extensions, Request, Uri};
use lakeport_gateway::{PathPrefix, RequestInfo, Timeouts};
use tower::ServiceExt;

/// Routes a request whose path has empty segments as if it had none. It must match some route, such as a catch-all.
pub(crate) fn ignore_empty_segments(router: Router) -> Router {
    let routes = router.clone();
    router.layer(from_fn(move |request: Request<Body>, next: Next| {
        let routes = routes.clone();
        async move {
            let path = request.uri().path();
            if !path.contains("//") && !path.ends_with('/') {
                return next.run(request).await;
            }
            let (mut parts, body) = request.into_parts();
            let Some(uri) = normalized(&parts.uri) else {
                return Error::malformed("the request path is malformed").into_response();
            };
            parts.uri = uri;
            // The first match left its path parameters there, and the second would append to them.
            let mut matched = std::mem::take(&mut parts.extensions);
            carry_over::<RequestInfo>(&mut matched, &mut parts.extensions);
            carry_over::<PathPrefix>(&mut matched, &mut parts.extensions);
            carry_over::<Timeouts>(&mut matched, &mut parts.extensions);
            let Ok(response) = routes.oneshot(Request::from_parts(parts, body)).await;
            response
        }
    }))
}

fn carry_over<T: Clone + Send + Sync + 'static>(from: &mut Extensions, to: &mut Extensions) {
    if let Some(value) = from.remove::<T>() {
        to.insert(value);
    }
}

fn normalized(uri: &Uri) -> Option<Uri> {
    let segments = uri.path().split('/').filter(|segment| !segment.is_empty());
    let mut target: String = segments.flat_map(|segment| ["/", segment]).collect();
    if let Some(query) = uri.query() {
        target.extend(["?", query]);
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(target).ok()?);
    Uri::from_parts(parts).ok()
}
