//! The region for which requests are signed, and how a store names the right one.

use crate::s3::Element;
use reqwest::header::HeaderMap;
use url::Url;

/// Far above the names of all known stores.
const NAME_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Region {
    pub(crate) name: String,
    /// The endpoint that serves it.
    pub(crate) url: Url,
}

/// Checks the value of an option that names a region.
pub fn parse_region(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then(|| text.to_owned()).ok_or("expected a name such as eu-west-1")
}

/// Whether a name can be one label of a host name.
fn is_label(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// Whether this is AWS's global endpoint or that of a region, and not a private, dual-stack or FIPS one.
fn is_aws(url: &Url) -> bool {
    let host = url.host_str().and_then(|host| host.strip_suffix(".amazonaws.com"));
    host.is_some_and(|host| host == "s3" || host.strip_prefix("s3.").is_some_and(is_label))
}

impl Region {
    /// The region that an error response asks for in place of this one. Only AWS serves it at another host.
    pub(crate) fn corrected(&self, status: u16, headers: &HeaderMap, body: &[u8]) -> Option<Self> {
        if !matches!(status, 301 | 400) {
            return None;
        }
        let document = Element::parse(body).unwrap_or_default();
        let header = headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let name = parse_region(header.unwrap_or(document.text_at("Region"))).ok()?;
        let mut url = self.url.clone();
        if status == 301 && is_aws(&url) && is_label(&name) {
            url.set_host(Some(&format!("s3.{name}.amazonaws.com"))).ok()?;
        }
        Some(Self { name, url }).filter(|named| named != self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn corrected(url: &str, status: u16, named: &str) -> Option<String> {
        let region = Region { name: "us-east-1".to_owned(), url: url.parse().unwrap() };
        let body = format!("<Error><Code>Any</Code><Region>{named}</Region></Error>");
        let found = region.corrected(status, &HeaderMap::new(), body.as_bytes())?;
        Some(format!("{} {}", found.name, found.url.host_str().unwrap()))
    }

    #[test]
    fn only_aws_moves_to_another_host() {
        for (url, status, named, expected) in [
            ("https://s3.amazonaws.com", 301, "eu-west-1", "eu-west-1 s3.eu-west-1.amazonaws.com"),
            (
                "https://s3.us-west-2.amazonaws.com",
                301,
                "us-east-1",
                "us-east-1 s3.us-east-1.amazonaws.com",
            ),
            (
                "https://s3.eu-west-1.amazonaws.com",
                400,
                "eu-west-1",
                "eu-west-1 s3.eu-west-1.amazonaws.com",
            ),
            ("https://s3.amazonaws.com", 301, "a.example/", "a.example/ s3.amazonaws.com"),
            ("https://s3.dualstack.a.amazonaws.com", 301, "b", "b s3.dualstack.a.amazonaws.com"),
            ("http://garage.example", 400, "garage", "garage garage.example"),
        ] {
            assert_eq!(corrected(url, status, named).as_deref(), Some(expected));
        }
    }

    #[test]
    fn other_errors_change_nothing() {
        for (status, named) in [(400, "us-east-1"), (400, ""), (400, "a b"), (403, "eu-west-1")] {
            assert_eq!(corrected("http://minio.example", status, named), None, "{status} {named}");
        }
    }
}
