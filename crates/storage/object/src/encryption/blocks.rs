//! AES-256-GCM in blocks, each of which can be decrypted alone.

use crate::body::{BodyError, BodyStream};
use crate::error::Error;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use bytes::Bytes;
use futures::StreamExt;
use lakeport_env::AlignedBuf;
use lakeport_kms::Key;
use lakeport_metadata::index::limits::{PLAIN_BLOCK_BYTES, TAG_BYTES, stored_size};
use lakeport_types::{ByteRange, HasClass};
use std::collections::VecDeque;

const PLAIN: u64 = PLAIN_BLOCK_BYTES as u64;

/// The cipher of one body. Its salt is never used for another, so block numbers are safe as nonces.
fn cipher(key: &Key, salt: &[u8]) -> LessSafeKey {
    let extracted = Salt::new(HKDF_SHA256, salt).extract(key.expose());
    let derived = extracted.expand(&[b"lakeport body key 1"], &AES_256_GCM);
    LessSafeKey::new(UnboundKey::from(derived.expect("HKDF can give 32 bytes")))
}

/// Binds a block to its position, and the last one to the end of the body.
fn nonce(block: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&block.to_be_bytes());
    nonce[11] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

pub(crate) struct Encryptor {
    cipher: LessSafeKey,
    number: u64,
    block: Vec<u8>,
    is_sealed: bool,
}

impl Encryptor {
    pub(crate) fn new(key: &Key, salt: &[u8]) -> Self {
        Self { cipher: cipher(key, salt), number: 0, block: Vec::new(), is_sealed: false }
    }

    /// Consumes plaintext until a block is known not to be the last, and returns that. `None` once all is consumed.
    pub(crate) fn next_block(&mut self, plain: &mut &[u8]) -> Option<&[u8]> {
        if std::mem::take(&mut self.is_sealed) {
            self.block.clear();
        }
        let (taken, rest) = plain.split_at(plain.len().min(PLAIN_BLOCK_BYTES - self.block.len()));
        if self.block.capacity() < self.block.len() + taken.len() + TAG_BYTES {
            let most = if self.block.is_empty() { taken.len() } else { PLAIN_BLOCK_BYTES };
            self.block.reserve_exact(most + TAG_BYTES - self.block.len());
        }
        self.block.extend_from_slice(taken);
        *plain = rest;
        if rest.is_empty() {
            return None;
        }
        self.seal(false);
        Some(&self.block)
    }

    /// The last block; empty for an empty body.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        if !self.block.is_empty() {
            self.seal(true);
        }
        self.block
    }

    /// Encrypts a body that is in memory.
    pub(crate) fn encrypt(mut self, mut plain: &[u8]) -> Bytes {
        let mut sealed = Vec::new();
        while let Some(block) = self.next_block(&mut plain) {
            sealed.extend_from_slice(block);
        }
        sealed.append(&mut self.finish());
        sealed.into()
    }

    fn seal(&mut self, is_last: bool) {
        self.cipher
            .seal_in_place_append_tag(nonce(self.number, is_last), Aad::empty(), &mut self.block)
            .expect("sealing fails only above 64 GiB");
        self.number += 1;
        self.is_sealed = true;
    }
}

/// Plaintext that is wanted of one body.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    /// Empty if the body is not encrypted.
    pub(crate) salt: Bytes,
    /// Of the whole plaintext.
    pub(crate) size: u64,
    pub(crate) range: ByteRange,
}

impl Span {
    pub(crate) fn stored_size(&self) -> u64 {
        stored_size(self.size, !self.salt.is_empty())
    }

    /// The stored bytes that hold it: whole blocks, if it is encrypted.
    pub(crate) fn stored_range(&self) -> ByteRange {
        if self.salt.is_empty() {
            return self.range;
        }
        let block = PLAIN + TAG_BYTES as u64;
        ByteRange {
            start: self.range.start / PLAIN * block,
            end: (self.range.end.div_ceil(PLAIN) * block).min(self.stored_size()),
        }
    }
}

impl crate::engine::Engine {
    /// Passes on the ciphertext of a body with `size` bytes of plaintext, and fails at a block that is damaged.
    pub fn authenticated(key: Key, salt: Bytes, size: u64, stored: BodyStream) -> BodyStream {
        let span = Span { salt, size, range: ByteRange::all(size) };
        let mut decryptor = Decryptor::new(key, vec![span]);
        Box::pin(stored.map(move |bytes| {
            let bytes = bytes?;
            match decryptor.decrypt(&bytes) {
                Ok(_) => Ok(bytes),
                Err(error) => {
                    Err(BodyError::Source { class: error.class(), what: error.to_string() })
                }
            }
        }))
    }
}

/// Decrypts the stored ranges of spans, one after the other.
pub(crate) struct Decryptor {
    key: Key,
    spans: VecDeque<Span>,
    /// Of the first span.
    cipher: Option<LessSafeKey>,
    /// The start of a block that continues in the next cell.
    partial: Vec<u8>,
}

impl Decryptor {
    pub(crate) fn new(key: Key, spans: Vec<Span>) -> Self {
        Self { key, spans: spans.into(), cipher: None, partial: Vec::new() }
    }

    /// Takes the next stored bytes, all of one span, and returns the plaintext that they complete.
    pub(crate) fn decrypt(&mut self, mut stored: &[u8]) -> Result<Bytes, Error> {
        let damaged =
            || Error::Corrupt { what: "an encrypted block fails authentication".to_owned() };
        let span = self.spans.front_mut().ok_or_else(damaged)?;
        let cipher = self.cipher.get_or_insert_with(|| cipher(&self.key, &span.salt));
        let first = span.range.start / PLAIN * PLAIN;
        let left = usize::try_from(span.size - first).unwrap_or(usize::MAX);
        let available = self.partial.len() + stored.len();
        if available < left.min(PLAIN_BLOCK_BYTES) + TAG_BYTES {
            keep(&mut self.partial, stored);
            return Ok(Bytes::new());
        }
        let mut plain = AlignedBuf::unfilled(available);
        let mut filled = 0;
        while !stored.is_empty() {
            let at = first + filled as u64;
            let left = span.size.checked_sub(at).filter(|left| *left > 0).ok_or_else(damaged)?;
            let len =
                usize::try_from(left).map_or(PLAIN_BLOCK_BYTES, |left| left.min(PLAIN_BLOCK_BYTES));
            let Some((mut block, rest)) =
                stored.split_at_checked(len + TAG_BYTES - self.partial.len())
            else {
                keep(&mut self.partial, stored);
                break;
            };
            stored = rest;
            if !self.partial.is_empty() {
                self.partial.extend_from_slice(block);
                block = &self.partial;
            }
            let (ciphertext, tag) = block.split_at(len);
            let nonce = nonce(at / PLAIN, left <= PLAIN);
            let out = &mut plain[filled..filled + len];
            cipher
                .open_separate_gather(nonce, Aad::empty(), ciphertext, tag, out)
                .map_err(|_| damaged())?;
            self.partial.clear();
            filled += len;
        }
        let end = span.range.end.min(first + filled as u64);
        let offset = |at: u64| usize::try_from(at - first).unwrap_or(filled);
        let wanted = Bytes::from_owner(plain).slice(offset(span.range.start)..offset(end));
        span.range.start = end;
        if span.range.is_empty() {
            self.spans.pop_front();
            self.cipher = None;
        }
        Ok(wanted)
    }
}

/// Appends to the start of a block, leaving room for all of it.
fn keep(partial: &mut Vec<u8>, stored: &[u8]) {
    partial.reserve_exact(PLAIN_BLOCK_BYTES + TAG_BYTES - partial.len());
    partial.extend_from_slice(stored);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const SALT: Bytes = Bytes::from_static(&[1; 16]);

    fn key() -> Key {
        Key::new([9; 32])
    }

    fn text(size: usize) -> Vec<u8> {
        (0..=250u8).cycle().take(size).collect()
    }

    fn read(sealed: &[u8], size: u64, range: ByteRange, step: usize) -> Result<Vec<u8>, Error> {
        let span = Span { salt: SALT, size, range };
        let stored = span.stored_range();
        let stored =
            &sealed[usize::try_from(stored.start).unwrap()..usize::try_from(stored.end).unwrap()];
        let mut decryptor = Decryptor::new(key(), vec![span]);
        let pieces: Result<Vec<_>, _> =
            stored.chunks(step).map(|cell| decryptor.decrypt(cell)).collect();
        Ok(pieces?.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(21), ..ProptestConfig::default() })]
        #[test]
        fn any_range_reads_back(blocks in 1..4usize, off in 0..3usize, a: usize, b: usize, step in 3_000..200_000usize) {
            let plain = text(blocks * PLAIN_BLOCK_BYTES + off - 1);
            let mut encryptor = Encryptor::new(&key(), &SALT);
            let mut sealed = Vec::new();
            for mut piece in plain.chunks(step) {
                while let Some(block) = encryptor.next_block(&mut piece) {
                    sealed.extend_from_slice(block);
                }
            }
            sealed.extend(encryptor.finish());
            prop_assert_eq!(sealed.len() as u64, stored_size(plain.len() as u64, true));
            let a = a % plain.len();
            let b = b % plain.len();
            for (start, end) in [(a.min(b), a.max(b) + 1), (0, plain.len())] {
                let range = ByteRange { start: start as u64, end: end as u64 };
                prop_assert!(read(&sealed, plain.len() as u64, range, step).unwrap() == plain[start..end]);
            }
        }
    }

    #[test]
    fn changed_swapped_and_dropped_blocks_are_detected() {
        let size = 3 * PLAIN;
        let sealed = Encryptor::new(&key(), &SALT).encrypt(&text(3 * PLAIN_BLOCK_BYTES)).to_vec();
        let fails =
            |sealed: &[u8], size| read(sealed, size, ByteRange::all(size), 1 << 20).is_err();
        assert!(!fails(&sealed, size));
        let mut changed = sealed.clone();
        changed[70_000] ^= 1;
        assert!(fails(&changed, size));
        let mut swapped = sealed.clone();
        swapped[..2 * 65_536].rotate_left(65_536);
        assert!(fails(&swapped, size));
        assert!(fails(&sealed[..2 * 65_536], 2 * PLAIN));
    }

    /// The value was computed from the description of the format with Python's `cryptography`.
    #[test]
    fn the_format_is_stable() {
        let sealed = Encryptor::new(&key(), &SALT).encrypt(&text(PLAIN_BLOCK_BYTES + 5));
        let golden = include_str!("../../tests/data/encrypted-body.txt");
        assert_eq!(hex::encode(&sealed[PLAIN_BLOCK_BYTES..]), golden.trim());
    }
}
