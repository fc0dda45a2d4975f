use super::authority::{Authority, Certified};
use super::{JoinSecret, TlsError};
use arc_swap::ArcSwap;
use lakeport_types::{ClusterId, NodeId, TimestampMs};
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ClientHello, WebPkiClientVerifier};
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};
use std::sync::Arc;
use webpki::EndEntityCert;

/// The name that joining nodes ask for and show.
const JOINING: &str = "joining.lakeport";

/// What this node shows to others, and whom it takes. It changes while connections are open: a node
/// becomes a member, certificates are renewed. Open connections keep what they began with.
#[derive(Default)]
pub struct Tls {
    current: ArcSwap<Current>,
}

#[derive(Clone, Default)]
struct Current {
    joining: Option<Ends>,
    member: Option<Member>,
}

#[derive(Clone)]
struct Ends {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    bulk_client: Arc<ClientConfig>,
    reads_client: Arc<ClientConfig>,
    writes_client: Arc<ClientConfig>,
    multiplexed_client: Arc<ClientConfig>,
}

/// The ALPN name of gRPC connections.
const HTTP2: &[u8] = b"h2";
/// Offered beside `h2` for large messages, which the server handles on other threads. It is never chosen.
const BULK: &[u8] = b"lakeport-bulk";
/// The other names are offered alone, so the handshake fails with a server that does not know them.
const READS: &[u8] = b"lakeport-framed/3";
const WRITES: &[u8] = b"lakeport-streams/1";
const MULTIPLEXED: &[u8] = b"lakeport-calls/1";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// gRPC with small messages, for joining.
    Quick,
    /// gRPC with large messages.
    Bulk,
    /// Framed shard reads.
    Reads,
    /// Framed shard writes.
    Writes,
    /// Raft and small calls.
    Multiplexed,
}

impl Protocol {
    pub(crate) fn is_multiplexed(negotiated: Option<&[u8]>) -> bool {
        negotiated == Some(MULTIPLEXED)
    }

    pub(crate) fn of(hello: &ClientHello<'_>) -> Self {
        let offers =
            |name: &[u8]| hello.alpn().into_iter().flatten().any(|offered| offered == name);
        if offers(READS) {
            Self::Reads
        } else if offers(WRITES) {
            Self::Writes
        } else if offers(MULTIPLEXED) {
            Self::Multiplexed
        } else if offers(BULK) {
            Self::Bulk
        } else {
            Self::Quick
        }
    }
}

#[derive(Clone)]
struct Member {
    cluster: ClusterId,
    ends: Ends,
}

/// What a connection that was asked for is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallerKind {
    Node(ClusterId),
    Joining,
}

pub(crate) fn node_name(cluster: ClusterId, node: NodeId) -> String {
    format!("n{}.{}.lakeport", node.0, cluster.0.as_simple())
}

pub(crate) fn server_name_of_node(cluster: ClusterId, node: NodeId) -> Option<ServerName<'static>> {
    ServerName::try_from(node_name(cluster, node)).ok()
}

impl Tls {
    /// Nobody, who takes nobody.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// From now on, who knows this secret can reach the services of joining, and be reached.
    pub fn allow_joining(&self, secret: &JoinSecret, now: TimestampMs) -> Result<(), TlsError> {
        let authority = secret.authority()?;
        let ends = Ends::new(&[&authority], &authority.certify(JOINING, now)?)?;
        self.current
            .rcu(|current| Current { joining: Some(ends.clone()), ..Current::clone(current) });
        Ok(())
    }

    /// From now on this is a node of a cluster, with a new certificate of the first authority. Peers
    /// may have one of any.
    pub fn be_node(
        &self,
        cluster: ClusterId,
        node: NodeId,
        authorities: &[&Authority],
        now: TimestampMs,
    ) -> Result<(), TlsError> {
        let first = authorities.first().ok_or(TlsError::Crypto)?;
        let certified = first.certify(&node_name(cluster, node), now)?;
        let ends = Ends::new(authorities, &certified)?;
        self.current.rcu(|current| Current {
            member: Some(Member { cluster, ends: ends.clone() }),
            ..Current::clone(current)
        });
        Ok(())
    }

    /// The configuration for a caller who asked for this name; `None` when there is nobody of it here.
    pub(crate) fn server(&self, name: Option<&str>) -> Option<(CallerKind, Arc<ServerConfig>)> {
        let current = self.current.load();
        if name == Some(JOINING) {
            let ends = current.joining.as_ref()?;
            return Some((CallerKind::Joining, Arc::clone(&ends.server)));
        }
        let member = current.member.as_ref()?;
        Some((CallerKind::Node(member.cluster), Arc::clone(&member.ends.server)))
    }

    /// How to call a node of our cluster, for shards or for anything else.
    pub(crate) fn client(
        &self,
        node: NodeId,
        protocol: Protocol,
    ) -> Option<(ServerName<'static>, Arc<ClientConfig>)> {
        let current = self.current.load();
        let member = current.member.as_ref()?;
        let name = server_name_of_node(member.cluster, node)?;
        let config = match protocol {
            Protocol::Quick => &member.ends.client,
            Protocol::Multiplexed => &member.ends.multiplexed_client,
            Protocol::Bulk => &member.ends.bulk_client,
            Protocol::Reads => &member.ends.reads_client,
            Protocol::Writes => &member.ends.writes_client,
        };
        Some((name, Arc::clone(config)))
    }

    /// How to call somebody who knows the join secret.
    pub(crate) fn joining_client(&self) -> Option<(ServerName<'static>, Arc<ClientConfig>)> {
        let current = self.current.load();
        let ends = current.joining.as_ref()?;
        let name = ServerName::try_from(JOINING).ok()?;
        Some((name, Arc::clone(&ends.client)))
    }
}

impl Ends {
    fn new(authorities: &[&Authority], certified: &Certified) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority.certificate()?)?;
        }
        let roots = Arc::new(roots);
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        // AES-128 has 10 rounds instead of 14, and is as strong as the certificates' keys.
        provider
            .cipher_suites
            .sort_by_key(|of| of.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        let provider = Arc::new(provider);
        let client = client_config(&roots, certified, &provider)?;
        let mut bulk_client = client.clone();
        bulk_client.alpn_protocols.push(BULK.to_vec());
        let mut reads_client = client.clone();
        reads_client.alpn_protocols = vec![READS.to_vec()];
        let mut writes_client = client.clone();
        writes_client.alpn_protocols = vec![WRITES.to_vec()];
        let mut multiplexed_client = client.clone();
        multiplexed_client.alpn_protocols = vec![MULTIPLEXED.to_vec()];
        let server = server_config(&roots, certified, &provider)?;
        Ok(Self {
            server: Arc::new(server),
            client: Arc::new(client),
            bulk_client: Arc::new(bulk_client),
            reads_client: Arc::new(reads_client),
            writes_client: Arc::new(writes_client),
            multiplexed_client: Arc::new(multiplexed_client),
        })
    }
}

fn server_config(
    roots: &Arc<RootCertStore>,
    own: &Certified,
    provider: &Arc<CryptoProvider>,
) -> Result<ServerConfig, TlsError> {
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider))
            .build()?;
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(own.chain.clone(), own.key.clone_key())?;
    config.alpn_protocols =
        vec![READS.to_vec(), WRITES.to_vec(), MULTIPLEXED.to_vec(), HTTP2.to_vec()];
    Ok(config)
}

fn client_config(
    roots: &Arc<RootCertStore>,
    own: &Certified,
    provider: &Arc<CryptoProvider>,
) -> Result<ClientConfig, TlsError> {
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider))
            .build()?;
    let mut config = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_webpki_verifier(verifier)
        .with_client_auth_cert(own.chain.clone(), own.key.clone_key())?;
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(config)
}

/// The node that a certificate names. It was issued by the cluster's authority, which gives names of
/// no other form.
pub(crate) fn node_of_certificate(
    cluster: ClusterId,
    certificate: &CertificateDer<'_>,
) -> Option<NodeId> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let suffix = format!(".{}.lakeport", cluster.0.as_simple());
    let mut names = certificate.valid_dns_names();
    let id = names.find_map(|name| name.strip_prefix('n')?.strip_suffix(&suffix)?.parse().ok())?;
    Some(NodeId(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_certificate_names_one_node_of_one_cluster() {
        let cluster = ClusterId(Uuid::from_u128(77));
        let authority = Authority::new("test").unwrap();
        let now = TimestampMs(1_800_000_000_000);
        let made = authority.certify(&node_name(cluster, NodeId(12)), now).unwrap();
        let certificate = &made.chain[0];
        assert_eq!(node_of_certificate(cluster, certificate), Some(NodeId(12)));
        let other = ClusterId(Uuid::from_u128(78));
        assert_eq!(node_of_certificate(other, certificate), None);
        let joining = authority.certify(JOINING, now).unwrap();
        assert_eq!(node_of_certificate(cluster, &joining.chain[0]), None);
    }

    #[test]
    fn an_authority_is_its_name_and_its_key() {
        let authority = Authority::new("test").unwrap();
        let again = Authority::from_key("test", authority.key().expose()).unwrap();
        let now = TimestampMs(1_800_000_000_000);
        let made = again.certify("x.lakeport", now).unwrap();
        // What one of them certified is taken by who trusts the other.
        Ends::new(&[&authority], &made).unwrap();
        assert_eq!(authority.key().expose(), again.key().expose());
    }
}
