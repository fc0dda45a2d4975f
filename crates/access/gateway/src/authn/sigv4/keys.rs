//! Signing keys: four HMACs from the secret, remembered per access key and scope.

use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use lakeport_types::Secret;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// Date, region and service a key is good for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    /// `YYYYMMDD`.
    pub date: String,
    /// Any region: this store is not tied to one.
    pub region: String,
    /// `s3`, `s3tables`, …
    pub service: String,
}

impl Scope {
    pub fn text(&self) -> String {
        [&self.date, &self.region, &self.service, "aws4_request"].join("/")
    }
}

pub fn derive(secret: &str, scope: &Scope) -> Key {
    let mut key = Key::new(HMAC_SHA256, format!("AWS4{secret}").as_bytes());
    for part in [&scope.date, &scope.region, &scope.service, "aws4_request"] {
        key = Key::new(HMAC_SHA256, sign(&key, part.as_bytes()).as_ref());
    }
    key
}

/// Remembers derived keys, since deriving one costs more than the signature itself. The secret is
/// part of what is looked up (as a hash), so a changed secret never meets an old key.
pub struct KeyCache {
    /// Keys are shared, because each has over a kilobyte.
    keys: Cache<(String, [u8; 32], Scope), Arc<Key>>,
}

impl KeyCache {
    /// Keys remembered: a thousand active access keys with a few regions and services each.
    const CAPACITY: usize = 4_096;

    pub fn new() -> Self {
        Self { keys: Cache::new(Self::CAPACITY) }
    }

    pub fn get(&self, access_key: &str, secret: &Secret<String>, scope: &Scope) -> Arc<Key> {
        let fingerprint =
            aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, secret.expose().as_bytes());
        let fingerprint = fingerprint.as_ref().try_into().unwrap_or([0; 32]);
        let id = (access_key.to_owned(), fingerprint, scope.clone());
        if let Some(key) = self.keys.get(&id) {
            return key;
        }
        let key = Arc::new(derive(secret.expose(), scope));
        self.keys.insert(id, Arc::clone(&key));
        key
    }
}

impl Default for KeyCache {
    fn default() -> Self {
        Self::new()
    }
}
