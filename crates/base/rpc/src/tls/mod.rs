//! Who is who among nodes.
//!
//! A cluster has an authority of its own, whose key lies sealed in control state. Each node makes
//! itself a certificate from it that names cluster and node, and takes only peers with such a one.
//! Before there is a cluster, both ends show certificates of an authority whose key is derived from
//! the join secret: who can't derive it gets no connection, and nothing that is sent on one can be
//! taken from it. Which of the two a connection is about stands in the name that the caller asks for,
//! so a certificate of one kind is never taken for the other.

mod authority;
mod configs;
mod join;

pub use authority::Authority;
pub use configs::Tls;
pub(crate) use configs::{CallerKind, Protocol, node_of_certificate};
pub(crate) use join::why_not_joined;
pub use join::{JoinSecret, JoinSecretError};

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("tls: {0}")]
    Tls(#[from] rustls::Error),
    #[error("tls verifier: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    #[error("a cryptographic operation failed")]
    Crypto,
}
