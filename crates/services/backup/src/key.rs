//! The operator's backup key, the part of it that a store gets, and the cipher of one backup.

use crate::error::Error;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use lakeport_env::Randomness;
use lakeport_types::Secret;

const KEY_SALT: &[u8] = b"lakeport backup key 1";
const CIPHER_INFO: &[u8] = b"lakeport backup 1";

type Key = [u8; 32];

/// The key that decrypts backups. It never reaches the store.
#[derive(Clone, Debug)]
pub struct BackupKey(Secret<Key>);

/// What a store needs to write backups for a [`BackupKey`]. It can't decrypt them, but could forge one: keep it secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    public: Key,
    authenticator: Secret<Key>,
}

/// Encrypts or decrypts the files of one backup.
pub(crate) struct Cipher(LessSafeKey);

/// A file of a backup. Each has its own nonce, so none can take the place of another.
#[derive(Clone, Copy)]
pub(crate) enum Slot {
    Manifest,
    Part(u64),
}

impl BackupKey {
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut key = [0; 32];
        hex::decode_to_slice(text.trim(), &mut key).map_err(|_| {
            let message =
                "a backup key is 64 hexadecimal digits: create one with `openssl rand -hex 32`";
            Error::Invalid(message.to_owned())
        })?;
        Ok(Self(Secret::new(key)))
    }

    /// The part of the key that the store gets.
    pub fn recipient(&self) -> Recipient {
        Recipient {
            public: public_of(&self.private()),
            authenticator: Secret::new(hkdf(KEY_SALT, self.0.expose(), &[b"authenticator"])),
        }
    }

    /// The cipher of the backup with this ephemeral key; `None` if that is not a valid public key.
    pub(crate) fn cipher(&self, ephemeral: &Key) -> Option<Cipher> {
        Cipher::agree(&self.private(), ephemeral, ephemeral, &self.recipient())
    }

    fn private(&self) -> PrivateKey {
        private_of(&hkdf(KEY_SALT, self.0.expose(), &[b"x25519"]))
    }
}

impl Recipient {
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut halves = [[0; 32]; 2];
        hex::decode_to_slice(text, halves.as_flattened_mut())
            .map_err(|_| Error::Invalid("the recipient must be 128 hexadecimal digits".into()))?;
        Ok(Self { public: halves[0], authenticator: Secret::new(halves[1]) })
    }

    /// As 128 hexadecimal digits.
    pub fn encode(&self) -> Secret<String> {
        let halves = [self.public, *self.authenticator.expose()];
        Secret::new(hex::encode(halves.as_flattened()))
    }

    /// Identifies the key in listings.
    pub fn key_id(&self) -> String {
        hex::encode(&digest(&SHA256, &self.public).as_ref()[..8])
    }

    /// A cipher for a new backup, and the ephemeral public key from which the operator's key derives it again.
    pub(crate) fn new_cipher(&self, random: &dyn Randomness) -> Result<(Cipher, Key), Error> {
        let mut seed = [0; 32];
        random.fill(&mut seed);
        let private = private_of(&seed);
        let ephemeral = public_of(&private);
        let cipher = Cipher::agree(&private, &self.public, &ephemeral, self);
        let invalid = || Error::Invalid("the recipient is not a valid public key".to_owned());
        Ok((cipher.ok_or_else(invalid)?, ephemeral))
    }
}

impl Cipher {
    fn agree(own: &PrivateKey, peer: &Key, ephemeral: &Key, to: &Recipient) -> Option<Self> {
        let derive = |shared: &[u8]| {
            let salt = to.authenticator.expose();
            Ok::<_, ()>(hkdf(salt, shared, &[CIPHER_INFO, ephemeral]))
        };
        let key = agree(own, UnparsedPublicKey::new(&X25519, peer), (), derive).ok()?;
        let key = UnboundKey::new(&AES_256_GCM, &key).ok()?;
        Some(Self(LessSafeKey::new(key)))
    }

    pub(crate) fn seal(&self, slot: Slot, mut bytes: Vec<u8>) -> Vec<u8> {
        self.0
            .seal_in_place_append_tag(slot.nonce(), Aad::empty(), &mut bytes)
            .expect("sealing fails only above 64 GiB");
        bytes
    }

    pub(crate) fn open(&self, slot: Slot, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let opened = self.0.open_in_place(slot.nonce(), Aad::empty(), &mut bytes);
        let len = opened.ok()?.len();
        bytes.truncate(len);
        Some(bytes)
    }
}

impl Slot {
    fn nonce(self) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        if let Self::Part(number) = self {
            nonce[3] = 1;
            nonce[4..].copy_from_slice(&number.to_be_bytes());
        }
        Nonce::assume_unique_for_key(nonce)
    }
}

fn hkdf(salt: &[u8], secret: &[u8], info: &[&[u8]]) -> Key {
    let mut key = [0; 32];
    let extracted = Salt::new(HKDF_SHA256, salt).extract(secret);
    let expanded = extracted.expand(info, HKDF_SHA256);
    expanded
        .and_then(|okm| okm.fill(&mut key))
        .expect("one block of SHA-256 can always be derived");
    key
}

fn private_of(seed: &Key) -> PrivateKey {
    PrivateKey::from_private_key(&X25519, seed).expect("any 32 bytes are an X25519 key")
}

fn public_of(private: &PrivateKey) -> Key {
    let public = private.compute_public_key().ok();
    let public = public.and_then(|public| public.as_ref().try_into().ok());
    public.expect("an X25519 key has a public key of 32 bytes")
}
