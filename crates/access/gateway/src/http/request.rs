//! What the listener knows about a request before any API sees it.

use http::Request;
use http::header::HOST;
use lakeport_types::RequestId;
use std::net::IpAddr;

/// Stands in the extensions of every request.
#[derive(Clone, Copy, Debug)]
pub struct RequestInfo {
    /// Names the request in the log and in the answer (`x-amz-request-id`, `x-request-id`).
    pub id: RequestId,
    /// The client: the other end of the connection, or whom a trusted proxy names.
    pub remote: IpAddr,
    /// Whether the client came over TLS.
    pub secure: bool,
    pub ingress: Ingress,
}

/// The way in which a request has reached the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ingress {
    /// On an internal listener without any sign of a proxy, or from the server itself.
    #[default]
    Direct,
    /// On an internal listener through a proxy, whether that is trusted or not. That includes a request which arrives over
    /// loopback, but was addressed to another host.
    Forwarded,
    /// On the public listener, which serves only recipients of shares.
    Public,
}

impl Ingress {
    pub fn of(extensions: &http::Extensions) -> Self {
        extensions.get::<RequestInfo>().map_or(Self::Direct, |info| info.ingress)
    }
}

/// What the client calls the store: with HTTP/2 it stands in the target and not in a header.
pub fn host<B>(request: &Request<B>) -> Option<&str> {
    let header = request.headers().get(HOST);
    let host = header.and_then(|value| value.to_str().ok());
    host.or_else(|| request.uri().authority().map(|a| a.as_str()))
}

/// The path that a trusted proxy has removed from the start of the request's, such as `/lake`. In its extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathPrefix(pub String);

/// The [`host`], followed by the [`PathPrefix`].
pub(crate) fn address<B>(request: &Request<B>) -> Option<String> {
    let host = host(request).filter(|host| !host.contains('/'))?;
    let prefix = request.extensions().get::<PathPrefix>();
    Some(format!("{host}{}", prefix.map_or("", |prefix| &prefix.0)))
}
