//! The loop that all vector forms share, written once over [`Vector`].
//!
//! Everything here is `#[inline(always)]` and without target features of its own, so that it takes
//! on those of the [`Entry`] that it is inlined into.
#![allow(unsafe_code)]
#![expect(
    clippy::needless_range_loop,
    reason = "constant bounds over several arrays at once, which the compiler unrolls"
)]

use super::{MAX_CELLS, Mode, Row};

/// A SIMD register full of field elements.
pub(super) trait Vector: Copy {
    /// Bytes in the register.
    const BYTES: usize;
    /// A coefficient in the shape that [`Self::mul`] wants.
    type Coefficient: Copy;

    /// The coefficient `c`, looked up.
    fn coefficient(c: u8) -> Self::Coefficient;

    /// All zeroes.
    ///
    /// # Safety
    /// The processor has the features of this form. The same holds for all below.
    unsafe fn zero() -> Self;

    /// Reads `BYTES` bytes at any alignment.
    ///
    /// # Safety
    /// `from` is valid for reads of `BYTES` bytes.
    unsafe fn load(from: *const u8) -> Self;

    /// Writes `BYTES` bytes at any alignment.
    ///
    /// # Safety
    /// `to` is valid for writes of `BYTES` bytes.
    unsafe fn store(self, to: *mut u8);

    /// Writes `BYTES` bytes around the cache.
    ///
    /// # Safety
    /// `to` is valid for writes of `BYTES` bytes and a multiple of `BYTES`; an `sfence` follows
    /// before another thread may see them.
    unsafe fn stream(self, to: *mut u8);

    /// Sum in the field.
    ///
    /// # Safety
    /// See [`Self::zero`].
    unsafe fn xor(self, other: Self) -> Self;

    /// Product of each element with the coefficient.
    ///
    /// # Safety
    /// See [`Self::zero`].
    unsafe fn mul(self, by: Self::Coefficient) -> Self;
}

/// Where inputs and outputs begin, and how many bytes each has.
pub(super) struct Job<'a, V: Vector, const N: usize> {
    /// Coefficients by input, then output.
    pub(super) coefficients: &'a [[V::Coefficient; N]],
    pub(super) srcs: &'a [*const u8],
    pub(super) outs: [*mut u8; N],
    pub(super) len: usize,
}

/// A form's entry to [`run`], which carries its target features and fences what it streamed.
pub(super) trait Entry: Vector {
    /// # Safety
    /// As [`run`], with aligned outputs where `mode` is [`Mode::Stream`].
    unsafe fn enter<const N: usize>(job: &Job<'_, Self, N>, mode: Mode);
}

/// One pass for one to four outputs. [`super::Kernel::run`] checked that all slices are equally long
/// and that there are at most [`MAX_CELLS`] inputs.
pub(super) fn pass<V: Entry>(rows: &[Row], srcs: &[&[u8]], outs: &mut [&mut [u8]], mode: Mode) {
    match outs {
        [] => {}
        [a] => enter::<V, 1>(rows, srcs, [a], mode),
        [a, b] => enter::<V, 2>(rows, srcs, [a, b], mode),
        [a, b, c] => enter::<V, 3>(rows, srcs, [a, b, c], mode),
        [a, b, c, d] => enter::<V, 4>(rows, srcs, [a, b, c, d], mode),
        more => unreachable!("{} outputs in one pass", more.len()),
    }
}

fn enter<V: Entry, const N: usize>(rows: &[Row], srcs: &[&[u8]], outs: [&mut [u8]; N], mode: Mode) {
    let len = outs[0].len();
    let aligned = outs.iter().all(|out| out.as_ptr().addr() % V::BYTES == 0);
    let mode = match mode {
        Mode::Stream if !aligned => Mode::Write,
        mode => mode,
    };

    let mut coefficients = [[V::coefficient(0); N]; MAX_CELLS];
    let mut inputs = [std::ptr::null(); MAX_CELLS];
    for (i, src) in srcs.iter().enumerate() {
        inputs[i] = src.as_ptr();
        for j in 0..N {
            coefficients[i][j] = V::coefficient(rows[j][i]);
        }
    }
    let job = Job::<V, N> {
        coefficients: &coefficients[..srcs.len()],
        srcs: &inputs[..srcs.len()],
        outs: outs.map(|out| out.as_mut_ptr()),
        len,
    };
    // SAFETY: a `Kernel` of this form exists only where its features were detected. All pointers
    // come from live slices of `len` bytes (checked in `Kernel::run`), of which the outputs are
    // borrowed exclusively, so none overlaps another. Streaming was ruled out above unless every
    // output is aligned.
    unsafe { V::enter(&job, mode) }
}

/// Runs the whole job. `ADD` adds to the outputs, `STREAM` writes around the cache.
///
/// # Safety
/// The processor has the features of `V`. Each pointer of `srcs` is valid for reads, and each of
/// `outs` for writes and reads, of `len` bytes; no output overlaps anything else. With `STREAM`
/// every output begins at a multiple of `V::BYTES`, and the caller runs `sfence` afterwards.
#[inline(always)]
pub(super) unsafe fn run<V: Vector, const N: usize, const ADD: bool, const STREAM: bool>(
    job: &Job<'_, V, N>,
) {
    let mut at = 0;
    while job.len - at >= 2 * V::BYTES {
        // SAFETY: 2 * BYTES bytes are left behind `at` in every slice; the rest is the caller's
        // promise. `at` is a multiple of BYTES, which keeps streamed outputs aligned.
        unsafe { step::<V, N, 2, ADD, STREAM>(job, at) };
        at += 2 * V::BYTES;
    }
    if job.len - at >= V::BYTES {
        // SAFETY: as above, with BYTES bytes left.
        unsafe { step::<V, N, 1, ADD, STREAM>(job, at) };
        at += V::BYTES;
    }
    if at < job.len {
        // SAFETY: as above, with fewer than BYTES bytes left, which is what `tail` takes.
        unsafe { tail::<V, N, ADD>(job, at) };
    }
}

/// Computes `U` registers of every output, beginning at byte `at`.
///
/// # Safety
/// As [`run`], and `at + U * V::BYTES <= len`.
#[inline(always)]
unsafe fn step<V: Vector, const N: usize, const U: usize, const ADD: bool, const STREAM: bool>(
    job: &Job<'_, V, N>,
    at: usize,
) {
    // SAFETY: every pointer stays below `at + U * BYTES <= len`, by the caller's promise.
    unsafe {
        let mut sums = [[V::zero(); U]; N];
        if ADD {
            for j in 0..N {
                for u in 0..U {
                    sums[j][u] = V::load(job.outs[j].add(at + u * V::BYTES));
                }
            }
        }
        for (src, coefficients) in job.srcs.iter().zip(job.coefficients) {
            for u in 0..U {
                let input = V::load(src.add(at + u * V::BYTES));
                for j in 0..N {
                    sums[j][u] = sums[j][u].xor(input.mul(coefficients[j]));
                }
            }
        }
        for j in 0..N {
            for u in 0..U {
                let to = job.outs[j].add(at + u * V::BYTES);
                if STREAM {
                    sums[j][u].stream(to);
                } else {
                    sums[j][u].store(to);
                }
            }
        }
    }
}

/// Bytes of the widest register.
const WIDEST: usize = 64;

/// Computes the last bytes, fewer than a register, by way of zero-filled copies.
///
/// # Safety
/// As [`run`], and `len - V::BYTES < at < len`.
#[inline(always)]
unsafe fn tail<V: Vector, const N: usize, const ADD: bool>(job: &Job<'_, V, N>, at: usize) {
    const { assert!(V::BYTES <= WIDEST) };
    let rest = job.len - at;
    let mut sums = [[0u8; WIDEST]; N];
    let mut copies = [[0u8; WIDEST]; MAX_CELLS];
    let mut srcs = [std::ptr::null(); MAX_CELLS];
    // SAFETY: `rest < BYTES <= WIDEST` bytes are copied from and to places of which the caller
    // promised that many; everything else happens in the local arrays, each WIDEST bytes long.
    unsafe {
        for (i, src) in job.srcs.iter().enumerate() {
            std::ptr::copy_nonoverlapping(src.add(at), copies[i].as_mut_ptr(), rest);
            srcs[i] = copies[i].as_ptr();
        }
        let mut outs = [std::ptr::null_mut(); N];
        for j in 0..N {
            if ADD {
                std::ptr::copy_nonoverlapping(job.outs[j].add(at), sums[j].as_mut_ptr(), rest);
            }
            outs[j] = sums[j].as_mut_ptr();
        }
        let padded = Job {
            coefficients: job.coefficients,
            srcs: &srcs[..job.srcs.len()],
            outs,
            len: V::BYTES,
        };
        step::<V, N, 1, ADD, false>(&padded, 0);
        for j in 0..N {
            std::ptr::copy_nonoverlapping(outs[j], job.outs[j].add(at), rest);
        }
    }
}
