//! Asks identity providers: where their keys are (OpenID Connect Discovery), and for the keys.

use super::address::check_url;
use super::keys::KeySet;
use http::StatusCode;
use http::header::{ACCEPT, CONTENT_TYPE};
use lakeport_http::{ClientBuilder, Destination};
use lakeport_types::{Secret, root_cause};
use reqwest::{Client, RequestBuilder};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::path::PathBuf;
use std::time::Duration;
use url::{Url, form_urlencoded};

/// Where discovery documents are, below the URL of their issuer.
const WELL_KNOWN: &str = "/.well-known/openid-configuration";
/// For one document, from the name to its last byte. Clients wait for both.
const TIME_MAX: Duration = Duration::from_secs(5);
/// Largest document in bytes. Those of large providers have some ten thousand.
const DOCUMENT_MAX: usize = 256 * 1024;
/// Longest URL in bytes: real ones have some hundred, and they are written to logs.
const URL_MAX: usize = 2_048;
/// How much of what a provider says of itself is shown, in characters.
const DISPLAY_MAX: usize = 256;

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("{url}: {why}")]
    Url { url: String, why: &'static str },
    #[error("the HTTP client can't be set up: {0}")]
    Client(String),
    #[error("{url} can't be read: {why}")]
    Unanswered { url: Url, why: String },
    #[error("{url} returned {status}{reason}")]
    Status { url: Url, status: StatusCode, reason: String },
    #[error("{url} is {what}")]
    Document { url: Url, what: &'static str },
    #[error("the discovery document is for a different issuer, {0}")]
    OtherIssuer(String),
}

/// What a provider says of itself.
#[derive(Deserialize)]
struct Discovered {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    /// The `iss` of the access tokens of AD FS.
    access_token_issuer: Option<String>,
}

/// Exchanges an authorization code.
pub(super) struct CodeRequest<'a> {
    pub(super) client_id: &'a str,
    /// `None` for a public client.
    pub(super) client_secret: Option<&'a str>,
    pub(super) code: &'a str,
    pub(super) verifier: &'a str,
    pub(super) redirect_uri: &'a str,
}

#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) id_token: String,
    pub(super) access_token: Option<String>,
}

/// An error response of RFC 6749.
#[derive(Deserialize)]
struct Refusal {
    error: String,
    #[serde(default)]
    error_description: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Fetcher {
    /// Further authorities to trust.
    pub(super) ca_file: Option<PathBuf>,
    pub(super) proxy: Option<Secret<String>>,
}

impl Fetcher {
    /// Finds the discovery document below an issuer's URL, or else at the URL itself. Returns its URL, issuer and keys.
    pub(super) async fn locate(&self, text: &str) -> Result<(String, String, KeySet), FetchError> {
        let mut url = config_url(text)?;
        let exact = String::from(parse_url(text.trim())?);
        let mut found = self.ask(&url).await;
        let is_absent = |found: &Result<(String, KeySet), FetchError>, at: &str| matches!(found, Err(FetchError::Status { url, .. } | FetchError::Document { url, .. }) if url.as_str() == at);
        if url != exact && is_absent(&found, &url) {
            let second = self.ask(&exact).await;
            if !is_absent(&second, &exact) {
                (url, found) = (exact, second);
            }
        }
        found.map(|(issuer, keys)| (url, issuer, keys))
    }

    /// The issuer that a discovery document is of, and its keys.
    async fn ask(&self, config_url: &str) -> Result<(String, KeySet), FetchError> {
        let (client, config_url, discovered) = self.discover(config_url).await?;
        let keys_url = keys_url(&config_url, &discovered.jwks_uri)?;
        let keys = get(&client, &keys_url).await?;
        let keys = KeySet::read(&keys)
            .ok_or(FetchError::Document { url: keys_url, what: "not a JSON Web Key Set" })?;
        Ok((discovered.issuer, keys))
    }

    async fn discover(&self, config_url: &str) -> Result<(Client, Url, Discovered), FetchError> {
        let config_url = parse_url(config_url)?;
        let fetcher = self.clone();
        // Reads the authorities of the system: those that were exchanged count at once.
        let made = tokio::task::spawn_blocking(move || client(&fetcher)).await;
        let client = made.map_err(|error| FetchError::Client(error.to_string()))?;
        let client = client.map_err(|error| FetchError::Client(error.to_string()))?;
        let discovered: Discovered = json(&client, config_url.clone()).await?;
        Ok((client, config_url, discovered))
    }

    /// Where browsers sign in.
    pub(super) async fn authorization_endpoint(&self, config_url: &str) -> Result<Url, FetchError> {
        let (_, config_url, discovered) = self.discover(config_url).await?;
        sign_in_url(config_url, discovered.authorization_endpoint)
    }

    pub(super) async fn sign_in_endpoints(&self, config_url: &str) -> Result<[Url; 2], FetchError> {
        let (_, config_url, discovered) = self.discover(config_url).await?;
        let authorization = sign_in_url(config_url.clone(), discovered.authorization_endpoint)?;
        Ok([authorization, sign_in_url(config_url, discovered.token_endpoint)?])
    }

    pub(super) async fn access_token_issuer(
        &self,
        config_url: &str,
    ) -> Result<Option<String>, FetchError> {
        Ok(self
            .discover(config_url)
            .await?
            .2
            .access_token_issuer
            .filter(|name| name.len() <= URL_MAX))
    }

    /// The claims at the userinfo endpoint; none if the provider has no such endpoint.
    pub(super) async fn userinfo(
        &self,
        config_url: &str,
        access_token: &str,
    ) -> Result<Map<String, Value>, FetchError> {
        let (client, config_url, discovered) = self.discover(config_url).await?;
        let Some(url) =
            discovered.userinfo_endpoint.map(|text| keys_url(&config_url, &text)).transpose()?
        else {
            return Ok(Map::new());
        };
        let claims = send(client.get(url.clone()).bearer_auth(access_token), &url).await?;
        serde_json::from_slice(&claims).map_err(|_| FetchError::Document {
            url,
            what: "not a userinfo endpoint that returns JSON",
        })
    }

    /// The tokens for an authorization code, not verified yet.
    pub(super) async fn tokens(
        &self,
        config_url: &str,
        request: &CodeRequest<'_>,
    ) -> Result<Tokens, FetchError> {
        let (client, config_url, discovered) = self.discover(config_url).await?;
        let url = sign_in_url(config_url, discovered.token_endpoint)?;
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([
                ("grant_type", "authorization_code"),
                ("client_id", request.client_id),
                ("code", request.code),
                ("code_verifier", request.verifier),
                ("redirect_uri", request.redirect_uri),
            ])
            .finish();
        let mut post =
            client.post(url.clone()).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(secret) = request.client_secret {
            let encode =
                |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            post = post.basic_auth(encode(request.client_id), Some(encode(secret)));
        }
        let tokens = serde_json::from_slice::<Tokens>(&send(post.body(form), &url).await?);
        let what = "not a token endpoint that returns an ID token";
        tokens.map_err(|_| FetchError::Document { url, what })
    }

    /// The keys of an issuer.
    pub(super) async fn keys(&self, config_url: &str, issuer: &str) -> Result<KeySet, FetchError> {
        match self.ask(config_url).await? {
            (of, keys) if of == issuer => Ok(keys),
            (of, _) => Err(FetchError::OtherIssuer(sanitize(&of))),
        }
    }
}

/// The URL of a discovery document, which may be written as that of its issuer.
pub(super) fn config_url(text: &str) -> Result<String, FetchError> {
    let mut url = parse_url(text.trim())?;
    if !url.path().ends_with(WELL_KNOWN) {
        let path = format!("{}{WELL_KNOWN}", url.path().trim_end_matches('/'));
        url.set_path(&path);
    }
    Ok(url.into())
}

fn parse_url(text: &str) -> Result<Url, FetchError> {
    let refused = |why| FetchError::Url { url: sanitize(text), why };
    if text.len() > URL_MAX {
        return Err(refused("it is too long"));
    }
    let url = Url::parse(text).map_err(|_| refused("not a valid URL"))?;
    check_url(&url).map_err(refused)?;
    Ok(url)
}

fn sign_in_url(config_url: Url, endpoint: Option<String>) -> Result<Url, FetchError> {
    match endpoint {
        Some(text) => keys_url(&config_url, &text),
        None => Err(FetchError::Document {
            url: config_url,
            what: "the document of a provider without browser sign-in",
        }),
    }
}

/// Where a provider has its keys, or another endpoint. One elsewhere must not choose what this machine asks itself.
fn keys_url(config_url: &Url, text: &str) -> Result<Url, FetchError> {
    let url = parse_url(text)?;
    match (config_url.scheme(), url.scheme()) {
        ("https", "http") => Err(FetchError::Url {
            url: sanitize(text),
            why: "jwks_uri and the other endpoints must use https when the provider does",
        }),
        _ => Ok(url),
    }
}

/// Makes untrusted text safe to log: drops control characters and truncates it.
fn sanitize(text: &str) -> String {
    let plain = text.chars().filter(|c| !c.is_control());
    plain.take(DISPLAY_MAX).collect()
}

fn client(fetcher: &Fetcher) -> Result<Client, lakeport_http::Error> {
    let proxy = fetcher.proxy.as_ref().map(|url| url.expose().as_str());
    let builder = ClientBuilder::new(Destination::IdentityProvider { proxy });
    builder.ca_file(fetcher.ca_file.as_deref())?.timeout(TIME_MAX).build()
}

async fn json<T: DeserializeOwned>(client: &Client, url: Url) -> Result<T, FetchError> {
    let document = get(client, &url).await?;
    serde_json::from_slice(&document)
        .map_err(|_| FetchError::Document { url, what: "not an OpenID Connect discovery document" })
}

async fn get(client: &Client, url: &Url) -> Result<Vec<u8>, FetchError> {
    send(client.get(url.clone()), url).await
}

async fn send(request: RequestBuilder, url: &Url) -> Result<Vec<u8>, FetchError> {
    let unanswered = |error: reqwest::Error| FetchError::Unanswered {
        url: url.clone(),
        why: root_cause(&error).to_string(),
    };
    let request = request.header(ACCEPT, "application/json");
    let mut answer = request.send().await.map_err(unanswered)?;
    if answer.status() != StatusCode::OK {
        let refusal = serde_json::from_slice::<Refusal>(
            &answer.chunk().await.ok().flatten().unwrap_or_default(),
        );
        let reason = refusal
            .map(|why| sanitize(format!(": {} {}", why.error, why.error_description).trim_end()));
        return Err(FetchError::Status {
            url: url.clone(),
            status: answer.status(),
            reason: reason.unwrap_or_default(),
        });
    }
    let mut document = Vec::new();
    while let Some(piece) = answer.chunk().await.map_err(unanswered)? {
        if document.len() + piece.len() > DOCUMENT_MAX {
            return Err(FetchError::Document { url: url.clone(), what: "too large" });
        }
        document.extend_from_slice(&piece);
    }
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_may_be_named_by_its_issuer() {
        let expected = "https://id.example.net/realms/lake/.well-known/openid-configuration";
        for text in [
            expected,
            "https://id.example.net/realms/lake",
            " https://id.example.net/realms/lake/ ",
        ] {
            assert_eq!(config_url(text).unwrap(), expected);
        }
        let with_query = format!("{expected}?appid=7");
        for text in [with_query.as_str(), "https://id.example.net/realms/lake?appid=7"] {
            assert_eq!(config_url(text).unwrap(), with_query);
        }
        for bad in ["", "lake", "http://id.example.net", "https://169.254.169.254"] {
            assert!(config_url(bad).is_err(), "{bad}");
        }
    }

    /// Services of this machine may trust whoever can reach them.
    #[test]
    fn providers_elsewhere_have_no_keys_here() {
        let check = |config: &str, keys: &str| {
            let config = Url::parse(config).unwrap();
            keys_url(&config, keys).is_ok()
        };
        assert!(check("https://id.example.net/", "https://keys.example.net/"));
        assert!(check("http://localhost:8080/", "http://localhost:8080/k"));
        assert!(!check("https://id.example.net/", "http://localhost:9000/"));
        let long = format!("https://id.example.net/{}", "k".repeat(URL_MAX));
        assert!(!check("https://id.example.net/", &long));
    }

    /// A provider could write lines of its own into the log, or fill it.
    #[test]
    fn what_providers_say_is_one_short_line() {
        assert_eq!(sanitize("a\nb\u{1b}[31m"), "ab[31m");
        assert_eq!(sanitize(&"x".repeat(1_000)).len(), DISPLAY_MAX);
    }
}
