//! What the public listener does in place of a balancer that passes TLS through, and so sees no request
//! (`docs/internals/adr/0046-tls-passthrough.md`).

use crate::http::proxy_header;
use http::header::CONNECTION;
use http::{HeaderValue, Response, StatusCode, Version};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::SetOnce;
use tokio::time::Instant;

/// The pause between two warnings about untrusted balancers, whose health checks come every second.
const WARN_EVERY: Duration = Duration::from_mins(1);

/// In the extensions of a request whose TLS ends at the public listener, although a trusted proxy has named its client by the
/// PROXY protocol.
#[derive(Clone, Copy)]
pub struct PassedThrough;

/// Ends a connection after a 503. The balancer chooses a node only for new connections, so the client would otherwise send
/// every retry to this node, even while it is cut off from the others.
#[derive(Clone, Default)]
pub(crate) struct Failover(Arc<SetOnce<()>>);

impl Failover {
    pub(crate) fn observe<B>(&self, response: &mut Response<B>, version: Version) {
        if response.status() != StatusCode::SERVICE_UNAVAILABLE {
            return;
        }
        if version < Version::HTTP_2 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let _ = self.0.set(());
    }

    /// Resolves when the connection should take no further request.
    pub(crate) async fn wait(&self) {
        self.0.wait().await;
    }
}

/// Waits for the first bytes from a peer that is not trusted. Returns `false` if they are a PROXY header, and logs the remedy:
/// the balancer itself sees only a failed handshake.
pub(crate) async fn is_plain_client(stream: &TcpStream, peer: IpAddr) -> bool {
    static WARNED: Mutex<Option<Instant>> = Mutex::new(None);
    if !proxy_header::is_next(stream).await {
        return true;
    }
    let mut warned = WARNED.lock();
    if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
        *warned = Some(Instant::now());
        tracing::warn!(
            %peer,
            "refused the PROXY protocol from an untrusted address: if that is your load balancer, add it to --trusted-proxies"
        );
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn only_an_unavailable_node_sends_its_client_away() {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let failover = Failover::default();
            for (status, ends) in [(200, false), (429, false), (500, false), (503, true)] {
                let mut response = Response::builder().status(status).body(()).unwrap();
                failover.observe(&mut response, version);
                assert_eq!(failover.wait().now_or_never().is_some(), ends, "{status}");
                let closes = response.headers().contains_key(CONNECTION);
                assert_eq!(closes, ends && version == Version::HTTP_11, "{status}");
            }
        }
    }
}
