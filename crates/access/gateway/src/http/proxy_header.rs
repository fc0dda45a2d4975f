//! The PROXY protocol, versions 1 and 2: a balancer that passes on bytes instead of requests says first
//! whose they are.
//!
//! Nothing tells such a connection from others but its first bytes, so they are looked at where they lie,
//! and taken only when they are a header. Read from trusted proxies alone: see [`crate::TrustedProxies`].

use crate::http::trusted_proxies::Origin;
use proxy_header::{Error, ParseConfig, ProxyHeader};
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// What a header begins with, by version.
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];
/// Longest header that is read. Addresses take 52 bytes; the rest is what balancers tell of TLS and themselves.
const HEADER_BYTES_MAX: usize = 2_048;
/// Pause before bytes that end in the middle of a header are looked at again. They are sent at once, so this
/// is rare.
const PAUSE: Duration = Duration::from_millis(5);

/// What the first bytes of a connection are.
#[derive(Debug, PartialEq, Eq)]
enum Beginning {
    /// A header of so many bytes, and the client if it names one: a balancer that looks whether we are well
    /// speaks for itself.
    Header(usize, Option<Origin>),
    /// Not known before there are more.
    Unfinished,
    /// The client's own.
    Other,
}

/// Takes a header off a connection, if it begins with one, and says who the client is, if that
/// does. The caller limits the time. Fails with `InvalidData` for what begins like a header and is
/// none.
pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Option<Origin>> {
    let mut bytes = [0; HEADER_BYTES_MAX];
    loop {
        let n = stream.peek(&mut bytes).await?;
        match beginning(&bytes[..n])? {
            Beginning::Header(len, client) => {
                stream.read_exact(&mut bytes[..len]).await?;
                return Ok(client);
            }
            // Closed before it sent anything.
            Beginning::Unfinished if n == 0 => return Ok(None),
            Beginning::Unfinished => tokio::time::sleep(PAUSE).await,
            Beginning::Other => return Ok(None),
        }
    }
}

/// Whether the first bytes that arrive begin a header. Unlike [`read`], this takes nothing and looks only once.
pub(crate) async fn is_next(stream: &TcpStream) -> bool {
    let mut bytes = [0; 16];
    let n = stream.peek(&mut bytes).await.unwrap_or(0);
    SIGNATURES.iter().any(|signature| bytes[..n].starts_with(signature))
}

fn beginning(bytes: &[u8]) -> io::Result<Beginning> {
    if !SIGNATURES.iter().any(|s| bytes.starts_with(s)) {
        let may_be = SIGNATURES.iter().any(|s| s.starts_with(bytes));
        return Ok(if may_be { Beginning::Unfinished } else { Beginning::Other });
    }
    match ProxyHeader::parse(bytes, ParseConfig::default()) {
        Ok((header, len)) => {
            let client = header.proxied_address().map(|addresses| Origin {
                address: addresses.source.ip(),
                secure: header.ssl().is_some_and(|tls| tls.client_ssl()),
            });
            Ok(Beginning::Header(len, client))
        }
        Err(Error::BufferTooShort) if bytes.len() < HEADER_BYTES_MAX => Ok(Beginning::Unfinished),
        Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proxy_header::{ProxiedAddress, SslInfo, Tlv};

    fn client(address: &str, secure: bool) -> Option<Origin> {
        let address = address.parse().unwrap();
        Some(Origin { address, secure })
    }

    fn second_version(from: &str, tls: bool) -> Vec<u8> {
        let to = if from.starts_with('[') { "[::1]:9000" } else { "127.0.0.1:9000" };
        let addresses = ProxiedAddress::stream(from.parse().unwrap(), to.parse().unwrap());
        let told = tls.then(|| Tlv::Ssl(SslInfo::new(true, false, false, 0)));
        let mut bytes = Vec::new();
        let header = ProxyHeader::with_tlvs(Some(addresses), told);
        header.encode_v2(&mut bytes).unwrap();
        bytes
    }

    /// The header with a request behind it, and every beginning of it.
    fn check(header: &[u8], expected: Option<Origin>) {
        let whole = [header, b"GET / HTTP/1.1\r\n"].concat();
        let found = beginning(&whole).unwrap();
        assert_eq!(found, Beginning::Header(header.len(), expected));
        for end in 0..header.len() {
            let found = beginning(&header[..end]).unwrap();
            assert_eq!(found, Beginning::Unfinished, "{end}");
        }
    }

    #[test]
    fn headers() {
        check(b"PROXY TCP4 203.0.113.7 10.0.0.1 4711 9000\r\n", client("203.0.113.7", false));
        check(b"PROXY TCP6 2001:db8::7 2001:db8::1 4711 9000\r\n", client("2001:db8::7", false));
        check(b"PROXY UNKNOWN\r\n", None);
        check(&second_version("203.0.113.7:4711", false), client("203.0.113.7", false));
        check(&second_version("[2001:db8::7]:4711", true), client("2001:db8::7", true));
        // Of the balancer itself.
        check(b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", None);
    }

    #[test]
    fn what_begins_otherwise_is_left_alone() {
        for bytes in [
            "GET / HTTP/1.1\r\n",
            "PUT /b/k HTTP/1.1\r\n",
            "PRI * HTTP/2.0\r\n\r\n",
            "\x16\x03\x01",
            "\r\nGET / HTTP/1.1\r\n",
            "PROXY\r\n",
            "proxy TCP4 203.0.113.7 10.0.0.1 4711 9000\r\n",
        ] {
            assert_eq!(beginning(bytes.as_bytes()).unwrap(), Beginning::Other);
        }
    }

    #[test]
    fn what_is_malformed_is_refused() {
        let mut long = second_version("203.0.113.7:1", false);
        long[14..16].copy_from_slice(&60_000_u16.to_be_bytes());
        long.resize(HEADER_BYTES_MAX, 0);
        let too_long = [b"PROXY TCP4 ".as_slice(), &[b'1'; 200]].concat();
        for bytes in [
            b"PROXY TCP4 203.0.113.7 10.0.0.1 4711 90000\r\n".as_slice(),
            b"PROXY TCP4 203.0.113 10.0.0.1 4711 9000\r\n",
            b"PROXY UDP4 203.0.113.7 10.0.0.1 4711 9000\r\n",
            b"PROXY TCP4 2001:db8::7 2001:db8::1 4711 9000\r\n",
            b"\r\n\r\n\0\r\nQUIT\n\x31\x11\0\x0c123412341212",
            &too_long,
            &long,
        ] {
            assert!(beginning(bytes).is_err(), "{}", bytes.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn never_panics(version in 0..2_usize, rest: Vec<u8>) {
            let _ = beginning(&[SIGNATURES[version], &rest].concat());
            let _ = beginning(&rest);
        }
    }
}
