//! Where identity providers may be.
//!
//! Companies run theirs inside, so private networks are taken. What only the machine's own link or cloud
//! answers is not: a URL must not make the server ask there for its own credentials.

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use url::{Host, Url};

/// Addresses that clouds answer their machines at, besides link-local ones: Alibaba's, Azure's, Oracle's.
const METADATA_V4: [Ipv4Addr; 3] = [
    Ipv4Addr::new(100, 100, 100, 200),
    Ipv4Addr::new(168, 63, 129, 16),
    Ipv4Addr::new(192, 0, 0, 192),
];
/// The same of AWS and Google.
const METADATA_V6: [Ipv6Addr; 2] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];
/// What IPv6 addresses that stand for IPv4 ones begin with (RFC 6052).
const NAT64: [u16; 6] = [0x64, 0xff9b, 0, 0, 0, 0];
/// The one name that is taken for this machine.
const LOCALHOST: &str = "localhost";

/// Whether the server may connect to an address that an administrator configured: an identity provider or a webhook.
pub fn may_connect_to(address: IpAddr) -> bool {
    match plain(address) {
        IpAddr::V4(v4) => {
            !(v4.is_link_local()
                || v4.is_multicast()
                || v4.is_broadcast()
                || v4.octets()[0] == 0
                || METADATA_V4.contains(&v4))
        }
        IpAddr::V6(v6) => {
            !(v6.is_unicast_link_local()
                || v6.is_multicast()
                || v6.is_unspecified()
                || METADATA_V6.contains(&v6))
        }
    }
}

/// The IPv4 address that an IPv6 one stands for.
fn plain(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if v6.segments()[..6] == NAT64 => {
            let [.., a, b, c, d] = v6.octets();
            IpAddr::V4(Ipv4Addr::new(a, b, c, d))
        }
        other => other,
    }
}

/// Checks a URL before anything is sent to it. Over plain HTTP anybody on the way could answer with keys
/// of their own, so it is taken on this machine only.
pub(super) fn check_url(url: &Url) -> Result<(), &'static str> {
    let (may_be, is_here) = match url.host() {
        Some(Host::Domain(name)) => (true, name == LOCALHOST),
        Some(Host::Ipv4(v4)) => (may_connect_to(v4.into()), v4.is_loopback()),
        Some(Host::Ipv6(v6)) => (may_connect_to(v6.into()), v6.is_loopback()),
        None => return Err("the URL has no host"),
    };
    let is_safe = match url.scheme() {
        "https" => true,
        "http" => is_here,
        _ => false,
    };
    if !is_safe {
        return Err("use https://; http is allowed only for localhost");
    }
    if !may_be {
        return Err("this IP address is not allowed for an identity provider");
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL must not contain a user name or password");
    }
    Ok(())
}

/// Looks names up, and leaves out addresses where no identity provider can be. Those that are left are
/// connected to: nobody can change the name in between.
pub(super) struct AllowedAddresses;

impl Resolve for AllowedAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let name = name.as_str();
            // The port of the URL takes the place of this one.
            let found = tokio::net::lookup_host((name, 0)).await?;
            let allowed = found.filter(|at| match name {
                LOCALHOST => at.ip().is_loopback(),
                _ => may_connect_to(at.ip()),
            });
            let allowed: Vec<SocketAddr> = allowed.collect();
            if allowed.is_empty() {
                return Err(
                    "the host name resolves to no IP address that is allowed for an identity provider".into(),
                );
            }
            let allowed: Addrs = Box::new(allowed.into_iter());
            Ok(allowed)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert!(may_connect_to(good.parse().unwrap()), "{good}");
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
            assert!(!may_connect_to(bad.parse().unwrap()), "{bad}");
        }
    }

    #[test]
    fn urls() {
        let check = |url: &str| check_url(&Url::parse(url).unwrap()).is_ok();
        for good in [
            "https://id.example.net/realms/lake",
            "https://10.0.0.7:8443/x",
            "http://localhost:8080/x",
            "http://127.0.0.1:8080/x",
            "http://[::1]:8080/x",
        ] {
            assert!(check(good), "{good}");
        }
        for bad in [
            "http://id.example.net/",
            "http://10.0.0.7/",
            "http://localhost.example.net/",
            "https://169.254.169.254/",
            "https://[fe80::1]/",
            "https://u:p@id.example.net/",
            "ftp://localhost/",
            "file:///etc/passwd",
        ] {
            assert!(!check(bad), "{bad}");
        }
    }

    #[tokio::test]
    async fn names_lead_to_allowed_addresses_only() {
        let resolve = |name: &str| AllowedAddresses.resolve(name.parse().unwrap());
        let here: Vec<SocketAddr> = resolve(LOCALHOST).await.unwrap().collect();
        assert!(!here.is_empty() && here.iter().all(|at| at.ip().is_loopback()));
        assert!(resolve("169.254.169.254").await.is_err());
    }
}
