//! The set-up of every outgoing HTTP client. A caller names its [`Destination`], which decides the
//! proxy, the allowed addresses and redirects, as docs/reference/network.md describes.
//! It also has what both ends of a connection check: a certificate's expiry, the host names of holders, and the stream probe.
//!
//! **Invariant:** no client is built elsewhere (see `clippy.toml`). A token of the server reaches a
//! proxy only inside TLS, and no error shows a proxy's URL.

mod address;
mod certificate_end;
mod client;
mod endpoint;
mod holder_host;
mod proxy;
mod s3;
mod stream_probe;
mod tcp;

pub use address::{is_allowed_host, is_loopback, is_loopback_authority, is_plaintext_off_loopback};
pub use certificate_end::certificate_ends_at;
pub use client::{ClientBuilder, Error, read_authorities};
pub use endpoint::{authorization, check_new_s3_endpoint, validate_endpoint};
pub use holder_host::{holder_host, is_holder_host};
pub use proxy::proxy_origin;
pub use rustls::pki_types::CertificateDer;
pub use s3::{S3Connector, s3_builder};
pub use stream_probe::{STREAM_PROBE_PATH, STREAM_PROBE_PAUSE};
pub use tcp::{check_host_addresses, tls_client_config};

/// Whom a client talks to.
#[derive(Clone, Copy)]
pub enum Destination<'a> {
    /// Another node of this cluster.
    Node,
    /// The Vault that has the master keys.
    Vault,
    /// An OpenID Connect provider, of users or of recipients.
    IdentityProvider {
        /// The value of `--identity-proxy`.
        proxy: Option<&'a str>,
    },
    /// A receiver of events or audit records.
    Webhook,
    /// The other site of replication.
    Standby,
    /// The S3 service of a backup location or a copy.
    S3 {
        /// Its scheme, host and port.
        endpoint: &'a url::Url,
    },
    /// A server that is used as any client would use it: by the CLI, or by `share doctor`.
    Api,
}
