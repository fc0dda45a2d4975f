//! The form for aarch64: a product is the sum of two table look-ups, one for each half of the byte.
#![allow(unsafe_code, reason = "SIMD kernel")]

use super::Mode;
use super::vector::{Entry, Job, Vector, run};
use crate::field::NIBBLES;
use std::arch::aarch64::*;

#[derive(Clone, Copy)]
pub(super) struct Neon(uint8x16_t);

// SAFETY of the implementation: each function is a few NEON instructions, which the caller promised, on registers or on
// memory that the caller promised.
impl Vector for Neon {
    const BYTES: usize = 16;
    type Coefficient = &'static [u8; 32];

    #[inline(always)]
    fn coefficient(c: u8) -> &'static [u8; 32] {
        &NIBBLES[usize::from(c)]
    }
    #[inline(always)]
    unsafe fn zero() -> Self {
        // SAFETY: see above the implementation.
        unsafe { Self(vdupq_n_u8(0)) }
    }
    #[inline(always)]
    unsafe fn load(from: *const u8) -> Self {
        // SAFETY: as above.
        unsafe { Self(vld1q_u8(from)) }
    }
    #[inline(always)]
    unsafe fn store(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { vst1q_u8(to, self.0) }
    }
    /// An ordinary store: ARM cores detect long runs of writes themselves.
    #[inline(always)]
    unsafe fn stream(self, to: *mut u8) {
        // SAFETY: as above.
        unsafe { self.store(to) }
    }
    #[inline(always)]
    unsafe fn xor(self, other: Self) -> Self {
        // SAFETY: as above.
        unsafe { Self(veorq_u8(self.0, other.0)) }
    }
    #[inline(always)]
    unsafe fn mul(self, by: &'static [u8; 32]) -> Self {
        // SAFETY: as above; both table halves lie within the 32 bytes.
        unsafe {
            let low = vqtbl1q_u8(vld1q_u8(by.as_ptr()), vandq_u8(self.0, vdupq_n_u8(0x0F)));
            let high = vqtbl1q_u8(vld1q_u8(by.as_ptr().add(16)), vshrq_n_u8::<4>(self.0));
            Self(veorq_u8(low, high))
        }
    }
}

impl Entry for Neon {
    unsafe fn enter<const N: usize>(job: &Job<'_, Self, N>, mode: Mode) {
        // SAFETY: the caller's promise is the one that `run` asks for, and ordinary stores need no fence.
        unsafe {
            match mode {
                Mode::Write => run::<Self, N, false, false>(job),
                Mode::Stream => run::<Self, N, false, true>(job),
                Mode::Add => run::<Self, N, true, false>(job),
            }
        }
    }
}
