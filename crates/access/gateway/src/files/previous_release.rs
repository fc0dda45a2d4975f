//! Sends a request for a rewritten file of 0.3.0 to a node that still runs that release, during a rolling upgrade.
//!
//! Only such a node generates the bytes that were listed. It names any holder in its URLs, including upgraded ones.

use crate::authn::sigv4::canonical::query_pairs;
use crate::authn::sigv4::parse_claim;
use crate::files::file_url::{FileUrl, GRANT, HOLDER, host_of};
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use axum::body::Body;
use http::header::{CACHE_CONTROL, HOST, LOCATION};
use http::request::Parts;
use http::{Response, StatusCode};
use lakeport_metadata::Freshness;
use lakeport_types::NodeId;
use percent_encoding::percent_decode_str;

impl Gateway {
    /// Redirects a verified URL that this `node` can't serve to the same file, with the same grant and expiry, at a node of
    /// 0.3.0. Returns `None` if no such node is up, or if the URL names one already, so that a client is redirected only once.
    pub(super) async fn redirect_to_previous_release(
        &self,
        parts: &Parts,
        node: NodeId,
    ) -> Option<Response<Body>> {
        let view = self.metadata.control(Freshness::Confirmed).await.ok()?;
        let map = view.map().ok()??;
        let holders = map.holders_of_previous_copies();
        let path = percent_decode_str(parts.uri.path()).decode_utf8().ok()?;
        let holder = holders.of("", &path)?;
        let pairs = query_pairs(parts.uri.query()?)?;
        let parameter = |name: &str| pairs.iter().find(|pair| pair.0 == name).map(|pair| &pair.1);
        if holders.nodes().contains(&NodeId(parameter(HOLDER)?.parse().ok()?)) {
            return None;
        }
        let host = match parts.headers.get(HOST) {
            Some(host) => host.to_str().ok()?,
            None => parts.uri.authority()?.as_str(),
        };
        let endpoints = self.file_endpoints(&view, &map, String::new());
        let is_direct = host_of(&endpoints.of(node)) == host;
        let endpoint = if is_direct { endpoints.of(holder) } else { host.to_owned() };
        let claim = parse_claim(parts).ok()?;
        let signer = self.url_signer(&view).ok()?;
        let expiry_s = claim.signed_at_s + claim.presigned?.expires_s;
        let expires_s = expiry_s.checked_sub(signer.now.secs()).filter(|left| *left > 0)?;
        let grant = Grant::decode(parameter(GRANT)?)?;
        let url =
            signer.sign(&FileUrl { endpoint: &endpoint, path: &path, grant, expires_s, holder });
        // Behind a balancer the location is relative, which keeps the scheme and any path that a proxy has removed.
        let folder_end = url[..url.find('?')?].rfind('/')?;
        let location = if is_direct { &url[..] } else { &url[folder_end + 1..] };
        let response = Response::builder()
            .status(StatusCode::TEMPORARY_REDIRECT)
            .header(LOCATION, location)
            .header(CACHE_CONTROL, "private, no-store");
        response.body(Body::empty()).ok()
    }
}
