#[cfg(target_arch = "x86_64")]
mod x86;

use super::algorithm::decode_exact;
use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::block_api::compress;
use std::fmt;

const BLOCK: usize = 64;
type Block = [u8; BLOCK];
/// Bodies that the vector kernel hashes at once.
#[cfg(target_arch = "x86_64")]
const LANES: usize = 8;

/// Computes the MD5 that S3 uses as ETag and in `Content-MD5`, over a body that comes in pieces.
/// It says nothing about intent: anyone can make two bodies with one MD5.
#[derive(Clone)]
pub struct Md5 {
    state: [u32; 4],
    n_blocks: u64,
    /// The bytes after the last whole block.
    partial: Block,
    n_partial: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Md5Digest(pub [u8; 16]);

impl Default for Md5 {
    fn default() -> Self {
        Self {
            state: [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476],
            n_blocks: 0,
            partial: [0; BLOCK],
            n_partial: 0,
        }
    }
}

impl Md5 {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn update(&mut self, bytes: &[u8]) {
        let (blocks, rest) = self.align(bytes).as_chunks();
        compress(&mut self.state, blocks);
        self.n_blocks += blocks.len() as u64;
        self.align(rest);
    }

    /// Takes bytes until it is at a block boundary with a whole block ahead, or none are left. Returns the rest.
    fn align<'a>(&mut self, mut bytes: &'a [u8]) -> &'a [u8] {
        while !bytes.is_empty() && (self.n_partial > 0 || bytes.len() < BLOCK) {
            let (taken, rest) = bytes.split_at(bytes.len().min(BLOCK - self.n_partial));
            self.partial[self.n_partial..][..taken.len()].copy_from_slice(taken);
            self.n_partial += taken.len();
            if self.n_partial == BLOCK {
                compress(&mut self.state, &[self.partial]);
                (self.n_blocks, self.n_partial) = (self.n_blocks + 1, 0);
            }
            bytes = rest;
        }
        bytes
    }

    /// How many bodies [`Self::update_many`] hashes in about the time of one, on this processor.
    pub fn lanes() -> usize {
        #[cfg(target_arch = "x86_64")]
        if x86::Kernel::available().next().is_some() {
            return LANES;
        }
        1
    }

    /// Takes the next bytes of several bodies, at least until one of the slices is empty. What remains of each slice
    /// was not taken.
    pub fn update_many(bodies: &mut [(&mut Self, &[u8])]) {
        #[cfg(target_arch = "x86_64")]
        if let Some(kernel) = x86::Kernel::available().next()
            && (2..=LANES).contains(&bodies.len())
        {
            return Self::update_lanes(kernel, bodies);
        }
        for (hasher, bytes) in bodies {
            hasher.update(std::mem::take(bytes));
        }
    }

    #[cfg(target_arch = "x86_64")]
    fn update_lanes(kernel: x86::Kernel, bodies: &mut [(&mut Self, &[u8])]) {
        let mut n_blocks = usize::MAX;
        for (hasher, bytes) in bodies.iter_mut() {
            *bytes = hasher.align(bytes);
            n_blocks = n_blocks.min(bytes.len() / BLOCK);
        }
        // Spare lanes repeat a body.
        let body = |lane: usize| &bodies[lane % bodies.len()];
        let mut states: x86::States =
            std::array::from_fn(|word| std::array::from_fn(|lane| body(lane).0.state[word]));
        let lanes = std::array::from_fn(|lane| &body(lane).1.as_chunks().0[..n_blocks]);
        kernel.compress(&mut states, lanes);
        for (lane, (hasher, bytes)) in bodies.iter_mut().enumerate() {
            hasher.state = states.map(|word| word[lane]);
            hasher.n_blocks += n_blocks as u64;
            *bytes = hasher.align(&bytes[n_blocks * BLOCK..]);
        }
    }

    pub fn finish(mut self) -> Md5Digest {
        let bits = (self.n_blocks * BLOCK as u64 + self.n_partial as u64).wrapping_mul(8);
        self.update(&[0x80]);
        self.update(&[0; BLOCK][..(2 * BLOCK - 8 - self.n_partial) % BLOCK]);
        self.update(&bits.to_le_bytes());
        let words = self.state.map(u32::to_le_bytes);
        Md5Digest(std::array::from_fn(|at| words[at / 4][at % 4]))
    }

    /// The digest of bytes that are all there.
    pub fn digest(bytes: &[u8]) -> Md5Digest {
        let mut hasher = Self::new();
        hasher.update(bytes);
        hasher.finish()
    }
}

impl fmt::Debug for Md5 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Md5")
    }
}

impl Md5Digest {
    /// Lower-case hexadecimal: an ETag without its quotes.
    pub fn to_hex(self) -> String {
        hex::encode(self.0)
    }

    /// The text of `Content-MD5`.
    pub fn to_base64(self) -> String {
        STANDARD.encode(self.0)
    }

    /// Reads hexadecimal, in any case. It must be exactly 32 digits.
    pub fn parse_hex(text: &str) -> Result<Self, Error> {
        let mut digest = [0; 16];
        match hex::decode_to_slice(text, &mut digest) {
            Ok(()) => Ok(Self(digest)),
            Err(_) => Err(Error::InvalidText { algorithm: "MD5" }),
        }
    }

    /// Reads the text of `Content-MD5`. It must be padded base64 of exactly 16 bytes.
    pub fn parse_base64(text: &str) -> Result<Self, Error> {
        decode_exact(text, 16)
            .and_then(|bytes| bytes.try_into().ok())
            .map(Self)
            .ok_or(Error::InvalidText { algorithm: "MD5" })
    }
}

impl fmt::Debug for Md5Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_hex())
    }
}

/// The ETag of a multipart object, without its quotes: the MD5 of its parts' MD5s in hexadecimal, a
/// hyphen and the number of parts.
pub fn multipart_etag(parts: &[Md5Digest]) -> String {
    let mut hasher = Md5::new();
    for part in parts {
        hasher.update(&part.0);
    }
    format!("{}-{}", hasher.finish().to_hex(), parts.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The test suite of RFC 1321.
    #[test]
    fn known_answers() {
        let check = |text: &str, expected| {
            assert_eq!(Md5::digest(text.as_bytes()).to_hex(), expected, "{text}");
        };
        check("", "d41d8cd98f00b204e9800998ecf8427e");
        check("a", "0cc175b9c0f1b6a831c399e269772661");
        check("abc", "900150983cd24fb0d6963f7d28e17f72");
        check("message digest", "f96b697d7cb7938d525a2f31aaf161d0");
        check(&"1234567890".repeat(8), "57edf4a22be3c955ac49da2e2107b67a");
        assert_eq!(Md5::digest(b"").to_base64(), "1B2M2Y8AsgTpgAmY7PhCfg==");
    }

    #[test]
    fn etag_of_a_multipart_object() {
        // `printf 'a' | md5sum`, both digests one behind the other through md5sum again.
        let parts = [Md5::digest(b"a"), Md5::digest(b"abc")];
        assert_eq!(multipart_etag(&parts), "eec224fb6a37134ee373993a92761ffe-2");
    }

    #[test]
    fn bad_texts_are_refused() {
        let invalid = Err(Error::InvalidText { algorithm: "MD5" });
        for bad in ["", "00", &"0".repeat(31), &"g".repeat(32), &"0".repeat(33)] {
            assert_eq!(Md5Digest::parse_hex(bad), invalid, "{bad}");
            assert_eq!(Md5Digest::parse_base64(bad), invalid, "{bad}");
        }
        let no_padding = "1B2M2Y8AsgTpgAmY7PhCfg";
        assert_eq!(Md5Digest::parse_base64(no_padding), invalid);
    }

    proptest! {
        #[test]
        fn bodies_hashed_together_equal_the_library(
            bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..700), 1..11),
            piece in 1..400usize,
        ) {
            let mut lanes: Vec<_> = bodies.iter().map(|body| (Md5::new(), &body[..])).collect();
            while lanes.iter().any(|(_, rest)| !rest.is_empty()) {
                let open = lanes.iter_mut().filter(|(_, rest)| !rest.is_empty());
                let (mut step, rests): (Vec<_>, Vec<_>) =
                    open.map(|(hasher, rest)| ((hasher, &(*rest)[..piece.min(rest.len())]), rest)).unzip();
                Md5::update_many(&mut step);
                prop_assert!(step.iter().any(|(_, left)| left.is_empty()));
                for ((_, left), rest) in step.iter().zip(rests) {
                    *rest = &rest[piece.min(rest.len()) - left.len()..];
                }
            }
            for ((hasher, _), body) in lanes.into_iter().zip(&bodies) {
                let expected: [u8; 16] = <md5::Md5 as md5::Digest>::digest(body).into();
                prop_assert_eq!(hasher.finish().0, expected);
            }
        }

        #[test]
        fn texts_come_back_and_pieces_do_not_matter(bytes in prop::collection::vec(any::<u8>(), 0..500), piece in 1..100usize) {
            let digest = Md5::digest(&bytes);
            prop_assert_eq!(Md5Digest::parse_hex(&digest.to_hex().to_uppercase()), Ok(digest));
            prop_assert_eq!(Md5Digest::parse_base64(&digest.to_base64()), Ok(digest));
            let mut hasher = Md5::new();
            bytes.chunks(piece).for_each(|piece| hasher.update(piece));
            prop_assert_eq!(hasher.finish(), digest);
        }
    }
}
