//! Requests to addresses that an operator has configured: webhooks and replicas.

use crate::may_connect_to;
use http::HeaderValue;
use lakeport_types::causes;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Client};
use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use url::{Host, Url};

/// Longest URL, and longest token: both fit a sealed secret.
const TEXT_BYTES_MAX: usize = 4_096;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

/// Validates the URL and token of a `what`, and returns its scheme, host and port. The rest of the URL may be a secret.
///
/// # Errors
/// A message for the operator, which repeats neither the URL nor the token.
pub fn validate(what: &str, url: &str, token: Option<&str>) -> Result<String, String> {
    if url.len().max(token.map_or(0, str::len)) > TEXT_BYTES_MAX {
        return Err(format!("the URL and the token may have {TEXT_BYTES_MAX} bytes each"));
    }
    let url = Url::parse(url).map_err(|error| format!("invalid {what} URL: {error}"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("the {what} URL must begin with https:// or http://"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(format!(
            "the {what} URL must not contain a user name or password: pass a token"
        ));
    }
    let is_allowed = match url.host() {
        Some(Host::Domain(_)) => true,
        Some(Host::Ipv4(address)) => may_connect_to(address.into()),
        Some(Host::Ipv6(address)) => may_connect_to(address.into()),
        None => false,
    };
    if !is_allowed {
        return Err(format!(
            "link-local, multicast and cloud metadata addresses are not allowed for a {what}"
        ));
    }
    token.map(authorization).transpose()?;
    Ok(url.origin().ascii_serialization())
}

/// The `Authorization` header for a bearer token, or for a whole value with its scheme.
///
/// # Errors
/// It can't be a header.
pub fn authorization(token: &str) -> Result<HeaderValue, String> {
    let text = match token.contains(' ') {
        true => token.to_owned(),
        false => format!("Bearer {token}"),
    };
    let value = HeaderValue::from_str(&text).ok().filter(|_| !token.is_empty());
    let mut value = value.ok_or("the token must be one line of text, and not empty")?;
    value.set_sensitive(true);
    Ok(value)
}

/// It follows no redirect and uses no proxy, so the token goes only to the configured address.
/// HTTP/1.1 gives each request a connection of its own, which a long link needs to be filled.
pub fn client(ca_file: Option<&Path>) -> Result<Client, String> {
    let mut builder = Client::builder()
        .user_agent(concat!("lakeport/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .http1_only()
        .connect_timeout(CONNECT_TIME_MAX)
        .dns_resolver(AllowedAddresses);
    if let Some(path) = ca_file {
        let failed = |why: &(dyn Error + 'static)| format!("{}: {}", path.display(), causes(why));
        let pem = std::fs::read(path).map_err(|error| failed(&error))?;
        builder = builder
            .tls_certs_merge(Certificate::from_pem_bundle(&pem).map_err(|error| failed(&error))?);
    }
    builder.build().map_err(|error| causes(&error))
}

struct AllowedAddresses;

impl Resolve for AllowedAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let allowed: Vec<SocketAddr> = found.filter(|at| may_connect_to(at.ip())).collect();
            if allowed.is_empty() {
                return Err(
                    "the host name has only link-local, multicast or cloud metadata addresses"
                        .into(),
                );
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}
