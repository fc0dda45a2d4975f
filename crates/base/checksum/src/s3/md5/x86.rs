//! MD5 of eight bodies at once, one in each 32-bit lane of a 256-bit register.
//!
//! The code is written once with AVX2 intrinsics. Compiled for AVX-512VL, its rotations and three-way logic become
//! single instructions, and a lane is about as fast as the scalar code.
#![allow(unsafe_code, reason = "SIMD kernel")]

use super::{Block, LANES};
use std::arch::x86_64::*;

/// The integer part of 2^32 * |sin(i + 1)| (RFC 1321).
#[rustfmt::skip]
const SINES: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

/// Word by word, then lane by lane.
pub(super) type States = [[u32; LANES]; 4];

/// A form of the kernel. A value exists only for one that this processor can run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kernel {
    has_avx512: bool,
}

impl Kernel {
    /// Best first.
    pub(super) fn available() -> impl Iterator<Item = Self> {
        let avx2 = is_x86_feature_detected!("avx2");
        let avx512 = is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512vl");
        let forms = [(avx2 && avx512, true), (avx2, false)].into_iter();
        forms.filter_map(|(is_there, has_avx512)| is_there.then_some(Self { has_avx512 }))
    }

    /// Hashes as many blocks of each lane as the first has.
    pub(super) fn compress(self, states: &mut States, lanes: [&[Block]; LANES]) {
        // SAFETY: `available` has detected the features of this form.
        unsafe {
            if self.has_avx512 { with_avx512(states, lanes) } else { with_avx2(states, lanes) }
        }
    }
}

#[target_feature(enable = "avx2,avx512f,avx512vl")]
fn with_avx512(states: &mut States, lanes: [&[Block]; LANES]) {
    // SAFETY: this function has AVX2.
    unsafe { compress(states, lanes) }
}

#[target_feature(enable = "avx2")]
fn with_avx2(states: &mut States, lanes: [&[Block]; LANES]) {
    // SAFETY: this function has AVX2.
    unsafe { compress(states, lanes) }
}

/// # Safety
/// The processor has AVX2.
#[inline(always)]
unsafe fn compress(states: &mut States, lanes: [&[Block]; LANES]) {
    // SAFETY: the caller's promise. Each load and store is of one `[u32; 8]`, at any alignment.
    unsafe {
        let mut state = [_mm256_setzero_si256(); 4];
        for (vector, words) in state.iter_mut().zip(states.iter()) {
            *vector = _mm256_loadu_si256(words.as_ptr().cast());
        }
        for block in 0..lanes[0].len() {
            let mut words = [_mm256_setzero_si256(); 16];
            words[..8].copy_from_slice(&transposed(&lanes, block, 0));
            words[8..].copy_from_slice(&transposed(&lanes, block, 32));
            let next = rounds(state, &words);
            for (vector, next) in state.iter_mut().zip(next) {
                *vector = _mm256_add_epi32(*vector, next);
            }
        }
        for (vector, words) in state.into_iter().zip(states) {
            _mm256_storeu_si256(words.as_mut_ptr().cast(), vector);
        }
    }
}

/// The eight words from byte `at` of one block of each lane: a vector for each word.
///
/// # Safety
/// The processor has AVX2.
#[inline(always)]
unsafe fn transposed(lanes: &[&[Block]; LANES], block: usize, at: usize) -> [__m256i; 8] {
    // SAFETY: the caller's promise. Each load is of a slice of 32 bytes, at any alignment.
    unsafe {
        let mut rows = [_mm256_setzero_si256(); 8];
        for (row, lane) in rows.iter_mut().zip(lanes) {
            *row = _mm256_loadu_si256(lane[block][at..at + 32].as_ptr().cast());
        }
        let mut pairs = rows;
        let mut quads = rows;
        let mut words = rows;
        for i in [0, 2, 4, 6] {
            pairs[i] = _mm256_unpacklo_epi32(rows[i], rows[i + 1]);
            pairs[i + 1] = _mm256_unpackhi_epi32(rows[i], rows[i + 1]);
        }
        for (to, from) in [(0, 0), (2, 1), (4, 4), (6, 5)] {
            quads[to] = _mm256_unpacklo_epi64(pairs[from], pairs[from + 2]);
            quads[to + 1] = _mm256_unpackhi_epi64(pairs[from], pairs[from + 2]);
        }
        for i in 0..4 {
            words[i] = _mm256_permute2x128_si256::<0x20>(quads[i], quads[i + 4]);
            words[i + 4] = _mm256_permute2x128_si256::<0x31>(quads[i], quads[i + 4]);
        }
        words
    }
}

/// The 64 steps for one block.
///
/// # Safety
/// The processor has AVX2.
#[inline(always)]
unsafe fn rounds(state: [__m256i; 4], words: &[__m256i; 16]) -> [__m256i; 4] {
    let [mut a, mut b, mut c, mut d] = state;
    // `$b` is the result of the step before, so it enters each function as late as possible.
    macro_rules! mix {
        (F, $b:ident, $c:ident, $d:ident) => {
            _mm256_xor_si256($d, _mm256_and_si256($b, _mm256_xor_si256($c, $d)))
        };
        (G, $b:ident, $c:ident, $d:ident) => {
            _mm256_or_si256(_mm256_and_si256($b, $d), _mm256_andnot_si256($d, $c))
        };
        (H, $b:ident, $c:ident, $d:ident) => {
            _mm256_xor_si256($b, _mm256_xor_si256($c, $d))
        };
        (I, $b:ident, $c:ident, $d:ident) => {
            _mm256_xor_si256($c, _mm256_or_si256($b, _mm256_xor_si256($d, _mm256_set1_epi32(-1))))
        };
    }
    macro_rules! step {
        ($f:ident, $a:ident $b:ident $c:ident $d:ident, $i:expr, $order:expr, $shift:literal) => {
            let word = words[($order.0 * $i + $order.1) % 16];
            let input = _mm256_add_epi32(word, _mm256_set1_epi32(SINES[$i].cast_signed()));
            let sum = _mm256_add_epi32(_mm256_add_epi32($a, input), mix!($f, $b, $c, $d));
            let left = _mm256_slli_epi32::<$shift>(sum);
            let right = _mm256_srli_epi32::<{ 32 - $shift }>(sum);
            $a = _mm256_add_epi32($b, _mm256_or_si256(left, right));
        };
    }
    // Step i takes word (order.0 * i + order.1) mod 16.
    macro_rules! round {
        ($f:ident, [$($i:literal)*], $order:expr, $s0:literal $s1:literal $s2:literal $s3:literal) => {$(
            step!($f, a b c d, $i, $order, $s0);
            step!($f, d a b c, $i + 1, $order, $s1);
            step!($f, c d a b, $i + 2, $order, $s2);
            step!($f, b c d a, $i + 3, $order, $s3);
        )*};
    }
    let orders: [(usize, usize); 4] = [(1, 0), (5, 1), (3, 5), (7, 0)];
    // SAFETY: the caller's promise; only registers are used.
    unsafe {
        round!(F, [0 4 8 12], orders[0], 7 12 17 22);
        round!(G, [16 20 24 28], orders[1], 5 9 14 20);
        round!(H, [32 36 40 44], orders[2], 4 11 16 23);
        round!(I, [48 52 56 60], orders[3], 6 10 15 21);
    }
    [a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_equals_the_scalar_code() {
        let mut bytes = [0; LANES * 3 * 64];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        let (blocks, _) = bytes.as_chunks::<64>();
        let lanes: [&[Block]; LANES] = std::array::from_fn(|lane| &blocks[3 * lane..][..3]);
        for kernel in Kernel::available() {
            let mut states = [1, 2, 3, 4].map(|word| [word; LANES]);
            kernel.compress(&mut states, lanes);
            for (lane, blocks) in lanes.iter().enumerate() {
                let mut expected = [1, 2, 3, 4];
                md5::block_api::compress(&mut expected, blocks);
                assert_eq!(states.map(|word| word[lane]), expected, "{kernel:?}");
            }
        }
    }
}
