//! Which requests go through which proxy.

use crate::address::is_loopback;
use crate::{Destination, Error};
use hyper_util::client::proxy::matcher::Matcher;
use std::sync::Once;
use url::Url;

/// The proxies of one destination. Their URLs may contain passwords.
pub(crate) struct Proxies {
    http: Option<Url>,
    https: Option<Url>,
    /// Intercepts the hosts that `NO_PROXY` does not list.
    unlisted: Matcher,
    includes_loopback: bool,
}

impl Proxies {
    pub(crate) fn from_env(destination: Destination<'_>) -> Result<Self, Error> {
        static LOGGED: Once = Once::new();
        let proxies = Self::new(destination, |name| std::env::var(name).ok())?;
        if let (Destination::Webhook | Destination::Standby, Some(proxy)) =
            (destination, &proxies.https)
        {
            let proxy = proxy.origin().ascii_serialization();
            let message = "https webhooks and standbys use a proxy, unless NO_PROXY lists them";
            LOGGED.call_once(|| tracing::info!(proxy, "{message}"));
        }
        Ok(proxies)
    }

    fn new(
        destination: Destination<'_>,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Error> {
        let variable = |name: &str| env(name).or_else(|| env(&name.to_lowercase()));
        let standard = |name| [name, "ALL_PROXY"].into_iter().find_map(|n| parse(&variable(n)?));
        let (http, https) = match destination {
            // A proxy that fails, or inspects TLS, must not stop the store or see its keys.
            Destination::Node | Destination::Vault => (None, None),
            // Owners of shares choose providers too, and names can't be checked behind a proxy.
            Destination::IdentityProvider { proxy } => {
                (None, proxy.map(|text| parse(text).ok_or(Error::IdentityProxy)).transpose()?)
            }
            // Without TLS the proxy would read the token.
            Destination::Webhook | Destination::Standby => (None, standard("HTTPS_PROXY")),
            Destination::S3 { .. } | Destination::Api => {
                (standard("HTTP_PROXY"), standard("HTTPS_PROXY"))
            }
        };
        let mut listed = variable("NO_PROXY").unwrap_or_default();
        // To the matcher, `*` means only names.
        if listed.split(',').any(|entry| entry.trim() == "*") {
            listed.push_str(",0.0.0.0/0,::/0");
        }
        Ok(Self {
            http,
            https,
            unlisted: Matcher::builder().all("http://unused").no(listed).build_lossy(),
            includes_loopback: matches!(destination, Destination::IdentityProvider { .. }),
        })
    }

    pub(crate) fn for_url(&self, url: &Url) -> Option<&Url> {
        let proxy = if url.scheme() == "https" { &self.https } else { &self.http }.as_ref()?;
        self.unlisted.intercept(&url.origin().ascii_serialization().parse().ok()?)?;
        (self.includes_loopback || !is_loopback(url)).then_some(proxy)
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &str> {
        self.http.iter().chain(&self.https).filter_map(Url::host_str)
    }
}

/// A proxy's URL, whose scheme may be left out.
fn parse(text: &str) -> Option<Url> {
    let scheme = if text.contains("://") { "" } else { "http://" };
    Url::parse(&format!("{scheme}{text}")).ok().filter(Url::has_host)
}

/// The scheme, host and port of the proxy that a request for `url` goes through, if there is one.
pub fn proxy_origin(destination: Destination<'_>, url: &Url) -> Option<String> {
    let proxies = Proxies::from_env(destination).ok()?;
    Some(proxies.for_url(url)?.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    const STANDARD: [(&str, &str); 3] = [
        ("HTTP_PROXY", "user:secret@plain:3128"),
        ("https_proxy", "http://tunnel:3128"),
        ("NO_PROXY", "corp.test, 10.0.0.0/8"),
    ];
    const OWN_PROXY: Destination<'_> = Destination::IdentityProvider { proxy: Some("own:3128") };

    fn route(destination: Destination<'_>, env: &[(&str, &str)], url: &str) -> String {
        let env = |name: &str| Some(env.iter().find(|(key, _)| *key == name)?.1.to_owned());
        let proxies = Proxies::new(destination, env).unwrap();
        let proxy = proxies.for_url(&url.parse().unwrap());
        proxy.and_then(Url::host_str).unwrap_or("direct").to_owned()
    }

    #[test]
    fn the_destination_and_the_scheme_choose_the_proxy() {
        let endpoint = &"https://host.test".parse().unwrap();
        for (destination, expected) in [
            (Destination::Api, ["plain", "tunnel"]),
            (Destination::S3 { endpoint }, ["plain", "tunnel"]),
            (Destination::Webhook, ["direct", "tunnel"]),
            (Destination::Standby, ["direct", "tunnel"]),
            (OWN_PROXY, ["direct", "own"]),
            (Destination::IdentityProvider { proxy: None }, ["direct", "direct"]),
            (Destination::Vault, ["direct", "direct"]),
            (Destination::Node, ["direct", "direct"]),
        ] {
            let urls = ["http://host.test", "https://host.test"];
            assert_eq!(urls.map(|url| route(destination, &STANDARD, url)), expected);
        }
    }

    #[test]
    fn loopback_and_listed_hosts_are_reached_directly() {
        for host in ["localhost", "127.0.0.2:9000", "[::1]", "a.corp.test", "10.1.2.3"] {
            assert_eq!(route(Destination::Api, &STANDARD, &format!("https://{host}")), "direct");
        }
        assert_eq!(route(OWN_PROXY, &STANDARD, "https://corp.test"), "direct");
        assert_eq!(route(OWN_PROXY, &STANDARD, "https://localhost"), "own");
        let nowhere = [("HTTPS_PROXY", "tunnel"), ("no_proxy", "*")];
        for url in ["https://host.test", "https://192.0.2.1", "https://[2001:db8::1]"] {
            assert_eq!(route(Destination::Webhook, &nowhere, url), "direct");
        }
    }

    #[test]
    fn all_proxy_stands_in_for_an_empty_variable() {
        let env = [("HTTPS_PROXY", ""), ("ALL_PROXY", "any:3128")];
        assert_eq!(route(Destination::Webhook, &env, "https://host.test"), "any");
        assert_eq!(route(Destination::Webhook, &env, "http://host.test"), "direct");
    }

    #[test]
    fn an_invalid_identity_proxy_is_an_error() {
        let destination = Destination::IdentityProvider { proxy: Some("http://u:secret@[") };
        assert!(matches!(Proxies::new(destination, |_| None), Err(Error::IdentityProxy)));
    }
}
