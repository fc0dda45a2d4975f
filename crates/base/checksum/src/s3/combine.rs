//! The CRC of two pieces one behind the other, from the CRCs of the pieces.
//!
//! A CRC is the remainder of the message as a polynomial over GF(2), so appending n bytes multiplies
//! what came before by x^(8n): crc(A B) = crc(A) * x^(8 * len B) + crc(B). The constants that CRCs
//! are started and ended with cancel, because for the three CRCs of S3 both are all ones.
//! `crc-fast` can do this too, but builds a matrix each time: 280 µs for CRC64NVME, three seconds for
//! 10,000 parts. Powers of x from a table take 0.1 to 3 µs. A test compares the two.

use super::algorithm::Algorithm;

/// A CRC's polynomial in the bit order that all three use: the highest bit is x^0.
struct Modulus {
    polynomial: u64,
    width: u32,
    /// x^(8 * 2^i) modulo the polynomial.
    powers: [u64; 64],
}

static CRC32: Modulus = Modulus::new(0xEDB8_8320, 32);
static CRC32C: Modulus = Modulus::new(0x82F6_3B78, 32);
static CRC64NVME: Modulus = Modulus::new(0x9A6C_9329_AC4B_C9B5, 64);

impl Modulus {
    const fn new(polynomial: u64, width: u32) -> Self {
        let mut modulus = Self { polynomial, width, powers: [0; 64] };
        modulus.powers[0] = modulus.one() >> 8;
        let mut i = 1;
        while i < 64 {
            let last = modulus.powers[i - 1];
            modulus.powers[i] = modulus.product(last, last);
            i += 1;
        }
        modulus
    }

    /// x^0.
    const fn one(&self) -> u64 {
        1 << (self.width - 1)
    }

    const fn product(&self, a: u64, mut b: u64) -> u64 {
        let mut sum = 0;
        let mut bit = self.one();
        while bit != 0 {
            if a & bit != 0 {
                sum ^= b;
            }
            b = (b >> 1) ^ if b & 1 != 0 { self.polynomial } else { 0 };
            bit >>= 1;
        }
        sum
    }

    /// `crc` as it is in front of `len` more bytes.
    fn shifted(&self, crc: u64, mut len: u64) -> u64 {
        let mut product = crc;
        let mut i = 0;
        while len != 0 {
            if len & 1 != 0 {
                product = self.product(self.powers[i], product);
            }
            len >>= 1;
            i += 1;
        }
        product
    }
}

fn modulus(algorithm: Algorithm) -> Option<&'static Modulus> {
    match algorithm {
        Algorithm::Crc32 => Some(&CRC32),
        Algorithm::Crc32c => Some(&CRC32C),
        Algorithm::Crc64Nvme => Some(&CRC64NVME),
        Algorithm::Sha1 | Algorithm::Sha256 => None,
    }
}

fn value(digest: &[u8]) -> u64 {
    digest.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte))
}

/// The CRC of A and B one behind the other, from the digest of each and the length of B in bytes.
/// `None` when the algorithm is no CRC or a digest hasn't its length.
pub fn combine_crc(algorithm: Algorithm, a: &[u8], b: &[u8], len_b: u64) -> Option<Vec<u8>> {
    let modulus = modulus(algorithm)?;
    let len = algorithm.digest_len();
    if a.len() != len || b.len() != len {
        return None;
    }
    let combined = modulus.shifted(value(a), len_b) ^ value(b);
    Some(combined.to_be_bytes()[8 - len..].to_vec())
}

/// The CRC of all parts one behind the other, from (digest, bytes) of each: the FULL_OBJECT checksum
/// of a multipart object. `None` as in [`combine_crc`], or when there is no part.
pub fn combine_parts<'a>(
    algorithm: Algorithm,
    parts: impl IntoIterator<Item = (&'a [u8], u64)>,
) -> Option<Vec<u8>> {
    let mut parts = parts.into_iter();
    let (first, _) = parts.next()?;
    // Combining with nothing checks the digest's length and that this is a CRC.
    let nothing = vec![0; algorithm.digest_len()];
    let first = combine_crc(algorithm, first, &nothing, 0)?;
    parts.try_fold(first, |whole, (digest, len)| combine_crc(algorithm, &whole, digest, len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::Hasher;
    use crc_fast::CrcAlgorithm;
    use proptest::prelude::*;

    const CRCS: [(Algorithm, CrcAlgorithm); 3] = [
        (Algorithm::Crc32, CrcAlgorithm::Crc32IsoHdlc),
        (Algorithm::Crc32c, CrcAlgorithm::Crc32Iscsi),
        (Algorithm::Crc64Nvme, CrcAlgorithm::Crc64Nvme),
    ];

    proptest! {
        #[test]
        fn parts_combine_to_the_whole(parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..400), 1..8)) {
            for (algorithm, _) in CRCS {
                let digests: Vec<(Vec<u8>, u64)> = parts
                    .iter()
                    .map(|part| (Hasher::digest(algorithm, part), part.len() as u64))
                    .collect();
                let combined = combine_parts(algorithm, digests.iter().map(|(d, len)| (&d[..], *len)));
                prop_assert_eq!(combined, Some(Hasher::digest(algorithm, &parts.concat())));
            }
        }

        /// Lengths that no test can hash, against the other way to calculate it.
        #[test]
        fn any_length_equals_crc_fast(a in any::<u64>(), b in any::<u64>(), len in any::<u64>()) {
            for (algorithm, theirs) in CRCS {
                let mask = u64::MAX >> (64 - 8 * algorithm.digest_len());
                let expected = crc_fast::checksum_combine(theirs, a & mask, b & mask, len);
                let digest = |value: u64| value.to_be_bytes()[8 - algorithm.digest_len()..].to_vec();
                let combined = combine_crc(algorithm, &digest(a), &digest(b), len);
                prop_assert_eq!(combined, Some(digest(expected)));
            }
        }
    }

    #[test]
    fn only_crcs_of_the_right_length_combine() {
        let sha = Hasher::digest(Algorithm::Sha256, b"a");
        assert_eq!(combine_crc(Algorithm::Sha256, &sha, &sha, 1), None);
        assert_eq!(combine_crc(Algorithm::Crc32, &[0; 4], &[0; 8], 1), None);
        assert_eq!(combine_crc(Algorithm::Crc64Nvme, &[0; 4], &[0; 8], 1), None);
        assert_eq!(combine_parts(Algorithm::Crc32, []), None);
        assert_eq!(combine_parts(Algorithm::Crc32, [(&[0u8; 5][..], 1)]), None);
    }
}
