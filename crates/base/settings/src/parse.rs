//! Parsers for the values of settings. Each error is a message for the operator.

use lakeport_types::{Geometry, parse_size};
use percent_encoding::percent_decode_str;
use url::Url;

pub use lakeport_settings_core::parse::*;

/// Below this a lost drive takes months to heal: more likely the unit is missing.
const SPEED_MIN: u64 = 1_000_000;

/// With more parity than this times the data, the trailers of large objects exceed their size limit.
const PARITY_MAX: u8 = 2;

/// Which host the URLs of data files name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlMode {
    /// The one endpoint that recipients use; the load balancer behind it knows the nodes.
    Balanced,
    /// A node that holds the file.
    Direct,
}

/// `off`, `*`, or names with commas between them. They need not exist yet.
pub fn names(text: &str) -> Result<Vec<String>, String> {
    let name = |name: &str| {
        if name.is_empty() || name.contains([' ', '/']) || name.contains(char::is_control) {
            Err("expected off, *, or names without an alias, such as sales,billing".to_owned())
        } else {
            Ok(name.to_owned())
        }
    };
    match text {
        "off" => Ok(Vec::new()),
        _ => text.split(',').map(str::trim).map(name).collect(),
    }
}

/// One line for people.
pub fn title(text: &str) -> Result<String, String> {
    if (1..=100).contains(&text.trim().chars().count()) && !text.contains(char::is_control) {
        Ok(text.trim().to_owned())
    } else {
        Err("expected 1 to 100 characters on one line".to_owned())
    }
}

/// `off`, or origins as browsers send them, separated by commas. Each may have one `*`.
pub fn origins(text: &str) -> Result<Vec<String>, String> {
    if text == "off" {
        return Ok(Vec::new());
    }
    let origin = |written: &str| {
        let origin = written.trim().trim_end_matches('/').to_ascii_lowercase();
        let sample = origin.replace(":*", ":1").replace('*', "a");
        let is_origin = Url::parse(&sample).is_ok_and(|url| {
            let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
            url.host_str().is_some_and(|host| sample == format!("{}://{host}{port}", url.scheme()))
        });
        if origin == "*" || (is_origin && origin.matches('*').count() <= 1) {
            Ok(origin)
        } else {
            Err(format!(
                "{written:?} is not an origin: write scheme://host[:port] with at most one *, and without a path or the default port"
            ))
        }
    };
    text.split(',').map(origin).collect()
}

/// How much of a node's drives something may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceLimit {
    Bytes(u64),
    Percent(u64),
}

impl SpaceLimit {
    /// In bytes, for drives of this capacity.
    pub fn of(self, capacity_bytes: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => capacity_bytes / 100 * percent,
        }
    }
}

/// A size, a whole percentage, or `off`. A size below 1 MB has probably lost its unit.
pub fn space_limit(text: &str) -> Result<SpaceLimit, String> {
    let limit = match text.strip_suffix('%') {
        Some(percent) => percent.parse::<u64>().ok().filter(|n| *n <= 100).map(SpaceLimit::Percent),
        None if text == "off" => Some(SpaceLimit::Bytes(0)),
        None => size(text).ok().filter(|n| *n >= 1_000_000).map(SpaceLimit::Bytes),
    };
    limit.ok_or_else(|| {
        "expected off, a percentage such as 25%, or a size of at least 1MB, such as 500GiB"
            .to_owned()
    })
}

/// Bytes, such as `100MB` or `4GiB`.
pub fn size(text: &str) -> Result<u64, String> {
    parse_size(text).map_err(|error| error.to_string())
}

/// Bytes per second; `0` is unlimited.
pub fn speed(text: &str) -> Result<u64, String> {
    if text.trim() == "0" {
        return Ok(0);
    }
    Some(size(text)?)
        .filter(|speed| *speed >= SPEED_MIN)
        .ok_or_else(|| "expected 0 (no limit) or at least 1MB, such as 100MB".to_owned())
}

/// `http(s)://HOST[:PORT]`, normalised as clients write it in the signed `Host` header: in lower case, and without the
/// default port.
pub fn endpoint(text: &str) -> Result<String, String> {
    let url = Url::parse(text).map_err(|error| error.to_string())?;
    let is_plain = matches!(url.scheme(), "http" | "https")
        && url.path() == "/"
        && url.query().is_none()
        && url.fragment().is_none()
        && url.username().is_empty()
        && url.password().is_none();
    if is_plain {
        Ok(url.origin().ascii_serialization())
    } else {
        Err("expected http(s)://HOST[:PORT] and nothing more".to_owned())
    }
}

/// An [`endpoint`] that may have a path, which a proxy removes. Without a slash at the end, and without the path of
/// an API, which a URL from a profile has.
pub fn public_url(text: &str) -> Result<String, String> {
    let mut url = Url::parse(text).map_err(|error| error.to_string())?;
    let segments = url.path().trim_end_matches('/').split('/');
    let segments =
        segments.take_while(|segment| !["_delta-sharing", "_iceberg-sharing"].contains(segment));
    let path = Vec::from_iter(segments).join("/");
    url.set_path("/");
    match endpoint(url.as_str()) {
        Ok(origin) if is_path_prefix(&path) => Ok(origin + &path),
        _ => Err(
            "expected http(s)://HOST[:PORT][/PATH], with only letters, digits and -._~ in the path"
                .to_owned(),
        ),
    }
}

/// The [`endpoint`] of a listener that is bound to the URL `bound`. If that has the unspecified address, the host is taken
/// from `known`, which is another URL of the same machine.
pub fn listener_endpoint(bound: &str, known: &str) -> Option<String> {
    let mut url = Url::parse(bound).ok()?;
    if matches!(url.host_str()?, "0.0.0.0" | "[::]") {
        url.set_host(Url::parse(known).ok()?.host_str()).ok()?;
    }
    Some(url.origin().ascii_serialization())
}

/// Whether a path is empty or has only segments that clients and proxies leave as they are.
pub fn is_path_prefix(path: &str) -> bool {
    let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let mut segments = path.split('/');
    segments.next() == Some("")
        && segments.all(|segment| {
            !matches!(segment, "" | "." | "..") && segment.bytes().all(is_unreserved)
        })
}

/// Where nodes fetch the certificate that recipients see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndpointCheck {
    Off,
    /// At the endpoint's own host and port.
    On,
    /// At this `HOST:PORT`.
    At(String),
}

/// `on`, `off` or `HOST:PORT`.
pub fn endpoint_check(text: &str) -> Result<EndpointCheck, String> {
    let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    match text {
        "on" => Ok(EndpointCheck::On),
        "off" => Ok(EndpointCheck::Off),
        _ if has_port && endpoint(&format!("https://{text}")).is_ok() => {
            Ok(EndpointCheck::At(text.to_owned()))
        }
        _ => Err("expected on, off or HOST:PORT".to_owned()),
    }
}

/// `balanced` or `direct`.
pub fn url_mode(text: &str) -> Result<UrlMode, String> {
    match text {
        "balanced" => Ok(UrlMode::Balanced),
        "direct" => Ok(UrlMode::Direct),
        _ => Err("expected balanced or direct".to_owned()),
    }
}

/// One character, which may be percent-encoded, that has no other meaning in names and URLs.
pub fn separator(text: &str) -> Result<char, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    let mut chars = decoded.iter().flat_map(|text| text.chars());
    match (chars.next(), chars.next()) {
        (Some(one), None) if !"/%?#&=+, ".contains(one) && !one.is_alphanumeric() => Ok(one),
        _ => {
            Err("use one character that is not a letter, a digit or reserved in URLs, such as %2E"
                .into())
        }
    }
}

/// Data and parity shards, such as `8+4`.
pub fn geometry(text: &str) -> Result<Geometry, String> {
    let geometry = Geometry::parse(text).filter(|g| g.parity <= PARITY_MAX * g.data);
    geometry.ok_or_else(|| {
        format!(
            "expected data+parity, such as 8+4: {} shards at most, with parity at most twice the data",
            Geometry::MAX_WIDTH
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speeds() {
        let check = |text, expected| assert_eq!(speed(text).ok(), expected, "{text}");
        check("0", Some(0));
        check("100MB", Some(100_000_000));
        check("100 MB", Some(100_000_000));
        check("64MiB", Some(64 << 20));
        check("2GB", Some(2_000_000_000));
        check("1500000", Some(1_500_000));
        for bad in ["", "MB", "100", "-1", "1.5GB", "10Mbit", "0MB"] {
            check(bad, None);
        }
        check("99999999999GB", None);
    }

    /// A URL that is signed for `lake:443` is requested with `Host: lake`, and rejected.
    #[test]
    fn endpoints_are_normalised_as_clients_write_them() {
        for (text, expected) in [
            ("http://localhost:9000", "http://localhost:9000"),
            ("https://Lake.Example.net:443/", "https://lake.example.net"),
            ("http://lake.example.net:80", "http://lake.example.net"),
            ("https://lake.example.net:80", "https://lake.example.net:80"),
            ("http://[::1]:9000/", "http://[::1]:9000"),
        ] {
            assert_eq!(endpoint(text).as_deref(), Ok(expected));
        }
        for bad in [
            "",
            "lake.example.net",
            "lake.example.net:9000",
            "ftp://x",
            "https://",
            "https://x/path",
            "https://u@x",
            "https://:p@x",
            "https://x?y",
            "https://x#y",
        ] {
            assert!(endpoint(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn public_urls_may_have_a_path() {
        for (text, expected) in
            [("https://X:443/", "https://x"), ("https://x/data/Lake-1/", "https://x/data/Lake-1")]
        {
            assert_eq!(public_url(text).as_deref(), Ok(expected));
        }
        for bad in
            ["https://x/a b", "https://x//a", "https://x/a?b", "https://u@x/a", "ftp://x/a", "x:y"]
        {
            assert!(public_url(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn separators() {
        assert_eq!(separator("%2E"), Ok('.'));
        assert_eq!(separator("."), Ok('.'));
        assert_eq!(separator("%1F"), Ok('\u{1f}'));
        for bad in ["", "ab", "%2F", "a", "%", "%FF", "&", " "] {
            assert!(separator(bad).is_err(), "{bad}");
        }
    }
}
