//! The addresses that the server may be told, through its API, to connect to.
//!
//! Private networks are allowed. The machine's own link and its cloud's metadata service are not: a
//! URL must not make the server ask there for the machine's credentials.

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use url::{Host, Url};

/// The common one, and those of ECS, EKS, Tencent, Scaleway, Alibaba, Azure and Oracle.
const METADATA_V4: [Ipv4Addr; 8] = [
    Ipv4Addr::new(169, 254, 169, 254),
    Ipv4Addr::new(169, 254, 170, 2),
    Ipv4Addr::new(169, 254, 170, 23),
    Ipv4Addr::new(169, 254, 0, 23),
    Ipv4Addr::new(169, 254, 42, 42),
    Ipv4Addr::new(100, 100, 100, 200),
    Ipv4Addr::new(168, 63, 129, 16),
    Ipv4Addr::new(192, 0, 0, 192),
];
/// Those of EC2, EKS and Google.
const METADATA_V6: [Ipv6Addr; 3] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];
/// The prefix of IPv6 addresses that stand for IPv4 ones (RFC 6052).
const NAT64: [u16; 6] = [0x64, 0xff9b, 0, 0, 0, 0];
/// The only name that counts as this machine.
const LOCALHOST: &str = "localhost";

pub(crate) const REFUSED: &str =
    "link-local, multicast and cloud metadata addresses are not allowed";

/// Whether the URL's host is `localhost` or a loopback address.
pub fn is_loopback(url: &Url) -> bool {
    ip_of(url).map_or(url.host_str() == Some(LOCALHOST), is_loopback_address)
}

/// Whether requests to the URL would cross a network without TLS.
pub fn is_plaintext_off_loopback(url: &Url) -> bool {
    url.scheme() != "https" && !is_loopback(url)
}

/// Whether the `HOST[:PORT]` of a request that was received names this machine: a loopback address, `localhost`, or a
/// name below it, such as a bucket's (RFC 6761).
pub fn is_loopback_authority(authority: &str) -> bool {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if let Ok(address) = bare.unwrap_or(host).parse() {
        return is_loopback_address(address);
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    let last_label = name.rsplit_once('.').map_or(name, |(_, label)| label);
    last_label.eq_ignore_ascii_case(LOCALHOST)
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn is_loopback_address(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Whether the URL's host is an allowed address, or a name. Names are checked at each connection.
pub fn is_allowed_host(url: &Url) -> bool {
    ip_of(url).map_or(url.has_host(), is_allowed)
}

pub(crate) fn ip_of(url: &Url) -> Option<IpAddr> {
    match url.host()? {
        Host::Domain(_) => None,
        Host::Ipv4(address) => Some(address.into()),
        Host::Ipv6(address) => Some(address.into()),
    }
}

pub(crate) fn is_allowed(address: IpAddr) -> bool {
    let is_special = match canonical(address) {
        IpAddr::V4(v4) => {
            v4.is_link_local() || v4.is_multicast() || v4.is_broadcast() || v4.octets()[0] == 0
        }
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.is_multicast() || v6.is_unspecified(),
    };
    !is_special && !is_metadata(address)
}

pub(crate) fn is_metadata(address: IpAddr) -> bool {
    match canonical(address) {
        IpAddr::V4(v4) => METADATA_V4.contains(&v4),
        IpAddr::V6(v6) => METADATA_V6.contains(&v6),
    }
}

/// The IPv4 address that an IPv6 one stands for, or else the address itself.
fn canonical(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if v6.segments()[..6] == NAT64 => {
            let [.., a, b, c, d] = v6.octets();
            IpAddr::V4(Ipv4Addr::new(a, b, c, d))
        }
        other => other,
    }
}

/// Resolves names to their allowed addresses. The client connects to exactly those, so a name can't
/// change between the check and the connection.
pub(crate) struct Resolver {
    /// Names that may have any address but a metadata service's: proxies, and a stored S3 endpoint,
    /// which earlier releases accepted at a link-local address.
    pub(crate) trusted: Vec<String>,
    /// Counts lookups, if connections are to be spread over all addresses of a name.
    pub(crate) rotation: Option<AtomicUsize>,
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let is_trusted = self.trusted.iter().any(|trusted| trusted == name.as_str());
        let turn = self.rotation.as_ref().map_or(0, |turn| turn.fetch_add(1, Ordering::Relaxed));
        Box::pin(async move {
            let name = name.as_str();
            // The client replaces the port with the URL's.
            let found = tokio::net::lookup_host((name, 0)).await?;
            let allowed = found.filter(|at| match name {
                LOCALHOST => at.ip().is_loopback(),
                _ if is_trusted => !is_metadata(at.ip()),
                _ => is_allowed(at.ip()),
            });
            let mut allowed: Vec<SocketAddr> = allowed.collect();
            let Some(first) = turn.checked_rem(allowed.len()) else {
                return Err(format!("the host name has no allowed address: {REFUSED}").into());
            };
            allowed.rotate_left(first);
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tls_may_leave_the_machine() {
        let is_exposed = |url: &str| is_plaintext_off_loopback(&url.parse().unwrap());
        for url in ["https://lake", "http://localhost:1", "http://127.0.0.2", "http://[::1]:1"] {
            assert!(!is_exposed(url), "{url}");
        }
        for url in ["http://lake", "http://0.0.0.0:1", "http://[::]:1", "http://127.example.net"] {
            assert!(is_exposed(url), "{url}");
        }
    }

    #[test]
    fn authorities_of_this_machine() {
        let names = ["localhost", "LocalHost.:9000", "my.bucket.localhost:1"];
        let addresses = ["127.0.0.1", "127.1.2.3:1", "[::1]", "[::1]:1", "[::ffff:127.0.0.1]:1"];
        for authority in names.into_iter().chain(addresses) {
            assert!(is_loopback_authority(authority), "{authority}");
        }
        let names = ["", "lake", "notlocalhost", "localhost.example.net", "127.0.0.1.example.net"];
        let others = ["0.0.0.0:1", "[::]:1", "localhost:1@lake", "lake/a.localhost", "localhost:x"];
        for authority in names.into_iter().chain(others) {
            assert!(!is_loopback_authority(authority), "{authority}");
        }
    }

    #[test]
    fn inside_and_outside_but_not_the_cloud_itself() {
        for good in [
            "127.0.0.1",
            "10.0.0.7",
            "192.168.1.1",
            "100.64.0.1",
            "203.0.113.5",
            "::1",
            "fd00::1",
            "2001:db8::1",
        ] {
            assert!(is_allowed(good.parse().unwrap()), "{good}");
        }
        for bad in [
            "169.254.169.254",
            "::ffff:169.254.169.254",
            "64:ff9b::a9fe:a9fe",
            "fe80::1",
            "fd00:ec2::254",
            "100.100.100.200",
            "0.0.0.0",
            "::",
            "224.0.0.1",
            "255.255.255.255",
        ] {
            assert!(!is_allowed(bad.parse().unwrap()), "{bad}");
        }
    }

    /// An address in place of a name resolves to itself, without a name server.
    #[tokio::test]
    async fn names_lead_to_allowed_addresses_only() {
        let trusted = vec!["169.254.1.2".to_owned(), "169.254.169.254".to_owned()];
        let resolver = Resolver { trusted, rotation: Some(AtomicUsize::new(1)) };
        let resolve = |name: &str| resolver.resolve(name.parse().unwrap());
        let here: Vec<SocketAddr> = resolve(LOCALHOST).await.unwrap().collect();
        assert!(!here.is_empty() && here.iter().all(|at| at.ip().is_loopback()));
        assert!(resolve("169.254.169.254").await.is_err());
        assert!(resolve("169.254.1.3").await.is_err());
        assert!(resolve("169.254.1.2").await.is_ok());
    }
}
