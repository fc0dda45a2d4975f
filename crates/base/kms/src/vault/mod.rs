//! Master keys in the transit secrets engine of Vault or OpenBao.

mod auth;
mod transport;

pub use auth::{AppRole, Credential};

use crate::{DEFAULT_KEY, Error, Key, KeyInfo, check_name};
use auth::Auth;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_types::Secret;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use transport::{Failure, Transport};

/// How often the token is tested.
const TEST_EVERY: Duration = Duration::from_secs(10);

/// How the transit engine says that it has no such key or version, or a different one.
const MISSING_KEY_ERRORS: [&str; 5] =
    ["key not found", "too old", "too new", "invalid key version", "authentication failed"];

#[derive(Clone, Debug)]
pub struct VaultSettings {
    /// Scheme, host and port.
    pub url: String,
    /// Path of the transit engine, after the namespace if there is one.
    pub mount: String,
    /// The token, or with `app_role` the secret ID.
    pub credential: Credential,
    /// The role to log in with.
    pub app_role: Option<AppRole>,
    /// Further certificate authorities, as PEM.
    pub ca_file: Option<PathBuf>,
}

pub struct Vault {
    transport: Transport,
    mount: String,
    auth: Auth,
    /// Whether the token was last seen to be the child of another.
    has_parent: AtomicBool,
}

impl Vault {
    /// Makes no request.
    pub fn new(settings: VaultSettings) -> Result<Self, String> {
        Ok(Self {
            transport: Transport::new(&settings.url, settings.ca_file.as_deref())?,
            mount: settings.mount.trim_matches('/').to_owned(),
            auth: Auth::new(settings.credential, settings.app_role),
            has_parent: AtomicBool::new(false),
        })
    }

    /// Renews and tests the token. Returns when to do that again.
    pub(crate) async fn maintain_token(&self) -> Result<Duration, Error> {
        let until_renewal = self.auth.renew(&self.transport).await?;
        let token = self.auth.token(&self.transport).await?;
        let path = "auth/token/lookup-self";
        match self.transport.send(Method::GET, path, Some(&token), None).await {
            Ok(found) => {
                let ttl = found["data"]["ttl"].as_f64().filter(|ttl| *ttl > 0.0);
                metrics::gauge!("lakeport_kms_token_ttl_seconds").set(ttl.unwrap_or(f64::INFINITY));
                let has_parent = found["data"]["orphan"] == false;
                if !self.has_parent.swap(has_parent, Ordering::Relaxed) && has_parent {
                    let text = "the Vault token ends with the login that created it, and requests for encrypted objects \
                                then fail until it is replaced: use one from `vault token create -orphan`";
                    tracing::warn!("{}", Warning::new(Advice::CredentialExpires, text));
                }
            }
            // It may be valid, and lack Vault's default policy.
            Err(failure) if failure.is_refusal() => match self.version(DEFAULT_KEY).await {
                Ok(_) | Err(Error::NoSuchKey(_)) => {}
                Err(error) => return Err(error),
            },
            Err(failure) => return Err(failure.into()),
        }
        Ok(until_renewal.min(TEST_EVERY))
    }

    pub(crate) async fn wrap(&self, name: &str, key: &Key) -> Result<String, Error> {
        // Vault would create a key that does not exist, also one with a misspelt name.
        self.version(name).await?;
        let body = json!({ "plaintext": STANDARD.encode(key.expose()) });
        let data = self.post(&format!("encrypt/{name}"), &body).await?;
        data["ciphertext"].as_str().map(str::to_owned).ok_or_else(unexpected)
    }

    pub(crate) async fn unwrap(&self, name: &str, wrapped: &str) -> Result<Key, Error> {
        let path = format!("decrypt/{name}");
        let body = json!({ "ciphertext": wrapped });
        let data = self.send(Method::POST, &path, Some(&body)).await;
        let data = data.map_err(|failure| {
            let mut texts = MISSING_KEY_ERRORS.iter();
            if failure.is_refusal() && texts.any(|text| failure.message.contains(text)) {
Error::Missing(format!(
                    "Vault does not have the version of master key '{name}' that the store needs ({}): restore the \
                     key, or lower its min_decryption_version",
                    failure.message
                ))
} else {
failure.into()
}
        })?;
        let data = data.ok_or_else(unexpected)?;
        let key =
            data["plaintext"].as_str().and_then(|text| STANDARD.decode(text).ok()?.try_into().ok());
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
        self.post(&format!("keys/{name}/rotate"), &json!({})).await.map(drop)
    }

    pub(crate) async fn list(&self) -> Result<Vec<KeyInfo>, Error> {
        let data = self.send(Method::GET, "keys?list=true", None).await?.unwrap_or_default();
        let names = data["keys"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let names: Vec<String> =
            names.filter(|name| check_name(name).is_ok()).map(str::to_owned).collect();
        let mut keys = Vec::new();
        for name in names {
            let version = self.version(&name).await?;
            keys.push(KeyInfo { name, version });
        }
        Ok(keys)
    }

    pub(crate) async fn version(&self, name: &str) -> Result<u64, Error> {
        let data = self.send(Method::GET, &format!("keys/{name}"), None).await?;
        let data = data.ok_or_else(|| Error::NoSuchKey(name.to_owned()))?;
        data["latest_version"].as_u64().ok_or_else(unexpected)
    }

    async fn post(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.send(Method::POST, path, Some(body)).await?.ok_or_else(unexpected)
    }

    /// The `data` of the response; `None` if the engine has nothing at this path.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Failure> {
        let path = format!("{}/{path}", self.mount);
        let transport = &self.transport;
        let token = self.auth.token(transport).await?;
        let mut response = transport.send(method.clone(), &path, Some(&token), body).await;
        let is_denied =
            matches!(&response, Err(failure) if failure.status == Some(StatusCode::FORBIDDEN));
        if is_denied && self.auth.discard(&token).await {
            let token = self.auth.token(transport).await?;
            response = transport.send(method, &path, Some(&token), body).await;
        }
        match response {
            Ok(mut document) => {
                Ok(Some(document.get_mut("data").map(Value::take).unwrap_or_default()))
            }
            Err(failure) if failure.is_absence => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}

fn unexpected() -> Error {
    Error::Unavailable("the response is not that of a transit engine".to_owned())
}
