use super::algorithm::Algorithm;
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use crc_fast::CrcAlgorithm;
use std::fmt;

/// Computes one checksum over a body that comes in pieces.
#[derive(Clone)]
pub struct Hasher {
    algorithm: Algorithm,
    state: State,
}

#[derive(Clone)]
#[expect(
    clippy::large_enum_variant,
    reason = "one per body; a box would cost more than the 200 bytes"
)]
enum State {
    Crc(crc_fast::Digest),
    Sha(Context),
}

impl Hasher {
    pub fn new(algorithm: Algorithm) -> Self {
        let state = match algorithm {
            Algorithm::Crc32 => State::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc32IsoHdlc)),
            Algorithm::Crc32c => State::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc32Iscsi)),
            Algorithm::Crc64Nvme => State::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc64Nvme)),
            Algorithm::Sha1 => State::Sha(Context::new(&SHA1_FOR_LEGACY_USE_ONLY)),
            Algorithm::Sha256 => State::Sha(Context::new(&SHA256)),
        };
        Self { algorithm, state }
    }

    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.state {
            #[cfg(target_arch = "x86_64")]
            State::Crc(digest) if self.algorithm == Algorithm::Crc64Nvme => {
                super::crc64_x86::update(digest, bytes)
            }
            State::Crc(digest) => digest.update(bytes),
            State::Sha(context) => context.update(bytes),
        }
    }

    /// The digest of everything seen, [`Algorithm::digest_len`] bytes.
    pub fn finish(self) -> Vec<u8> {
        match self.state {
            State::Crc(digest) => {
                let value = digest.finalize().to_be_bytes();
                value[value.len() - self.algorithm.digest_len()..].to_vec()
            }
            State::Sha(context) => context.finish().as_ref().to_vec(),
        }
    }

    /// The digest of bytes that are all there.
    pub fn digest(algorithm: Algorithm, bytes: &[u8]) -> Vec<u8> {
        let mut hasher = Self::new(algorithm);
        hasher.update(bytes);
        hasher.finish()
    }
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hasher({})", self.algorithm.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check(algorithm: Algorithm, bytes: &[u8], expected_hex: &str) {
        let digest = Hasher::digest(algorithm, bytes);
        assert_eq!(hex::encode(&digest), expected_hex, "{}", algorithm.name());
        assert_eq!(digest.len(), algorithm.digest_len());
    }

    /// The check values of the CRC catalogue and of the SHA standards.
    #[test]
    fn known_answers() {
        let nine = b"123456789";
        check(Algorithm::Crc32, nine, "cbf43926");
        check(Algorithm::Crc32c, nine, "e3069283");
        check(Algorithm::Crc64Nvme, nine, "ae8b14860a799888");
        check(Algorithm::Sha1, b"abc", "a9993e364706816aba3e25717850c26c9cd0d89d");
        check(
            Algorithm::Sha256,
            b"abc",
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
        );
        check(Algorithm::Crc32, b"", "00000000");
        check(Algorithm::Crc32c, b"", "00000000");
        check(Algorithm::Crc64Nvme, b"", "0000000000000000");
        check(Algorithm::Sha1, b"", "da39a3ee5e6b4b0d3255bfef95601890afd80709");
        check(
            Algorithm::Sha256,
            b"",
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
        );
    }

    /// 32 bytes of zeroes, of ones and counting up: RFC 3720, appendix B.4.
    #[test]
    fn crc32c_of_rfc_3720() {
        check(Algorithm::Crc32c, &[0; 32], "8a9136aa");
        check(Algorithm::Crc32c, &[0xFF; 32], "62a8ab43");
        let rising: Vec<u8> = (0..32).collect();
        check(Algorithm::Crc32c, &rising, "46dd794e");
    }

    /// Header texts whose digests begin with zero bytes keep them.
    #[test]
    fn header_texts() {
        let text =
            |algorithm, bytes: &[u8]| Algorithm::to_base64(&Hasher::digest(algorithm, bytes));
        assert_eq!(text(Algorithm::Crc32, b""), "AAAAAA==");
        assert_eq!(text(Algorithm::Crc32, b"123456789"), "y/Q5Jg==");
        assert_eq!(text(Algorithm::Crc64Nvme, b"123456789"), "rosUhgp5mIg=");
    }

    /// A CRC one bit at a time, highest bits first in, by its definition.
    fn slow_crc(bytes: &[u8], polynomial: u64, width: u32) -> u64 {
        let ones = u64::MAX >> (64 - width);
        let step = |crc: u64, byte: &u8| {
            (0..8).fold(crc ^ u64::from(*byte), |crc, _| {
                let carry = crc & 1;
                (crc >> 1) ^ (polynomial * carry)
            })
        };
        bytes.iter().fold(ones, step) ^ ones
    }

    proptest! {
        /// The vector code takes different paths for different lengths and pieces.
        #[test]
        fn crcs_equal_their_definition(bytes in prop::collection::vec(any::<u8>(), 0..3_000), cut in any::<prop::sample::Index>()) {
            for (algorithm, polynomial, width) in [
                (Algorithm::Crc32, 0xEDB8_8320, 32),
                (Algorithm::Crc32c, 0x82F6_3B78, 32),
                (Algorithm::Crc64Nvme, 0x9A6C_9329_AC4B_C9B5, 64),
            ] {
                let expected = slow_crc(&bytes, polynomial, width).to_be_bytes();
                let mut hasher = Hasher::new(algorithm);
                let cut = cut.index(bytes.len() + 1);
                hasher.update(&bytes[..cut]);
                hasher.update(&bytes[cut..]);
                prop_assert_eq!(&hasher.finish(), &expected[8 - algorithm.digest_len()..]);
            }
        }

        #[test]
        fn pieces_do_not_matter(bytes in prop::collection::vec(any::<u8>(), 0..3_000), piece in 1..500usize) {
            for algorithm in Algorithm::ALL {
                let mut hasher = Hasher::new(algorithm);
                bytes.chunks(piece).for_each(|piece| hasher.update(piece));
                prop_assert_eq!(hasher.finish(), Hasher::digest(algorithm, &bytes));
            }
        }
    }
}
