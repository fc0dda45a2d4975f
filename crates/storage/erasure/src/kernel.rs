//! The inner loop: outputs = coefficients x inputs over GF(2^8), in the fastest form the processor
//! has. The choice is made once per process; every form gives the same bytes.
//!
//! Up to four outputs are computed in one pass over the inputs, since the passes, not the
//! multiplications, are what costs. This folder holds the crate's only `unsafe`.

#[cfg(target_arch = "aarch64")]
mod neon;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod vector;
#[cfg(target_arch = "x86_64")]
mod x86;

mod scalar;

use std::sync::OnceLock;

/// Most inputs and outputs of one call: the widest geometry.
pub(crate) const MAX_CELLS: usize = lakeport_types::Geometry::MAX_WIDTH as usize;

/// Coefficients of one output, one per input; the rest is unused.
pub(crate) type Row = [u8; MAX_CELLS];

/// Outputs per pass: four accumulators of two registers leave enough of AVX2's 16 registers for
/// inputs and coefficients.
const OUTPUTS_PER_PASS: usize = 4;

/// What happens to the bytes that were in the outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// They are replaced.
    Write,
    /// They are replaced around the cache, where outputs are aligned. The caller will not read
    /// them soon, or they would not have stayed in the cache anyway.
    Stream,
    /// They are added to.
    Add,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    #[cfg(target_arch = "x86_64")]
    Gfni512,
    #[cfg(target_arch = "x86_64")]
    Gfni256,
    #[cfg(target_arch = "x86_64")]
    Avx2,
    #[cfg(target_arch = "aarch64")]
    Neon,
    Scalar,
}

/// One form of the inner loop. A value exists only for a form that this processor can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kernel(Form);

impl Kernel {
    /// All forms that this processor can run, best first. The last is always `scalar`, the code of
    /// `reed-solomon-erasure`.
    pub fn available() -> Vec<Self> {
        let mut kernels = Vec::new();
        #[cfg(target_arch = "x86_64")]
        {
            let avx2 = is_x86_feature_detected!("avx2");
            let gfni = is_x86_feature_detected!("gfni");
            let avx512 =
                is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw");
            if avx512 && gfni {
                kernels.push(Self(Form::Gfni512));
            }
            if avx2 && gfni {
                kernels.push(Self(Form::Gfni256));
            }
            if avx2 {
                kernels.push(Self(Form::Avx2));
            }
        }
        #[cfg(target_arch = "aarch64")]
        if std::arch::is_aarch64_feature_detected!("neon") {
            kernels.push(Self(Form::Neon));
        }
        kernels.push(Self(Form::Scalar));
        kernels
    }

    /// The form this process uses: the best available, or the one that the environment variable
    /// `LAKEPORT_EC_KERNEL` names (`gfni512`, `gfni256`, `avx2`, `neon`, `scalar`) if that is available.
    pub fn chosen() -> Self {
        static CHOSEN: OnceLock<Kernel> = OnceLock::new();
        *CHOSEN.get_or_init(|| {
            let available = Self::available();
            let wanted = std::env::var("LAKEPORT_EC_KERNEL").unwrap_or_default();
            let named = available.iter().find(|kernel| kernel.name() == wanted);
            *named.unwrap_or(&available[0])
        })
    }

    /// Stable name for logs, metrics and `LAKEPORT_EC_KERNEL`.
    pub fn name(self) -> &'static str {
        match self.0 {
            #[cfg(target_arch = "x86_64")]
            Form::Gfni512 => "gfni512",
            #[cfg(target_arch = "x86_64")]
            Form::Gfni256 => "gfni256",
            #[cfg(target_arch = "x86_64")]
            Form::Avx2 => "avx2",
            #[cfg(target_arch = "aarch64")]
            Form::Neon => "neon",
            Form::Scalar => "scalar",
        }
    }

    /// `outs[j] = sum over i of rows[j][i] * srcs[i]`, or `+=` that with [`Mode::Add`].
    ///
    /// # Panics
    ///
    /// When there are more than [`MAX_CELLS`] inputs, when `rows` and `outs` differ in number, or
    /// when not all slices have the same length: the loops below read and write by pointer, so this
    /// is the one place where lengths are checked.
    pub(crate) fn run(self, rows: &[Row], srcs: &[&[u8]], outs: &mut [&mut [u8]], mode: Mode) {
        let Some(len) = outs.first().map(|out| out.len()) else {
            return;
        };
        assert!(srcs.len() <= MAX_CELLS && rows.len() == outs.len());
        assert!(outs.iter().all(|out| out.len() == len));
        assert!(srcs.iter().all(|src| src.len() == len));

        for (rows, outs) in rows.chunks(OUTPUTS_PER_PASS).zip(outs.chunks_mut(OUTPUTS_PER_PASS)) {
            match self.0 {
                Form::Scalar => scalar::pass(rows, srcs, outs, mode),
                #[cfg(target_arch = "x86_64")]
                form => x86::pass(form, rows, srcs, outs, mode),
                #[cfg(target_arch = "aarch64")]
                Form::Neon => vector::pass::<neon::Neon>(rows, srcs, outs, mode),
            }
        }
    }
}

#[cfg(test)]
mod tests;
