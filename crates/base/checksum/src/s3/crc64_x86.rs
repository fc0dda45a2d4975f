//! CRC64NVME with 256-bit carry-less multiplication, which `crc-fast` uses only together with AVX-512.
//!
//! The kernel folds a piece into one block with the same remainder, and leaves that block to the library.
#![allow(unsafe_code, reason = "SIMD kernel")]

use crc_fast::{CrcAlgorithm, Digest};
use std::arch::x86_64::*;

/// Eight registers, whose multiplications overlap.
const BLOCK: usize = 256;
/// A shorter piece gains nothing.
const BYTES_MIN: usize = 8 * BLOCK;
/// Bit-reflected, like all values here.
const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;
/// Move the first and the second half of 16 bytes on by a block. A product of reflected values has a further factor x.
const FIRST: i64 = power_of_x(8 * BLOCK + 63);
const SECOND: i64 = power_of_x(8 * BLOCK - 1);

const fn power_of_x(mut exponent: usize) -> i64 {
    let mut power = 1_u64 << 63;
    while exponent > 0 {
        power = (power >> 1) ^ ((power & 1) * POLYNOMIAL);
        exponent -= 1;
    }
    power.cast_signed()
}

pub(super) fn update(digest: &mut Digest, mut bytes: &[u8]) {
    if bytes.len() >= BYTES_MIN
        && is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("vpclmulqdq")
        && !is_x86_feature_detected!("avx512vl")
        && let ([first, others @ ..], rest) = bytes.as_chunks::<BLOCK>()
    {
        let mut folded = *first;
        for (byte, state) in folded.iter_mut().zip(digest.get_state().to_le_bytes()) {
            *byte ^= state;
        }
        // SAFETY: both features were detected.
        unsafe { fold(&mut folded, others) };
        *digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Nvme, 0);
        digest.update(&folded);
        bytes = rest;
    }
    digest.update(bytes);
}

#[target_feature(enable = "avx2,vpclmulqdq")]
fn fold(folded: &mut [u8; BLOCK], blocks: &[[u8; BLOCK]]) {
    // SAFETY: reads the 32 bytes of the array, at any alignment.
    let load = |bytes: &[u8; 32]| unsafe { _mm256_loadu_si256(bytes.as_ptr().cast()) };
    let factors = _mm256_set_epi64x(SECOND, FIRST, SECOND, FIRST);
    let mut sums = [_mm256_setzero_si256(); BLOCK / 32];
    for (sum, bytes) in sums.iter_mut().zip(folded.as_chunks().0) {
        *sum = load(bytes);
    }
    for block in blocks {
        for (sum, bytes) in sums.iter_mut().zip(block.as_chunks().0) {
            let first = _mm256_clmulepi64_epi128::<0x00>(*sum, factors);
            let second = _mm256_clmulepi64_epi128::<0x11>(*sum, factors);
            *sum = _mm256_xor_si256(_mm256_xor_si256(first, second), load(bytes));
        }
    }
    for (sum, bytes) in sums.into_iter().zip(folded.as_chunks_mut::<32>().0) {
        // SAFETY: writes the 32 bytes of the array, at any alignment.
        unsafe { _mm256_storeu_si256(bytes.as_mut_ptr().cast(), sum) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_any_length_give_the_checksum_of_the_library() {
        let mut bytes = vec![0; 100_003];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        for len in (BYTES_MIN - 1..BYTES_MIN + 2 * BLOCK).chain([65_536, bytes.len()]) {
            let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
            bytes.chunks(len).for_each(|piece| update(&mut digest, piece));
            assert_eq!(digest.finalize(), crc_fast::crc64_nvme(&bytes), "{len}");
        }
    }
}
