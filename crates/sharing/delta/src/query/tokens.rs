//! The signed or encrypted tokens with which any node can go on with a query. Format:
//! `docs/internals/formats/query-tokens.md`.
//!
//! A token grants nothing by itself: the request still needs the credential of the recipient that it was issued to.

use crate::api::{FoundTable, SharingApi};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_gateway::Sealer;
use lakeport_types::Secret;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

const FORMAT: u8 = 1;
/// How long a paged or asynchronous query can go on. It bounds how long an old version of a table that is shared
/// without history stays readable.
pub(super) const QUERY_TTL_MS: u64 = 24 * 3_600_000;
/// Longest token. Query ids are part of a URL, and proxies limit the request line to 8 KiB.
pub(super) const TOKEN_MAX: usize = 4_096;

/// What a token is valid for: one recipient, and a table as it is shared now.
pub(super) fn scope_of(found: &FoundTable, recipient: Uuid) -> Vec<u8> {
    let mut scope = found.share.id.as_bytes().to_vec();
    scope.extend(found.table.id.as_bytes());
    scope.extend(found.table.generation.to_be_bytes());
    scope.extend(recipient.as_bytes());
    scope.extend(found.table.token_scope());
    let offset = found.table.offset.get();
    if offset > 0 {
        scope.extend(offset.to_be_bytes());
    }
    scope
}

/// Signs and verifies tokens of one kind and scope.
pub(super) struct Signer {
    key: Secret<[u8; 32]>,
    scope: Vec<u8>,
}

impl SharingApi {
    pub(super) fn signer(&self, purpose: &str, found: &FoundTable, recipient: Uuid) -> Signer {
        Signer::new(self.gateway.sealer().derive(purpose), scope_of(found, recipient))
    }
}

impl Signer {
    pub(super) fn new(key: Secret<[u8; 32]>, scope: Vec<u8>) -> Self {
        Self { key, scope }
    }

    fn mac(&self, signed: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(self.key.expose());
        hasher.update(&self.scope).update(signed).finalize()
    }

    pub(super) fn sign(&self, content: &[u8]) -> String {
        let mut bytes = [&[FORMAT], content].concat();
        let mac = self.mac(&bytes);
        bytes.extend(mac.as_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The content of a token, if it is unchanged and of this kind and scope.
    pub(super) fn verify(&self, token: &str) -> Option<Vec<u8>> {
        if token.len() > TOKEN_MAX {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (signed, claimed) = bytes.split_last_chunk::<{ blake3::OUT_LEN }>()?;
        let content = signed.strip_prefix(&[FORMAT])?;
        // Hashes are compared in constant time.
        (self.mac(signed) == *claimed).then(|| content.to_vec())
    }

    pub(super) fn encode(&self, content: &impl Serialize) -> String {
        self.sign(&serde_json::to_vec(content).expect("tokens have only string keys"))
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        serde_json::from_slice(&self.verify(token)?).ok()
    }
}

/// Encrypts and decrypts tokens of one kind and scope.
pub(super) struct Cipher {
    sealer: Sealer,
    scope: String,
}

impl Cipher {
    pub(super) fn new(sealer: Sealer, scope: &[u8]) -> Self {
        let scope = URL_SAFE_NO_PAD.encode(scope);
        Self { sealer, scope }
    }

    pub(super) fn encode(&self, content: &impl Serialize) -> String {
        let content = serde_json::to_vec(content).expect("tokens have only string keys");
        URL_SAFE_NO_PAD.encode(self.sealer.seal(&self.scope, &content))
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        let token = Some(token).filter(|token| token.len() <= TOKEN_MAX)?;
        let sealed = URL_SAFE_NO_PAD.decode(token).ok()?;
        let content = self.sealer.open(&self.scope, &sealed).ok()?;
        serde_json::from_slice(content.expose()).ok()
    }
}

/// The first 128 bits of a hash.
pub(super) fn digest(bytes: &[u8]) -> u128 {
    let mut first = [0; 16];
    first.copy_from_slice(&blake3::hash(bytes).as_bytes()[..16]);
    u128::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_only_unchanged_and_in_its_scope() {
        let signer = |key, scope: &str| Signer::new(Secret::new([key; 32]), scope.into());
        let token = signer(1, "scope").sign(b"content");
        assert_eq!(signer(1, "scope").verify(&token).unwrap(), b"content");
        assert_eq!(signer(1, "other").verify(&token), None);
        assert_eq!(signer(2, "scope").verify(&token), None);
        let bytes = URL_SAFE_NO_PAD.decode(&token).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            for bad in [&changed[..], &bytes[..at]] {
                let bad = URL_SAFE_NO_PAD.encode(bad);
                assert_eq!(signer(1, "scope").verify(&bad), None);
            }
        }
    }
}
