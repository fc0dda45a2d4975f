//! The side of a load balancer that faces its clients.

use crate::ClientError;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_http::is_plaintext_off_loopback;
use reqwest::Url;

#[derive(Default)]
pub(super) struct Front {
    /// Listen addresses with plain HTTP.
    pub(super) plain: Vec<String>,
    /// Listen addresses with TLS.
    pub(super) secure: Vec<String>,
    /// Whether plain HTTP only redirects to port 443.
    pub(super) redirects: bool,
    /// The file with the certificate and its key.
    pub(super) certificate: Option<String>,
    /// The CAs of nodes with TLS; `None` for those of the system.
    pub(super) authorities: Option<String>,
    /// Whether it forwards to the public listeners.
    pub(super) is_public: bool,
    /// Whether it discards the `X-Forwarded-` headers that it receives. Otherwise the nodes decide which to believe.
    pub(super) is_outermost: bool,
    /// Whether a proxy in front terminates TLS. Requests for which it does not report that are refused.
    pub(super) is_behind_tls_proxy: bool,
    pub(super) prefix: Option<Prefix>,
}

/// A path that is removed from the start of requests.
pub(super) struct Prefix {
    /// Such as `/lake`.
    pub(super) path: String,
    /// Only for this `Host` header, so that a bucket of the same name stays reachable by other host names.
    pub(super) host: Option<String>,
}

impl Front {
    /// Sets the listen addresses. `endpoint` is the one of recipients. Returns a warning about what clients will notice.
    pub(super) fn listen(
        &mut self,
        address: &str,
        http_address: Option<&str>,
        endpoint: Option<&Url>,
    ) -> Option<Warning> {
        if self.certificate.is_none() {
            self.plain.push(address.to_owned());
            return None;
        }
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let is_default_port = matches!(port, "80" | "443");
        // Profiles that were issued for port 443 keep working.
        let has_profiles = endpoint.is_some_and(|url| url.port_or_known_default() == Some(443));
        if !is_default_port {
            self.secure.push(address.to_owned());
        }
        if is_default_port || (has_profiles && !self.is_public) {
            self.secure.push(format!("{host}:443"));
        }
        self.plain.extend(http_address.map(str::to_owned));
        if http_address.is_some() || self.is_public || port == "443" {
            return None;
        }
        self.redirects = port == "80";
        self.plain.extend(self.redirects.then(|| address.to_owned()));
        let what = if self.redirects { "only redirects to" } else { "serves only" };
        let text = format!(
            "port {port} {what} HTTPS. For plain HTTP there and TLS on port 443, pass --address {host}:443 --http-address {address}"
        );
        Some(Warning::new(Advice::BalancerSetUp, text))
    }

    /// Refuses to serve recipients over plain HTTP, except on loopback or behind a proxy that terminates TLS.
    pub(super) fn check_tls(&self) -> Result<(), ClientError> {
        if !self.is_public || self.is_behind_tls_proxy {
            return Ok(());
        }
        // An address without a host is no URL, and stands for all interfaces.
        let is_exposed = |address: &&String| {
            let url = Url::parse(&format!("http://{address}")).ok();
            url.is_none_or(|url| is_plaintext_off_loopback(&url))
        };
        match self.plain.iter().find(is_exposed) {
            None => Ok(()),
            Some(address) => Err(ClientError::usage(
                format!(
                    "{address} would have no TLS, so recipients' tokens and data would cross the network in plaintext"
                ),
                "pass --certificate FILE, or --behind-proxy if a proxy in front terminates TLS, or a loopback --address. \
                 HAProxy needs none of these, and passes TLS through, if every node has --public-certs-dir and the \
                 recipients' endpoint is HTTPS and has no path",
            )),
        }
    }
}
