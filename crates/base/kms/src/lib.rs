//! Master keys for encryption at rest: in a key file, or in the transit engine of Vault or OpenBao.
//!
//! A master key only wraps bucket keys (`docs/internals/formats/encryption.md`), so rotating it rewrites no object.
//!
//! **Invariants:** a version of a master key wraps nothing before it is durable, and none is ever removed here. While
//! a version that the store needs is missing, no other is created or taken into use, so that restoring the key file or
//! Vault from a backup loses nothing. A client's request never creates the first key of a single node.

mod derived;
mod error;
mod inventory;
mod key_file;
mod sse;
#[cfg(test)]
mod tests;
mod vault;

pub use derived::{EncryptionConflict, EncryptionTarget, SourceEncryption};
pub use error::Error;
pub use inventory::{Inventory, Ledger, LedgerFuture, Needed, Presence, Uses, Version};
pub use key_file::{KeyFile, Peers};
pub use sse::{CustomerKey, OTHER_THAN_TABLE_KEY, Sse};
pub use vault::{AppRole, Credential, Vault, VaultSettings};

use lakeport_types::Secret;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The master key of SSE-S3. It is created with the first other key, or when it is first needed: see [`Kms::check_set_up`].
pub const DEFAULT_KEY: &str = "lakeport";

const CACHED_KEYS: usize = 10_000;

/// How long a failure is cached, so that requests don't queue behind a KMS that times out.
const FAILURE_TTL: Duration = Duration::from_secs(1);

/// A key of 256 bits.
pub type Key = Secret<[u8; 32]>;

type Cached = Arc<Mutex<Option<CacheEntry>>>;

/// A key is refreshed after half of its lifetime, so that it outlasts a short outage, such as an election in Vault.
struct CacheEntry {
    result: Result<Key, Error>,
    refresh_at: Instant,
    expires_at: Instant,
}

impl CacheEntry {
    fn refreshed(
        old: Option<Self>,
        result: Result<Key, Error>,
        ttl: Duration,
        now: Instant,
    ) -> Self {
        let retry_at = now + FAILURE_TTL;
        match (old.filter(|old| now < old.expires_at), result) {
            (_, result @ Ok(_)) => {
                Self { result, refresh_at: now + ttl / 2, expires_at: now + ttl }
            }
            (Some(old), Err(Error::Unavailable(_))) => {
                Self { refresh_at: retry_at.min(old.expires_at), ..old }
            }
            (_, result) => Self { result, refresh_at: retry_at, expires_at: retry_at },
        }
    }
}

/// A master key, without its material.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyInfo {
    pub name: String,
    /// The version that wraps new keys.
    pub version: u64,
}

/// The master keys of a node.
pub struct Kms {
    file: KeyFile,
    /// If it is set, the key file only unwraps what it wrapped earlier.
    vault: Option<Vault>,
    cache: Cache<String, Cached>,
    cache_ttl: Duration,
    /// Held while the inventory is taken, and while a version is added based on it.
    changing: Mutex<()>,
    known: parking_lot::Mutex<inventory::Known>,
}

impl std::fmt::Debug for Kms {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.provider())
    }
}

impl Kms {
    /// An unwrapped key is reused for at most `cache_ttl`.
    pub fn new(file: KeyFile, vault: Option<Vault>, cache_ttl: Duration) -> Self {
        Self {
            file,
            vault,
            cache: Cache::new(CACHED_KEYS),
            cache_ttl,
            changing: Mutex::default(),
            known: parking_lot::Mutex::default(),
        }
    }

    /// `vault` or `key-file`.
    pub fn provider(&self) -> &'static str {
        self.vault.as_ref().map_or("key-file", |_| "vault")
    }

    pub fn key_file(&self) -> &KeyFile {
        &self.file
    }

    /// Whether anything may have been encrypted with a master key.
    pub fn is_in_use(&self) -> bool {
        self.vault.is_some() || !self.file.is_empty()
    }

    /// Fails on a single node whose administrator has set up no key. A key that was created there would be on its
    /// system disk alone, and nobody would know to back it up.
    pub async fn check_set_up(&self) -> Result<(), Error> {
        if self.vault.is_some() || Box::pin(self.file.is_set_up()).await? {
            Ok(())
        } else {
            Err(Error::NoSuchKey(DEFAULT_KEY.to_owned()))
        }
    }

    /// Encrypts a key with the newest version of a master key. [`DEFAULT_KEY`] is created if the
    /// store never had it and [is set up](Self::check_set_up). Fails if there is no such master
    /// key, or one that the store needs is missing.
    pub async fn wrap(&self, ledger: &dyn Ledger, name: &str, key: &Key) -> Result<String, Error> {
        check_name(name)?;
        counted("wrap", Box::pin(self.wrap_guarded(ledger, name, key)).await)
    }

    async fn wrap_guarded(
        &self,
        ledger: &dyn Ledger,
        name: &str,
        key: &Key,
    ) -> Result<String, Error> {
        let wrapped = match self.wrap_now(name, key).await {
            Err(Error::NoSuchKey(_)) if name == DEFAULT_KEY => {
                self.refuse_if_known_missing(None)?;
                self.check_set_up().await?;
                self.create(ledger, name).await?;
                self.wrap_now(name, key).await?
            }
            Err(error @ Error::NoSuchKey(_)) => {
                self.refuse_if_known_missing(Some(name))?;
                return Err(error);
            }
            wrapped => wrapped?,
        };
        self.admit(ledger, name, &wrapped).await?;
        Ok(wrapped)
    }

    async fn wrap_now(&self, name: &str, key: &Key) -> Result<String, Error> {
        match &self.vault {
            Some(vault) => vault.wrap(name, key).await,
            None => self.file.wrap(name, key).await,
        }
    }

    async fn newest_version(&self, name: &str) -> Result<u64, Error> {
        match &self.vault {
            Some(vault) => vault.version(name).await,
            None => self.file.version(name).await,
        }
    }

    /// Decrypts what [`Self::wrap`] returned.
    pub async fn unwrap(&self, name: &str, wrapped: &str) -> Result<Key, Error> {
        let new = || Ok::<_, Error>(Cached::default());
        let entry = self.cache.get_or_insert_with(wrapped, new)?;
        let mut entry = entry.lock().await;
        if let Some(known) = entry.as_ref().filter(|known| Instant::now() < known.refresh_at) {
            return known.result.clone();
        }
        let result = counted("unwrap", Box::pin(self.unwrap_now(name, wrapped)).await);
        let refreshed = CacheEntry::refreshed(entry.take(), result, self.cache_ttl, Instant::now());
        entry.insert(refreshed).result.clone()
    }

    /// As [`Self::unwrap`], without the cache.
    pub async fn unwrap_now(&self, name: &str, wrapped: &str) -> Result<Key, Error> {
        check_name(name)?;
        match &self.vault {
            _ if wrapped.starts_with(key_file::PREFIX) => self.file.unwrap(name, wrapped).await,
            Some(vault) => vault.unwrap(name, wrapped).await,
            None => Err(Error::Missing(format!(
                "master key '{name}' is in Vault: start this node with --kms-vault-url"
            ))),
        }
    }

    /// Creates a master key. A key file also gets [`DEFAULT_KEY`], so that a copy which is made now has every key that
    /// a client can use. Creating that one again is therefore no error.
    pub async fn create(&self, ledger: &dyn Ledger, name: &str) -> Result<(), Error> {
        match Box::pin(self.add_version(ledger, name, true)).await {
            Err(Error::Exists(_)) if name == DEFAULT_KEY => Ok(()),
            created => created,
        }
    }

    /// Adds a version to a master key. Earlier versions still unwrap.
    pub async fn rotate(&self, ledger: &dyn Ledger, name: &str) -> Result<(), Error> {
        Box::pin(self.add_version(ledger, name, false)).await
    }

    async fn add_version(
        &self,
        ledger: &dyn Ledger,
        name: &str,
        is_first: bool,
    ) -> Result<(), Error> {
        check_name(name)?;
        let _changing = self.changing.lock().await;
        // Spares the writes that waited for the first one an inventory each.
        if is_first && self.newest_version(name).await.is_ok() {
            return Err(Error::Exists(name.to_owned()));
        }
        let inventory = self.take_inventory(ledger).await;
        inventory.require_complete()?;
        let used = inventory.highest_version(name);
        match &self.vault {
            Some(vault) if is_first => vault.create(name).await?,
            Some(vault) => vault.rotate(name).await?,
            None => self.file.add_version(name, is_first, used).await?,
        }
        if is_first && self.vault.is_none() {
            // It is recorded only at its first use, so that its loss blocks nothing until then.
            let used = inventory.highest_version(DEFAULT_KEY);
            match self.file.add_version(DEFAULT_KEY, true, used).await {
                Ok(()) | Err(Error::Exists(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.record(ledger, name).await
    }

    /// Renews Vault's token if that is due, and tests it. Returns when to call again; `None` without Vault.
    pub async fn maintain_token(&self) -> Result<Option<Duration>, Error> {
        let Some(vault) = &self.vault else {
            return Ok(None);
        };
        let pause = Box::pin(vault.maintain_token()).await;
        self.set_token_failed(pause.is_err());
        pause.map(Some)
    }

    /// The master keys, by name.
    pub async fn list(&self) -> Result<Vec<KeyInfo>, Error> {
        match &self.vault {
            Some(vault) => vault.list().await,
            None => self.file.list().await,
        }
    }
}

fn counted<T>(operation: &'static str, result: Result<T, Error>) -> Result<T, Error> {
    let outcome = match &result {
        Err(Error::Missing(_) | Error::Unavailable(_)) => "unavailable",
        Err(_) => "refused",
        Ok(_) => "ok",
    };
    metrics::counter!("lakeport_kms_requests_total", "operation" => operation, "outcome" => outcome).increment(1);
    result
}

/// The name of the master key that a client's key ID means: the name itself, an alias, or an ARN of MinIO or AWS.
pub fn key_name(id: &str) -> Result<&str, Error> {
    let name = match id.strip_prefix("arn:aws:kms:") {
        Some(rest)
            if rest.matches(':').count() <= 2
                && id.len() <= 256
                && id.bytes().all(|b| b.is_ascii_graphic()) =>
        {
            rest.rsplit(':').next().unwrap_or(rest)
        }
        _ => id,
    };
    let name = ["key/", "alias/"].iter().find_map(|kind| name.strip_prefix(kind)).unwrap_or(name);
    check_name(name).map(|()| name)
}

/// A name is a segment of Vault's URLs and a field of the key file.
fn check_name(name: &str) -> Result<(), Error> {
    let is_valid = name.len() <= 128
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    is_valid.then_some(()).ok_or(Error::InvalidName)
}
