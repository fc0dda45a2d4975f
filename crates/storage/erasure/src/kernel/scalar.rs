//! The form for every processor: the tables of `reed-solomon-erasure`, one input and one output at
//! a time. About a twentieth of the speed of the vector forms.

use super::{Mode, Row};
use reed_solomon_erasure::galois_8::{mul_slice, mul_slice_xor};

pub(super) fn pass(rows: &[Row], srcs: &[&[u8]], outs: &mut [&mut [u8]], mode: Mode) {
    for (row, out) in rows.iter().zip(outs) {
        let mut rest = srcs.iter().zip(row);
        if mode != Mode::Add {
            match rest.next() {
                Some((src, coefficient)) => mul_slice(*coefficient, src, out),
                None => out.fill(0),
            }
        }
        for (src, coefficient) in rest {
            mul_slice_xor(*coefficient, src, out);
        }
    }
}
