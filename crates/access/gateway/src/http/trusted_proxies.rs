//! Whose word counts when somebody else speaks for a client.
//!
//! Behind a balancer every connection comes from the balancer. It names the client in
//! `X-Forwarded-For`, which anybody can send, so the header is believed from the networks alone that
//! the operator trusts, and only as far as one trusted proxy speaks for the next.

use crate::http::request::PathPrefix;
use http::header::HOST;
use http::{HeaderMap, Request, Version};
use lakeport_http::is_loopback_authority;
use lakeport_iam::Network;
use lakeport_settings::parse::is_path_prefix;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_PREFIX: &str = "x-forwarded-prefix";
/// Longest path prefix in bytes: it is repeated in every file URL.
const PREFIX_MAX: usize = 256;
const FORWARDED_PROTO: &str = "x-forwarded-proto";
/// How the names of other headers end in which proxies and CDNs name their client, such as `X-Real-IP`.
const CLIENT_ADDRESS_SUFFIXES: [&str; 4] =
    ["real-ip", "client-ip", "connecting-ip", "external-address"];

/// Whether a request has a header that proxies add. A client that sends one itself only loses access.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    let mut names = headers.keys().map(http::HeaderName::as_str);
    names.any(|name| {
        // The names of an object's metadata are the client's choice.
        !name.starts_with("x-amz-")
            && (name.contains("forwarded")
                || CLIENT_ADDRESS_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
                || ["via", "cdn-loop"].contains(&name))
    })
}

/// Whether a request that arrived over loopback was also addressed to it. A proxy that adds no header still passes on the
/// host that its client named, or, as nginx does before it is configured, names its own in HTTP/1.0.
pub(crate) fn is_addressed_to_loopback<B>(request: &Request<B>) -> bool {
    let headers = request.headers().get_all(HOST).iter();
    let headers = headers.map(|value| value.to_str().unwrap_or_default());
    let target = request.uri().authority().map(|authority| authority.as_str());
    let mut hosts = headers.chain(target).peekable();
    request.version() >= Version::HTTP_11
        && hosts.peek().is_some()
        && hosts.all(is_loopback_authority)
}

/// Networks of balancers and proxies.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies {
    networks: Arc<[Network]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    pub(crate) secure: bool,
}

impl TrustedProxies {
    /// Addresses and networks, such as `10.0.0.7` and `10.1.0.0/16`.
    pub fn new(networks: &[String]) -> Result<Self, String> {
        let read = |text: &String| {
            let network = Network::parse(text.trim());
            network.ok_or_else(|| {
                format!("'{text}' is not an IP address or a CIDR range such as 10.1.0.0/16")
            })
        };
        let networks = networks.iter().map(read).collect::<Result<_, _>>()?;
        Ok(Self { networks })
    }

    pub(crate) fn trust(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|net| net.contains(address))
    }

    /// Where a request comes from that came over a connection from `peer`.
    pub(crate) fn origin(&self, peer: Origin, headers: &HeaderMap) -> Origin {
        if !self.trust(peer.address) {
            return peer;
        }
        let scheme = headers.get(FORWARDED_PROTO).map(|value| value.as_bytes());
        Origin {
            address: self.client(peer.address, headers),
            secure: match scheme {
                Some(scheme) if scheme.eq_ignore_ascii_case(b"https") => true,
                Some(scheme) if scheme.eq_ignore_ascii_case(b"http") => false,
                _ => peer.secure,
            },
        }
    }

    /// The path that a trusted proxy says it has removed.
    pub(crate) fn prefix(&self, peer: Origin, headers: &HeaderMap) -> Option<PathPrefix> {
        let prefix = headers.get(FORWARDED_PREFIX)?.to_str().ok()?.trim_end_matches('/');
        let is_valid = (1..=PREFIX_MAX).contains(&prefix.len()) && is_path_prefix(prefix);
        (is_valid && self.trust(peer.address)).then(|| PathPrefix(prefix.to_owned()))
    }

    /// The last address that a trusted proxy has named. Each one adds whom it was asked by at the end, so
    /// what stands before the first stranger is that stranger's own word.
    fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lists = headers.get_all(FORWARDED_FOR).iter().rev();
        let hops = lists.flat_map(|list| list.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        for hop in hops {
            if !self.trust(client) {
                break;
            }
            match read_hop(hop) {
                Some(address) => client = told_by(peer, address),
                None => break,
            }
        }
        client
    }
}

/// What is made of an address that a peer names. The loopback address of another machine is not ours, and
/// opens nothing here.
pub(crate) fn told_by(peer: IpAddr, address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        address if address.is_loopback() && !peer.is_loopback() => peer,
        address => address,
    }
}

/// An address, with or without brackets and a port.
fn read_hop(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let plain = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let address = plain.unwrap_or(text).parse().ok();
    address.or_else(|| text.parse().ok().map(|a: SocketAddr| a.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};
    use proptest::prelude::*;

    fn trusted() -> TrustedProxies {
        let networks = ["10.0.0.0/8", "127.0.0.1", "2001:db8:1::/48"].map(str::to_owned);
        TrustedProxies::new(&networks).unwrap()
    }

    fn headers(name: &'static str, values: &[&str]) -> HeaderMap {
        let name = HeaderName::from_static(name);
        let values = values.iter();
        let values = values.map(|v| HeaderValue::from_bytes(v.as_bytes()).unwrap());
        values.map(|value| (name.clone(), value)).collect()
    }

    fn check(peer: &str, lists: &[&str], expected: &str) {
        let peer = Origin { address: peer.parse().unwrap(), secure: false };
        let origin = trusted().origin(peer, &headers(FORWARDED_FOR, lists));
        assert_eq!(origin.address.to_string(), expected, "{peer:?} {lists:?}");
    }

    #[test]
    fn the_last_address_that_a_proxy_names() {
        check("10.1.2.3", &["203.0.113.7"], "203.0.113.7");
        check("10.1.2.3", &[], "10.1.2.3");
        // What the client says of itself stands before it.
        check("10.1.2.3", &["192.0.2.1, 203.0.113.7"], "203.0.113.7");
        check("10.1.2.3", &["192.0.2.1", "203.0.113.7"], "203.0.113.7");
        // A proxy behind a proxy.
        check("10.1.2.3", &["192.0.2.1,203.0.113.7 , 10.9.9.9"], "203.0.113.7");
        check("10.1.2.3", &["10.8.8.8, 10.9.9.9"], "10.8.8.8");
        check("2001:db8:1::5", &["2001:db8:2::1"], "2001:db8:2::1");
    }

    #[test]
    fn a_stranger_speaks_for_nobody() {
        for peer in ["203.0.113.7", "2001:db8:2::1", "127.0.0.2"] {
            check(peer, &["10.1.2.3"], peer);
            check(peer, &["127.0.0.1", "10.1.2.3, 10.1.2.3"], peer);
        }
    }

    #[test]
    fn every_form_of_an_address() {
        check("10.1.2.3", &["203.0.113.7:4711"], "203.0.113.7");
        check("10.1.2.3", &["[2001:db8:2::1]"], "2001:db8:2::1");
        check("10.1.2.3", &["[2001:db8:2::1]:443"], "2001:db8:2::1");
        check("10.1.2.3", &["::ffff:203.0.113.7"], "203.0.113.7");
    }

    /// Only a trusted proxy can have written it there: it stays the one we know.
    #[test]
    fn garbage_ends_the_search() {
        for garbage in ["", "unknown", "_hidden", "203.0.113", "1.2.3.4:x", "[::1", "\u{fc}", "-"] {
            check("10.1.2.3", &[garbage], "10.1.2.3");
            let list = format!("192.0.2.1, {garbage}, 10.9.9.9");
            check("10.1.2.3", &[&list], "10.9.9.9");
            check("10.1.2.3", &[&format!("{garbage}, 192.0.2.1")], "192.0.2.1");
        }
    }

    /// A node shows its metrics to its own machine.
    #[test]
    fn nobody_is_local_by_the_word_of_another_machine() {
        for local in ["127.0.0.1", "::1", "::ffff:127.0.0.1", "127.0.0.1:80"] {
            check("10.1.2.3", &[local], "10.1.2.3");
        }
        check("127.0.0.1", &["::1"], "::1");
        check("127.0.0.1", &["127.0.0.1, 203.0.113.7"], "203.0.113.7");
    }

    #[test]
    fn schemes() {
        let check = |peer: &str, secure: bool, scheme: &[&str], expected: bool| {
            let address = peer.parse().unwrap();
            let peer = Origin { address, secure };
            let origin = trusted().origin(peer, &headers(FORWARDED_PROTO, scheme));
            assert_eq!(origin.secure, expected, "{peer:?} {scheme:?}");
        };
        check("10.1.2.3", false, &["https"], true);
        check("10.1.2.3", true, &["http"], false);
        check("10.1.2.3", true, &["nonsense"], true);
        check("10.1.2.3", false, &["https, http"], false);
        check("203.0.113.7", false, &["https"], false);
        check("203.0.113.7", true, &["http"], true);
    }

    #[test]
    fn networks_are_checked() {
        for bad in ["", "lake", "10.0.0.0/33", "10.0.0.1:80"] {
            assert!(TrustedProxies::new(&[bad.to_owned()]).is_err(), "{bad}");
        }
        assert!(!TrustedProxies::default().trust([127, 0, 0, 1].into()));
    }

    proptest! {
        /// Whatever a client sends, the proxy's own word comes last and holds.
        #[test]
        fn a_client_can_not_hide(claimed in "[ -~]{0,60}", peer in "10\\.[0-9]\\.0\\.1") {
            let list = format!("{claimed}, 203.0.113.7");
            check(&peer, &[&claimed, &list], "203.0.113.7");
            let stranger = [203, 0, 113, 9].into();
            let origin = Origin { address: stranger, secure: false };
            prop_assert_eq!(trusted().origin(origin, &headers(FORWARDED_FOR, &[&claimed])), origin);
        }
    }
}
