//! The forms for x86-64: GFNI on 512 and on 256 bit registers, and table look-ups with PSHUFB.
//!
//! GF2P8AFFINEQB multiplies by an arbitrary 8x8 bit matrix, so it serves the polynomial 0x11D although
//! the multiplication instruction of GFNI is tied to another one.
#![allow(unsafe_code)]

use super::vector::{self, Entry, Job, Vector, run};
use super::{Form, Mode, Row};
use crate::field::{AFFINE, NIBBLES};
use std::arch::x86_64::*;

#[derive(Clone, Copy)]
struct Gfni512(__m512i);

#[derive(Clone, Copy)]
struct Gfni256(__m256i);

#[derive(Clone, Copy)]
struct Avx2(__m256i);

// SAFETY of the three implementations: each function is one or a few instructions of the form's
// feature set, which the caller promised, on registers or on memory that the caller promised.
impl Vector for Gfni512 {
    const BYTES: usize = 64;
    type Coefficient = u64;

    #[inline(always)]
    fn coefficient(c: u8) -> u64 {
        AFFINE[usize::from(c)]
    }
    #[inline(always)]
    unsafe fn zero() -> Self {
        // SAFETY: see above the implementations. The same for all that follow.
        unsafe { Self(_mm512_setzero_si512()) }
    }
    #[inline(always)]
    unsafe fn load(from: *const u8) -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm512_loadu_si512(from.cast())) }
    }
    #[inline(always)]
    unsafe fn store(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { _mm512_storeu_si512(to.cast(), self.0) }
    }
    #[inline(always)]
    unsafe fn stream(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { _mm512_stream_si512(to.cast(), self.0) }
    }
    #[inline(always)]
    unsafe fn xor(self, other: Self) -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm512_xor_si512(self.0, other.0)) }
    }
    #[inline(always)]
    unsafe fn mul(self, by: u64) -> Self {
        // SAFETY: as above.
        unsafe {
            let matrix = _mm512_set1_epi64(by.cast_signed());
            Self(_mm512_gf2p8affine_epi64_epi8::<0>(self.0, matrix))
        }
    }
}

impl Vector for Gfni256 {
    const BYTES: usize = 32;
    type Coefficient = u64;

    #[inline(always)]
    fn coefficient(c: u8) -> u64 {
        AFFINE[usize::from(c)]
    }
    #[inline(always)]
    unsafe fn zero() -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm256_setzero_si256()) }
    }
    #[inline(always)]
    unsafe fn load(from: *const u8) -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm256_loadu_si256(from.cast())) }
    }
    #[inline(always)]
    unsafe fn store(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { _mm256_storeu_si256(to.cast(), self.0) }
    }
    #[inline(always)]
    unsafe fn stream(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { _mm256_stream_si256(to.cast(), self.0) }
    }
    #[inline(always)]
    unsafe fn xor(self, other: Self) -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm256_xor_si256(self.0, other.0)) }
    }
    #[inline(always)]
    unsafe fn mul(self, by: u64) -> Self {
        // SAFETY: as above.
        unsafe {
            let matrix = _mm256_set1_epi64x(by.cast_signed());
            Self(_mm256_gf2p8affine_epi64_epi8::<0>(self.0, matrix))
        }
    }
}

impl Vector for Avx2 {
    const BYTES: usize = 32;
    type Coefficient = &'static [u8; 32];

    #[inline(always)]
    fn coefficient(c: u8) -> &'static [u8; 32] {
        &NIBBLES[usize::from(c)]
    }
    #[inline(always)]
    unsafe fn zero() -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm256_setzero_si256()) }
    }
    #[inline(always)]
    unsafe fn load(from: *const u8) -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm256_loadu_si256(from.cast())) }
    }
    #[inline(always)]
    unsafe fn store(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { _mm256_storeu_si256(to.cast(), self.0) }
    }
    #[inline(always)]
    unsafe fn stream(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { _mm256_stream_si256(to.cast(), self.0) }
    }
    #[inline(always)]
    unsafe fn xor(self, other: Self) -> Self {
        // SAFETY: as above.
        unsafe { Self(_mm256_xor_si256(self.0, other.0)) }
    }
    #[inline(always)]
    unsafe fn mul(self, by: &'static [u8; 32]) -> Self {
        // SAFETY: as above; both table halves lie within the 32 bytes.
        unsafe {
            let low_table = _mm256_broadcastsi128_si256(_mm_loadu_si128(by.as_ptr().cast()));
            let high_table =
                _mm256_broadcastsi128_si256(_mm_loadu_si128(by.as_ptr().add(16).cast()));
            let nibble = _mm256_set1_epi8(0x0F);
            let low = _mm256_and_si256(self.0, nibble);
            let high = _mm256_and_si256(_mm256_srli_epi16::<4>(self.0), nibble);
            Self(_mm256_xor_si256(
                _mm256_shuffle_epi8(low_table, low),
                _mm256_shuffle_epi8(high_table, high),
            ))
        }
    }
}

/// Defines the functions that carry a form's target features, and into which the loop is inlined.
macro_rules! entry {
    ($name:ident, $vector:ty, $features:literal) => {
        /// # Safety
        /// As [`run`].
        #[target_feature(enable = $features)]
        unsafe fn $name<const N: usize, const ADD: bool, const STREAM: bool>(
            job: &Job<'_, $vector, N>,
        ) {
            // SAFETY: the caller's promise is the one `run` asks for.
            unsafe { run::<$vector, N, ADD, STREAM>(job) }
        }

        impl Entry for $vector {
            #[inline]
            unsafe fn enter<const N: usize>(job: &Job<'_, Self, N>, mode: Mode) {
                // SAFETY: the caller's promise is the one that is asked for.
                unsafe {
                    match mode {
                        Mode::Write => $name::<N, false, false>(job),
                        Mode::Stream => {
                            $name::<N, false, true>(job);
                            _mm_sfence();
                        }
                        Mode::Add => $name::<N, true, false>(job),
                    }
                }
            }
        }
    };
}

entry!(gfni512, Gfni512, "avx512f,avx512bw,gfni");
entry!(gfni256, Gfni256, "avx2,gfni");
entry!(avx2, Avx2, "avx2");

/// As [`vector::pass`], in the given form.
pub(super) fn pass(form: Form, rows: &[Row], srcs: &[&[u8]], outs: &mut [&mut [u8]], mode: Mode) {
    match form {
        Form::Gfni512 => vector::pass::<Gfni512>(rows, srcs, outs, mode),
        Form::Gfni256 => vector::pass::<Gfni256>(rows, srcs, outs, mode),
        Form::Avx2 => vector::pass::<Avx2>(rows, srcs, outs, mode),
        Form::Scalar => super::scalar::pass(rows, srcs, outs, mode),
    }
}
