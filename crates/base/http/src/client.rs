//! Builds the client for a destination.

use crate::Destination;
use crate::address::{REFUSED, Resolver, ip_of, is_allowed_host, is_metadata};
use crate::proxy::Proxies;
use lakeport_types::root_cause;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Proxy};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use url::Url;

/// Outlasts a few lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For one request to an S3 service. More are a loop.
const REDIRECTS_MAX: usize = 10;

/// Why there is no client.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("can't read the CA file {}: {cause}", path.display())]
    CaUnreadable { path: PathBuf, cause: std::io::Error },
    #[error("the CA file {} is not valid PEM: {cause}", path.display())]
    CaInvalid { path: PathBuf, cause: String },
    #[error("--identity-proxy is not a valid URL")]
    IdentityProxy,
    #[error("{0}")]
    Setup(String),
}

/// The certificates in the file of `--ca-file`; none without a file.
pub fn read_authorities(path: Option<&Path>) -> Result<Vec<CertificateDer<'static>>, Error> {
    let Some(path) = path else {
        return Ok(Vec::new());
    };
    let pem = std::fs::read(path);
    let pem = pem.map_err(|cause| Error::CaUnreadable { path: path.to_owned(), cause })?;
    let certificates: Result<_, _> = CertificateDer::pem_slice_iter(&pem).collect();
    certificates.map_err(|why| Error::CaInvalid { path: path.to_owned(), cause: why.to_string() })
}

/// What a caller may choose about its client. Everything else follows from the [`Destination`].
pub struct ClientBuilder<'a> {
    destination: Destination<'a>,
    authorities: Vec<CertificateDer<'static>>,
    inner: reqwest::ClientBuilder,
}

impl<'a> ClientBuilder<'a> {
    /// A client that trusts the system's CAs, and limits only the time to connect.
    pub fn new(destination: Destination<'a>) -> Self {
        #[expect(clippy::disallowed_methods, reason = "this is the one set-up")]
        let inner = Client::builder()
            .user_agent(concat!("lakeport/", env!("CARGO_PKG_VERSION")))
            // Signatures cover the `host` header, and a long link needs several connections.
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT);
        Self { destination, authorities: Vec::new(), inner }
    }

    /// Also trusts the CAs in a PEM file, which is read now.
    pub fn ca_file(self, path: Option<&Path>) -> Result<Self, Error> {
        Ok(self.authorities(&read_authorities(path)?))
    }

    /// Also trusts these CAs.
    pub fn authorities(mut self, authorities: &[CertificateDer<'static>]) -> Self {
        self.authorities.extend_from_slice(authorities);
        self
    }

    /// Whether any certificate is accepted.
    pub fn insecure(self, insecure: bool) -> Self {
        Self { inner: self.inner.tls_danger_accept_invalid_certs(insecure), ..self }
    }

    /// Limits each request, from the lookup of the name to the last byte of the response.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { inner: self.inner.timeout(timeout), ..self }
    }

    /// Limits the server's silence.
    pub fn read_timeout(self, timeout: Duration) -> Self {
        Self { inner: self.inner.read_timeout(timeout), ..self }
    }

    /// Replaces `lakeport/VERSION`.
    pub fn user_agent(self, name: &'static str) -> Self {
        Self { inner: self.inner.user_agent(name), ..self }
    }

    /// Connects to this socket, whatever host a URL names.
    pub fn unix_socket(self, path: Option<&Path>) -> Self {
        match path {
            Some(path) => Self { inner: self.inner.unix_socket(path.to_owned()), ..self },
            None => self,
        }
    }

    /// Reads the proxy variables and the system's CAs. Sends nothing.
    pub fn build(self) -> Result<Client, Error> {
        // It fails only if a provider is installed already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let failed = |error: reqwest::Error| Error::Setup(root_cause(&error).to_string());
        let authorities = self.authorities.iter().map(|der| Certificate::from_der(der));
        let authorities = authorities.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        let proxies = Proxies::from_env(self.destination)?;
        let trusted = proxies.hosts().map(str::to_owned).collect();
        let mut resolver = Resolver { trusted, rotation: None };
        let builder = self
            .inner
            .tls_certs_merge(authorities)
            .redirect(Policy::none())
            .proxy(Proxy::custom(move |url| proxies.for_url(url).cloned()));
        let builder = match self.destination {
            // Whoever starts the process chooses these addresses.
            Destination::Node | Destination::Vault | Destination::Api => builder,
            Destination::IdentityProvider { .. } | Destination::Webhook | Destination::Standby => {
                builder.dns_resolver(resolver)
            }
            Destination::S3 { endpoint } => {
                if ip_of(endpoint).is_some_and(is_metadata) {
                    return Err(Error::Setup(REFUSED.to_owned()));
                }
                resolver.trusted.extend(endpoint.host_str().map(str::to_owned));
                resolver.rotation = Some(AtomicUsize::new(0));
                builder.dns_resolver(resolver).redirect(checked_redirects(endpoint.clone()))
            }
        };
        builder.build().map_err(failed)
    }
}

/// Some S3 services redirect a request to the node that has the object.
fn checked_redirects(endpoint: Url) -> Policy {
    Policy::custom(move |attempt| {
        match check_redirect(&endpoint, attempt.url(), attempt.previous().len()) {
            Ok(()) => attempt.follow(),
            Err(why) => attempt.error(why),
        }
    })
}

fn check_redirect(endpoint: &Url, target: &Url, n_sent: usize) -> Result<(), &'static str> {
    if n_sent > REDIRECTS_MAX {
        Err("too many redirects")
    } else if endpoint.scheme() == "https" && target.scheme() != "https" {
        Err("a redirect from https to http is not followed")
    } else if target.host() != endpoint.host() && !is_allowed_host(target) {
        Err(REFUSED)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_keeps_tls_and_leads_to_an_allowed_address() {
        let check = |endpoint: &str, target: &str, n_sent| {
            check_redirect(&endpoint.parse().unwrap(), &target.parse().unwrap(), n_sent).is_ok()
        };
        assert!(check("https://s3.test", "https://node.s3.test/b/k", 1));
        assert!(check("http://169.254.1.2", "http://169.254.1.2:9001/b/k", REDIRECTS_MAX));
        assert!(!check("https://s3.test", "https://s3.test/b/k", REDIRECTS_MAX + 1));
        assert!(!check("https://s3.test", "http://s3.test/b/k", 1));
        assert!(!check("http://s3.test", "http://169.254.169.254/", 1));
        assert!(!check("http://169.254.1.2", "http://169.254.1.3/", 1));
    }

    #[test]
    fn a_stored_s3_endpoint_may_be_link_local_but_not_a_metadata_service() {
        let build = |endpoint: &str| {
            ClientBuilder::new(Destination::S3 { endpoint: &endpoint.parse().unwrap() }).build()
        };
        assert!(build("http://169.254.1.2:9000").is_ok());
        assert_eq!(build("http://169.254.169.254").unwrap_err().to_string(), REFUSED);
    }
}
