//! The same trust and address rules for protocols other than HTTP, whose libraries open their own connections.

use crate::address::{REFUSED, is_allowed};
use crate::client::{Error, read_authorities};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls_platform_verifier::Verifier;
use std::path::Path;
use std::sync::Arc;

/// Trusts the CAs of the system, of `--ca-file` and of `ca_pem`. `identity` is a client's certificate chain and key, as PEM.
pub fn tls_client_config(
    ca_file: Option<&Path>,
    ca_pem: Option<&str>,
    identity: Option<(&str, &str)>,
) -> Result<Arc<ClientConfig>, Error> {
    let failed = |error: rustls::Error| Error::Setup(format!("can't set up TLS: {error}"));
    let mut authorities = read_authorities(ca_file)?;
    if let Some(pem) = ca_pem {
        authorities.extend(certificates("CA", pem)?);
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier =
        Verifier::new_with_extra_roots(authorities, Arc::clone(&provider)).map_err(failed)?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some((chain, key)) = identity else {
        return Ok(Arc::new(builder.with_no_client_auth()));
    };
    // The parser's error can quote the key.
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| Error::Setup("the client key must be unencrypted PEM".to_owned()))?;
    let config = builder.with_client_auth_cert(certificates("client", chain)?, key);
    config.map(Arc::new).map_err(|error| {
        let mut why = error.to_string();
        if why.contains("UnsupportedCertVersion") {
            "the certificate has X.509 version 1; sign it again with an extension such as extendedKeyUsage=clientAuth (`openssl x509 -req -extfile`)".clone_into(&mut why);
        }
        Error::Setup(format!("the client certificate and key are not a usable pair: {why}"))
    })
}

fn certificates(whose: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = pem.trim_start_matches('\u{feff}');
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let found = found.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| Error::Setup(format!("the {whose} certificate is not valid PEM")))
}

/// Fails if any address of a host is not allowed, because the library may connect to any of them.
/// A name that does not resolve is left for the library to report.
pub async fn check_host_addresses(host: &str) -> Result<(), String> {
    let found = tokio::net::lookup_host((host.trim_matches(['[', ']']), 0)).await;
    match found.into_iter().flatten().find(|at| !is_allowed(at.ip())) {
        Some(at) => Err(format!("{host} has the address {}: {REFUSED}", at.ip())),
        None => Ok(()),
    }
}
