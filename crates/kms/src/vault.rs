//! Master keys in the transit secrets engine of Vault or OpenBao.

use crate::{Error, Key, KeyInfo, check_name};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Method, StatusCode};
use lakeport_types::Secret;
use reqwest::{Certificate, Client, redirect};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use url::Url;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Largest response. A key lists all its versions.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How a node authenticates to Vault.
#[derive(Clone, Debug)]
pub enum Token {
    /// With this token.
    Fixed(Secret<String>),
    /// With the token in this file. It is read for each request, so that Vault Agent can replace it.
    File(PathBuf),
}

/// Where Vault is.
#[derive(Clone, Debug)]
pub struct VaultSettings {
    /// Scheme, host and port.
    pub url: String,
    /// Path of the transit engine, after the namespace if there is one.
    pub mount: String,
    /// The credential.
    pub token: Token,
    /// Further certificate authorities, as PEM.
    pub ca_file: Option<PathBuf>,
}

/// A client of the transit engine.
pub struct Vault {
    client: Client,
    base: String,
    token: Token,
}

impl Vault {
    /// Makes no request.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn new(settings: VaultSettings) -> Result<Self, String> {
        let url = Url::parse(&settings.url).ok().filter(|url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().is_none()
        });
        let url = url.ok_or("the URL of Vault must be https://HOST:PORT, without credentials")?;
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let mut builder = Client::builder()
            .redirect(redirect::Policy::none())
            .no_proxy()
            .timeout(TIMEOUT);
        if let Some(path) = &settings.ca_file {
            let failed = |why: &dyn std::error::Error| format!("{}: {why}", path.display());
            let pem = std::fs::read(path).map_err(|error| failed(&error))?;
            builder = builder.tls_certs_merge(
                Certificate::from_pem_bundle(&pem).map_err(|error| failed(&error))?,
            );
        }
        Ok(Self {
            client: builder.build().map_err(|error| cause(&error))?,
            base: format!(
                "{}/v1/{}",
                url.as_str().trim_end_matches('/'),
                settings.mount.trim_matches('/')
            ),
            token: settings.token,
        })
    }

    pub(crate) async fn wrap(&self, name: &str, key: &Key) -> Result<String, Error> {
        // Vault would create a key that does not exist, also one with a misspelt name.
        self.version(name).await?;
        let body = json!({ "plaintext": STANDARD.encode(key.expose()) });
        let data = self.post(&format!("encrypt/{name}"), &body).await?;
        data["ciphertext"]
            .as_str()
            .map(str::to_owned)
            .ok_or_else(unexpected)
    }

    pub(crate) async fn unwrap(&self, name: &str, wrapped: &str) -> Result<Key, Error> {
        let data = self
            .post(
                &format!("decrypt/{name}"),
                &json!({ "ciphertext": wrapped }),
            )
            .await?;
        let key = data["plaintext"]
            .as_str()
            .and_then(|text| STANDARD.decode(text).ok()?.try_into().ok());
        key.map(Secret::new).ok_or_else(unexpected)
    }

    pub(crate) async fn create(&self, name: &str) -> Result<(), Error> {
        match self.version(name).await {
            Ok(_) => Err(Error::Exists(name.to_owned())),
            Err(Error::NoSuchKey(_)) => self
                .post(&format!("keys/{name}"), &json!({ "type": "aes256-gcm96" }))
                .await
                .map(drop),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn rotate(&self, name: &str) -> Result<(), Error> {
        self.version(name).await?;
        self.post(&format!("keys/{name}/rotate"), &json!({}))
            .await
            .map(drop)
    }

    pub(crate) async fn list(&self) -> Result<Vec<KeyInfo>, Error> {
        let data = self
            .send(Method::GET, "keys?list=true", None)
            .await?
            .unwrap_or_default();
        let names = data["keys"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        let names: Vec<String> = names
            .filter(|name| check_name(name).is_ok())
            .map(str::to_owned)
            .collect();
        let mut keys = Vec::new();
        for name in names {
            let version = self.version(&name).await?;
            keys.push(KeyInfo { name, version });
        }
        Ok(keys)
    }

    async fn version(&self, name: &str) -> Result<u64, Error> {
        let data = self
            .send(Method::GET, &format!("keys/{name}"), None)
            .await?;
        let data = data.ok_or_else(|| Error::NoSuchKey(name.to_owned()))?;
        data["latest_version"].as_u64().ok_or_else(unexpected)
    }

    async fn post(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.send(Method::POST, path, Some(body))
            .await?
            .ok_or_else(unexpected)
    }

    /// The `data` of the response; `None` if the engine has nothing at this path.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Error> {
        let url = format!("{}/{path}", self.base);
        let failed = |why: String| Error::Unavailable(format!("{url}: {why}"));
        let mut request = self
            .client
            .request(method, &url)
            .header("x-vault-token", self.token().await?);
        if let Some(body) = body {
            request = request.json(body);
        }
        let mut response = request
            .send()
            .await
            .map_err(|error| failed(cause(&error)))?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|error| failed(cause(&error)))?
        {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > RESPONSE_BYTES_MAX {
                return Err(unexpected());
            }
        }
        let mut document: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        match response.status() {
            status if status.is_success() => Ok(Some(
                document
                    .get_mut("data")
                    .map(Value::take)
                    .unwrap_or_default(),
            )),
            // An engine that is not mounted gives 404 with a message.
            StatusCode::NOT_FOUND if document["errors"].as_array().is_some_and(Vec::is_empty) => {
                Ok(None)
            }
            status => {
                let message = document["errors"][0].as_str().unwrap_or_default();
                let words: Vec<&str> = message.split_whitespace().take(40).collect();
                Err(failed(format!("{status} {}", words.join(" "))))
            }
        }
    }

    async fn token(&self) -> Result<HeaderValue, Error> {
        let text = match &self.token {
            Token::Fixed(token) => token.expose().clone(),
            Token::File(path) => tokio::fs::read_to_string(path).await.map_err(|error| {
                Error::Unavailable(format!("token file {}: {error}", path.display()))
            })?,
        };
        let token = HeaderValue::from_str(text.trim());
        let mut token = token
            .map_err(|_| Error::Unavailable("the Vault token has invalid characters".to_owned()))?;
        token.set_sensitive(true);
        Ok(token)
    }
}

fn unexpected() -> Error {
    Error::Unavailable("the response is not that of a transit engine".to_owned())
}

/// The innermost cause. The outer ones only repeat the URL.
fn cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}
