//! The URLs that an identity provider may have.

use lakeport_http::{is_allowed_host, is_plaintext_off_loopback};
use url::Url;

/// Checks a URL before anything is sent to it. Over plain HTTP anybody on the way could answer with keys
/// of their own, so it is taken on this machine only.
pub(super) fn check_url(url: &Url) -> Result<(), &'static str> {
    if !matches!(url.scheme(), "http" | "https") || is_plaintext_off_loopback(url) {
        return Err("use https://; http is allowed only for localhost");
    }
    if !is_allowed_host(url) {
        return Err("this IP address is not allowed for an identity provider");
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL must not contain a user name or password");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
