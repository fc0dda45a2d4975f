//! Bodies that MinIO's clients encrypt with the caller's secret key.
//!
//! A body is a salt of 32 bytes, a byte that names the algorithms, a nonce of 8 bytes, and chunks of 16 KiB, each with its
//! tag. A chunk's nonce ends with its number, from 1. Its associated data is a flag for the last chunk, and the tag of
//! empty data under number 0.

use argon2::{Argon2, Params, Version};
use aws_lc_rs::aead::{
    AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey,
};
use aws_lc_rs::pbkdf2;
use std::num::NonZeroU32;

const ARGON2_AES: u8 = 0;
const ARGON2_CHACHA: u8 = 1;
const PBKDF2_AES: u8 = 2;

const CHUNK_BYTES: usize = 16 * 1024;
const TAG_BYTES: usize = 16;
const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(8_191);

struct Stream {
    key: LessSafeKey,
    nonce: [u8; 8],
    first_tag: Vec<u8>,
}

impl Stream {
    fn new(secret: &str, salt: &[u8], kind: u8, nonce: [u8; 8]) -> Option<Self> {
        let mut key = [0; 32];
        match kind {
            PBKDF2_AES => pbkdf2::derive(
                pbkdf2::PBKDF2_HMAC_SHA256,
                PBKDF2_ROUNDS,
                salt,
                secret.as_bytes(),
                &mut key,
            ),
            ARGON2_AES | ARGON2_CHACHA => Argon2::new(
                argon2::Algorithm::Argon2id,
                Version::V0x13,
                Params::new(64 * 1024, 1, 4, Some(32)).ok()?,
            )
            .hash_password_into(secret.as_bytes(), salt, &mut key)
            .ok()?,
            _ => return None,
        }
        let algorithm: &Algorithm =
            if kind == ARGON2_CHACHA { &CHACHA20_POLY1305 } else { &AES_256_GCM };
        let mut stream = Self {
            key: LessSafeKey::new(UnboundKey::new(algorithm, &key).ok()?),
            nonce,
            first_tag: Vec::new(),
        };
        let mut tag = Vec::new();
        stream.key.seal_in_place_append_tag(stream.nonce(0), Aad::empty(), &mut tag).ok()?;
        stream.first_tag = tag;
        Some(stream)
    }

    fn nonce(&self, number: u32) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.nonce);
        nonce[8..].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    /// Applies `step` to each chunk of `bytes`, and joins the results.
    fn chunks(
        &self,
        bytes: &[u8],
        size: usize,
        step: impl Fn(Nonce, Aad<Vec<u8>>, &mut Vec<u8>) -> Option<()>,
    ) -> Option<Vec<u8>> {
        let mut all = Vec::new();
        let mut chunks = bytes.chunks(size).zip(1..).peekable();
        while let Some((chunk, number)) = chunks.next() {
            let flag = if chunks.peek().is_none() { 0x80 } else { 0 };
            let mut chunk = chunk.to_vec();
            step(
                self.nonce(number),
                Aad::from([&[flag], &self.first_tag[..]].concat()),
                &mut chunk,
            )?;
            all.append(&mut chunk);
        }
        Some(all)
    }
}

/// Decrypts a body. Deriving the key blocks, and may take 64 MiB.
pub fn open(secret: &str, body: &[u8]) -> Option<Vec<u8>> {
    let (salt, rest) = body.split_at_checked(32)?;
    let (kind, rest) = rest.split_first()?;
    let (nonce, sealed) = rest.split_first_chunk()?;
    let stream = Stream::new(secret, salt, *kind, *nonce)?;
    stream.chunks(sealed, CHUNK_BYTES + TAG_BYTES, |nonce, aad, chunk| {
        let len = stream.key.open_in_place(nonce, aad, chunk).ok()?.len();
        chunk.truncate(len);
        Some(())
    })
}

/// Encrypts a body. The salt and the nonce must be random.
pub fn seal(secret: &str, salt: [u8; 32], nonce: [u8; 8], plain: &[u8]) -> Option<Vec<u8>> {
    let stream = Stream::new(secret, &salt, PBKDF2_AES, nonce)?;
    let sealed = stream.chunks(plain, CHUNK_BYTES, |nonce, aad, chunk| {
        stream.key.seal_in_place_append_tag(nonce, aad, chunk).ok()
    })?;
    Some([&salt[..], &[PBKDF2_AES], &nonce, &sealed].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_of_several_chunks_opens_only_whole_and_with_its_secret() {
        let plain = vec![7; 2 * CHUNK_BYTES + 1];
        let sealed = seal("secret", [1; 32], [2; 8], &plain).expect("sealed");
        assert_eq!(open("secret", &sealed), Some(plain));
        assert_eq!(open("other", &sealed), None);
        assert_eq!(open("secret", &sealed[..sealed.len() - 1 - TAG_BYTES]), None);
    }
}
