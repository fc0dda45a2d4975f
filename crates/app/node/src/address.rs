//! Addresses as operators write them.

use anyhow::{Context, Result};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};

/// `:9000`, `127.0.0.1:9000`, `[::1]:9000`, `host:9000`.
pub(crate) fn parse(text: &str) -> Result<SocketAddr> {
    if let Some(port) = text.strip_prefix(':') {
        let port = port.parse().with_context(|| format!("'{text}': invalid port number"))?;
        let any =
            if has_ipv6() { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::from([0, 0, 0, 0]) };
        return Ok(SocketAddr::new(any, port));
    }
    text.to_socket_addrs()
        .with_context(|| format!("'{text}' is not a valid address: use HOST:PORT"))?
        .next()
        .with_context(|| format!("'{text}' does not resolve to an address"))
}

fn has_ipv6() -> bool {
    std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok()
}

/// What a client on this machine can reach the address by.
pub(crate) fn endpoint(address: SocketAddr, secure: bool) -> String {
    let scheme = if secure { "https" } else { "http" };
    let host = match address.ip() {
        ip if ip.is_unspecified() || ip.is_loopback() => "localhost".to_owned(),
        IpAddr::V6(ip) => format!("[{ip}]"),
        IpAddr::V4(ip) => ip.to_string(),
    };
    format!("{scheme}://{host}:{}", address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        assert_eq!(parse(":9000").unwrap().port(), 9000);
        assert!(parse(":9000").unwrap().ip().is_unspecified());
        assert_eq!(parse("127.0.0.1:1").unwrap().to_string(), "127.0.0.1:1");
        for bad in ["", "9000", ":x", "127.0.0.1"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert_eq!(endpoint(parse(":9000").unwrap(), false), "http://localhost:9000");
        assert_eq!(endpoint(parse("10.1.2.3:9000").unwrap(), true), "https://10.1.2.3:9000");
    }
}
