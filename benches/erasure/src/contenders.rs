//! Those who compete in a case. Each is a closure that does the case's work once.

use crate::buffers::{Aligned, slices};
use crate::case::{Case, Operation, Stripe, decode_rows};
use crate::isal::Isal;
use lakeport_erasure::{Codec, Kernel};
use reed_solomon_simd::{ReedSolomonDecoder, ReedSolomonEncoder};

/// The work, given the case's output cells: the same memory for everybody.
type Work<'a> = Box<dyn FnMut(&mut [&mut [u8]]) + 'a>;

pub(crate) struct Contender<'a> {
    pub(crate) name: String,
    pub(crate) work: Work<'a>,
    /// Whether the output cells have to hold what the stripe says.
    pub(crate) same_code: bool,
}

/// What the output cells of a case have to be.
pub(crate) fn expected<'a>(case: &Case, stripe: &'a Stripe) -> Vec<&'a [u8]> {
    let cells = slices(&stripe.cells);
    match case.operation {
        Operation::Encode | Operation::Update => cells[case.geometry.k()..].to_vec(),
        Operation::Decode(lost) => cells[..lost].to_vec(),
    }
}

/// Lakeport with one of its kernels, called as the store calls it.
pub(crate) fn ours<'a>(case: &Case, kernel: Kernel, stripe: &'a Stripe) -> Contender<'a> {
    let codec = Codec::with_kernel(case.geometry, kernel);
    let data: Vec<&[u8]> = slices(&stripe.cells)[..case.geometry.k()].to_vec();
    let work: Work<'a> = match case.operation {
        Operation::Encode => Box::new(move |outs| codec.encode(&data, outs)),
        Operation::Update => Box::new(move |outs| {
            codec.accumulate_first(0, data[0], outs);
            for (i, cell) in data.iter().enumerate().skip(1) {
                codec.accumulate(i, cell, outs);
            }
        }),
        Operation::Decode(lost) => {
            let present = stripe.survivors(lost);
            Box::new(move |outs| {
                let wanted = outs.iter_mut().map(|out| &mut **out).enumerate();
                let mut wanted: Vec<(usize, &mut [u8])> = wanted.collect();
                let done = codec.reconstruct(&present, &mut wanted);
                done.expect("k cells are present");
            })
        }
    };
    Contender { name: format!("lakeport-{}", kernel.name()), work, same_code: true }
}

/// ISA-L with its tables made beforehand: its best case.
pub(crate) fn isal<'a>(case: &Case, isal: &'a Isal, stripe: &'a Stripe) -> Contender<'a> {
    let cells = slices(&stripe.cells);
    let k = case.geometry.k();
    let work: Work<'a> = match case.operation {
        Operation::Encode => {
            let mut tables = isal.tables(&stripe.parity_rows);
            Box::new(move |outs| isal.encode(&mut tables, &cells[..k], outs))
        }
        Operation::Update => {
            let mut tables = isal.tables(&stripe.parity_rows);
            Box::new(move |outs| {
                outs.iter_mut().for_each(|out| out.fill(0));
                for (i, cell) in cells[..k].iter().enumerate() {
                    isal.update(&mut tables, i, cell, outs);
                }
            })
        }
        Operation::Decode(lost) => {
            let mut tables = isal.tables(&decode_rows(case.geometry, lost));
            Box::new(move |outs| isal.encode(&mut tables, &cells[lost..lost + k], outs))
        }
    };
    Contender { name: "isa-l".to_owned(), work, same_code: true }
}

/// Another code (over GF(2^16)), so only its speed can be compared. Without cells that come in one by
/// one, which it does not know.
pub(crate) fn reed_solomon_simd<'a>(case: &Case, stripe: &'a Stripe) -> Option<Contender<'a>> {
    let k = case.geometry.k();
    let m = case.geometry.m();
    let len = case.shard_bytes;
    let data: Vec<&[u8]> = slices(&stripe.cells)[..k].to_vec();
    let work: Work<'a> = match case.operation {
        Operation::Update => return None,
        Operation::Encode => {
            let mut encoder = ReedSolomonEncoder::new(k, m, len).expect("it takes these sizes");
            Box::new(move |_| {
                for cell in &data {
                    encoder.add_original_shard(cell).expect("one of k cells");
                }
                let done = encoder.encode().expect("k cells were added");
                std::hint::black_box(done.recovery(0));
            })
        }
        Operation::Decode(lost) => {
            let recovery = reed_solomon_simd::encode(k, m, &data).expect("it takes these sizes");
            let mut decoder = ReedSolomonDecoder::new(k, m, len).expect("it takes these sizes");
            Box::new(move |_| {
                for (i, cell) in data.iter().enumerate().skip(lost) {
                    decoder.add_original_shard(i, cell).expect("added once");
                }
                for (i, cell) in recovery.iter().enumerate().take(lost) {
                    decoder.add_recovery_shard(i, cell).expect("added once");
                }
                let done = decoder.decode().expect("k cells were added");
                let restored = done.restored_original(0).expect("it was lost");
                assert_eq!(restored[..64], data[0][..64]);
            })
        }
    };
    Some(Contender { name: "reed-solomon-simd".to_owned(), work, same_code: false })
}

/// A copy of the k data cells.
pub(crate) fn memcpy<'a>(
    case: &Case,
    stripe: &'a Stripe,
    copies: &'a mut [Aligned],
) -> Contender<'a> {
    let data: Vec<&[u8]> = slices(&stripe.cells)[..case.geometry.k()].to_vec();
    Contender {
        name: "memcpy".to_owned(),
        work: Box::new(move |_| {
            for (from, to) in data.iter().zip(copies.iter_mut()) {
                to.as_mut().copy_from_slice(from);
                std::hint::black_box(&to);
            }
        }),
        same_code: false,
    }
}
