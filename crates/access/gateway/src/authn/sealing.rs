//! Seals secrets that must be stored and used again (users' secret keys, URL signing keys), so
//! that a stolen copy of the metadata alone does not give them away.
//!
//! AES-256-GCM under a key that is not part of the replicated state. Sealed form, version 1:
//! `01 | nonce (12 bytes) | ciphertext and tag`. The associated data names what is sealed, so that a
//! sealed value can't be moved to another place.

use arc_swap::ArcSwap;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use lakeport_env::Randomness;
use lakeport_metadata::control::FIRST_SEALING_KEY;
use lakeport_proto::control::Sealed;
use lakeport_types::Secret;
use std::sync::Arc;

const VERSION: u8 = 1;
/// Sets keys that are derived from the sealing key apart from that key itself.
const DERIVED: &[u8] = b"lakeport keys from the sealing key 1";

/// A sealed value that this key can't open: another key, another place, or damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a stored secret can't be decrypted with this store's sealing key")]
pub struct SealError;

/// Seals secrets with the current key, and opens them with any key of a rotation in progress.
pub struct Sealer {
    /// Never empty. The first one is current.
    keys: ArcSwap<Vec<Key>>,
    random: Arc<dyn Randomness>,
}

struct Key {
    id: String,
    cipher: LessSafeKey,
    derived: Prk,
}

impl Key {
    fn new(id: &str, key: &Secret<[u8; 32]>) -> Self {
        let cipher = UnboundKey::new(&AES_256_GCM, key.expose()).expect("the key has 32 bytes");
        Self {
            id: id.to_owned(),
            cipher: LessSafeKey::new(cipher),
            derived: Salt::new(HKDF_SHA256, DERIVED).extract(key.expose()),
        }
    }
}

impl Sealer {
    /// A sealer with a store's first key, of 256 bits.
    pub fn new(key: &Secret<[u8; 32]>, random: Arc<dyn Randomness>) -> Self {
        Self { keys: ArcSwap::from_pointee(vec![Key::new(FIRST_SEALING_KEY, key)]), random }
    }

    /// Replaces the keys, given with their IDs. The first one becomes current.
    ///
    /// # Panics
    /// If there is none.
    pub fn set_keys(&self, keys: &[(String, Secret<[u8; 32]>)]) {
        assert!(!keys.is_empty(), "a sealer has a current key");
        let keys = keys.iter().map(|(id, key)| Key::new(id, key));
        self.keys.store(Arc::new(keys.collect()));
    }

    pub fn key_id(&self) -> String {
        self.keys.load()[0].id.clone()
    }

    /// A key of its own for `purpose`: the same on every node of the store, and nothing of the sealing
    /// key follows from it. It changes when the sealing key is rotated, so derive it for each use.
    pub fn derive(&self, purpose: &str) -> Secret<[u8; 32]> {
        let mut key = [0; 32];
        let info = [purpose.as_bytes()];
        let keys = self.keys.load();
        let made = keys[0].derived.expand(&info, HKDF_SHA256);
        made.and_then(|okm| okm.fill(&mut key)).expect("one block of SHA-256 can be had");
        Secret::new(key)
    }

    /// Seals `secret` for the place named `purpose`, such as `access-key/AKIA…`.
    pub fn seal(&self, purpose: &str, secret: &[u8]) -> Vec<u8> {
        self.seal_with(&self.keys.load()[0], purpose, secret)
    }

    /// As [`Self::seal`], in the form that control state stores.
    pub fn sealed(&self, purpose: &str, secret: &[u8]) -> Sealed {
        let keys = self.keys.load();
        Sealed {
            key_id: keys[0].id.clone(),
            ciphertext: self.seal_with(&keys[0], purpose, secret).into(),
        }
    }

    fn seal_with(&self, key: &Key, purpose: &str, secret: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        self.random.fill(&mut nonce);
        let mut sealed = secret.to_vec();
        key.cipher
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(purpose.as_bytes()),
                &mut sealed,
            )
            .expect("sealing fails only above 64 GiB");
        let mut out = Vec::with_capacity(1 + NONCE_LEN + sealed.len());
        out.push(VERSION);
        out.extend_from_slice(&nonce);
        out.extend_from_slice(&sealed);
        out
    }

    /// Opens what [`Self::seal`] made for the same `purpose`.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Secret<Vec<u8>>, SealError> {
        let (&version, rest) = sealed.split_first().ok_or(SealError)?;
        if version != VERSION || rest.len() < NONCE_LEN {
            return Err(SealError);
        }
        let (nonce, body) = rest.split_at(NONCE_LEN);
        let open = |key: &Key| {
            let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
            let mut body = body.to_vec();
            let purpose = Aad::from(purpose.as_bytes());
            let plain = key.cipher.open_in_place(nonce, purpose, &mut body).ok()?;
            Some(Secret::new(plain.to_vec()))
        };
        self.keys.load().iter().find_map(open).ok_or(SealError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;

    #[test]
    fn opens_only_in_its_place() {
        let sealer = Sealer::new(&Secret::new([7; 32]), Arc::new(SeededRandom::new(1)));
        let sealed = sealer.seal("access-key/A", b"hunter2");
        assert!(!sealed.windows(7).any(|w| w == b"hunter2"));
        assert_eq!(sealer.open("access-key/A", &sealed).unwrap().expose(), b"hunter2");
        assert_eq!(sealer.open("access-key/B", &sealed), Err(SealError));
        let other = Sealer::new(&Secret::new([8; 32]), Arc::new(SeededRandom::new(1)));
        assert_eq!(other.open("access-key/A", &sealed), Err(SealError));
        for cut in 0..sealed.len() {
            assert_eq!(sealer.open("access-key/A", &sealed[..cut]), Err(SealError));
        }
    }

    /// Made from `docs/internals/formats/secrets.md` by another implementation of AES-GCM.
    #[test]
    fn the_sealed_form_of_version_1_is_opened_for_ever() {
        let golden = include_str!("../../tests/data/v1/sealed.txt");
        let mut n = 0;
        for line in golden.lines().filter(|line| !line.starts_with('#')) {
            let fields: Vec<&str> = line.split(' ').collect();
            let purpose = fields[1];
            let secret = fields[2];
            let mut key = [0; 32];
            hex::decode_to_slice(fields[0], &mut key).unwrap();
            let sealer = Sealer::new(&Secret::new(key), Arc::new(SeededRandom::new(1)));
            let opened = sealer.open(purpose, &hex::decode(fields[3]).unwrap());
            assert_eq!(opened.unwrap().expose(), secret.as_bytes());
            n += 1;
        }
        assert_eq!(n, 2);
    }
}
