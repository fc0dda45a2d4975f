//! The certificate chain of a server, as a recipient's client validates it.

use crate::network::{SET_ENDPOINT, STEP_TIME};
use crate::{Check, EXPIRY_WARNING_S, Options, date, now_s};
use lakeport_admin_api::Finding;
use lakeport_diagnostics::{Advice, Code};
use lakeport_http::certificate_ends_at;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const RENEW: &str = "renew it: replace public.crt and private.key in --certs-dir or --public-certs-dir, which needs no \
                     restart; or replace the certificate of the load balancer, and reload that";
const PRIVATE_CA: &str = "use a certificate from a public CA, which hosted clients such as Databricks need; or send recipients \
                          your CA certificate to trust (docs/operations/public-listener.md)";

pub(crate) async fn check(
    check: Check<'_>,
    name: &str,
    stream: TcpStream,
    options: &Options,
) -> Finding {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let (server, chain) = match handshake(name, stream, &provider).await {
        Ok(found) => found,
        Err(why) => {
            let remedy = format!(
                "serve TLS 1.2 or 1.3 at this port; or correct the scheme and port with {SET_ENDPOINT}. A balancer that \
                 passes TLS through needs a node that is up, and has it in --trusted-proxies"
            );
            return check
                .failed(format!("the TLS handshake failed: {why}"), remedy)
                .with_code(Code::TlsHandshakeFailed);
        }
    };
    let verify = |authorities: &[CertificateDer<'static>], at_s: i64| {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let verifier =
            Verifier::new_with_extra_roots(authorities.iter().cloned(), Arc::clone(&provider))?;
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at_s.unsigned_abs()));
        verifier.verify_server_cert(leaf, intermediates, &server, &[], at).map(drop)
    };
    let now = now_s();
    if let Err(error) = verify(&options.authorities, now) {
        return refused(check, name, &chain, &error);
    }
    let ends = chain.iter().filter_map(|der| certificate_ends_at(der));
    let end = ends.filter(|end| *end >= now).min().map(date).unwrap_or_default();
    if verify(&options.authorities, now + EXPIRY_WARNING_S).is_err() {
        return check.warning(
            Advice::CredentialExpires,
            format!("a certificate of the chain expires soon, on {end}"),
            RENEW,
        );
    }
    if !options.authorities.is_empty() && verify(&[], now).is_err() {
        return check.warning(
            Advice::EndpointSetUp,
            format!("valid until {end}, but trusted only through --ca-file"),
            PRIVATE_CA,
        );
    }
    check.ok(format!("trusted, valid until {end}"))
}

fn refused(
    check: Check<'_>,
    name: &str,
    chain: &[CertificateDer<'static>],
    error: &Error,
) -> Finding {
    use CertificateError as E;
    let leaf = chain.first().and_then(|der| webpki::EndEntityCert::try_from(der).ok());
    let is_self_signed = leaf.is_some_and(|leaf| leaf.issuer() == leaf.subject());
    let untrusted = |what: &str| {
        check.failed(what, format!("{PRIVATE_CA}. To check with that CA, pass --ca-file"))
    };
    let Error::InvalidCertificate(why) = error else {
        return untrusted(&format!("the certificate can't be validated: {error}"));
    };
    match why {
        E::Expired | E::ExpiredContext { .. } => {
            let end = chain.iter().filter_map(|der| certificate_ends_at(der)).min();
            check.failed(format!("the certificate expired on {}", end.map(date).unwrap_or_default()), RENEW)
        }
        E::NotValidYet | E::NotValidYetContext { .. } => check.failed(
            "the certificate is not valid yet",
            "set the clock of this machine with NTP; if it is right, install a certificate that is valid now",
        ),
        E::NotValidForName | E::NotValidForNameContext { .. } => check.failed(
            format!("the certificate is not for {name}"),
            format!("get one with {name} as a subject alternative name; or use a name that it has with {SET_ENDPOINT}"),
        )
        .with_code(Code::CertificateNameMismatch { host: name }),
        E::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => check.failed(
            "the server uses a CA certificate as its own, which clients built on rustls refuse",
            "issue a server certificate with basicConstraints=CA:FALSE",
        ),
        _ if is_self_signed => untrusted("the certificate is self-signed"),
        E::UnknownIssuer if chain.len() == 1 => check.failed(
            "the certificate's issuer is unknown, and the server sends no intermediate certificate",
            "append the CA's intermediate certificates to public.crt, or to the load balancer's certificate. To check with a \
             private CA, pass --ca-file",
        ),
        E::UnknownIssuer => untrusted("the chain does not lead to a trusted CA"),
        _ => check.failed(format!("the certificate is refused: {error}"), RENEW),
    }
}

/// The certificate that a server presents. Whether anyone trusts it is not checked.
pub struct ServedCertificate(CertificateDer<'static>);

impl ServedCertificate {
    /// Fetches the one that `address` serves for the host `name`.
    pub async fn fetch(name: &str, address: &str) -> Result<Self, String> {
        let stream = timeout(STEP_TIME, TcpStream::connect(address)).await;
        let stream = stream.map_err(|_| "timed out")?.map_err(|error| error.to_string())?;
        let (_, chain) = handshake(name, stream, &Arc::new(aws_lc_rs::default_provider())).await?;
        chain.into_iter().next().map(Self).ok_or_else(|| "the server has no certificate".to_owned())
    }

    /// When it expires, in seconds since the epoch.
    pub fn expiry(&self) -> Result<i64, String> {
        certificate_ends_at(&self.0).ok_or_else(|| "the certificate can't be read".to_owned())
    }

    pub fn is_valid_for(&self, name: &str) -> bool {
        let certificate = webpki::EndEntityCert::try_from(&self.0).ok();
        certificate.zip(ServerName::try_from(name).ok()).is_some_and(|(certificate, name)| {
            certificate.verify_is_valid_for_subject_name(&name).is_ok()
        })
    }
}

/// Fetches the chain. Nothing is sent over this connection.
async fn handshake(
    name: &str,
    stream: TcpStream,
    provider: &Arc<CryptoProvider>,
) -> Result<(ServerName<'static>, Vec<CertificateDer<'static>>), String> {
    let server = ServerName::try_from(name.to_owned()).map_err(|error| error.to_string())?;
    let config = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ValidatedLater(Arc::clone(provider))))
        .with_no_client_auth();
    let connecting = TlsConnector::from(Arc::new(config)).connect(server.clone(), stream);
    let connected = timeout(STEP_TIME, Box::pin(connecting)).await.map_err(|_| "timed out")?;
    let connected = connected.map_err(|error| error.to_string())?;
    let chain = connected.get_ref().1.peer_certificates().unwrap_or_default();
    Ok((server, chain.to_vec()))
}

/// Accepts any chain, so that it can be examined after the handshake.
#[derive(Debug)]
struct ValidatedLater(Arc<CryptoProvider>);

impl ServerCertVerifier for ValidatedLater {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
