use super::*;
use crate::field::mul;
use proptest::prelude::*;

/// Runs every available kernel on copies placed at the given offsets from an aligned address, and
/// compares with a sum written down byte by byte.
fn check(rows: &[Row], srcs: &[Vec<u8>], before: &[Vec<u8>], offsets: &[usize], mode: Mode) {
    let len = before[0].len();
    let expected: Vec<Vec<u8>> = (0..rows.len())
        .map(|j| {
            let byte = |at: usize| {
                let old = if mode == Mode::Add { before[j][at] } else { 0 };
                let terms = srcs.iter().zip(&rows[j]);
                terms.fold(old, |sum, (src, c)| sum ^ mul(*c, src[at]))
            };
            (0..len).map(byte).collect()
        })
        .collect();

    for kernel in Kernel::available() {
        let mut buffers: Vec<lakeport_env::AlignedBuf> = srcs
            .iter()
            .chain(before)
            .zip(offsets)
            .map(|(bytes, offset)| {
                let mut buf = lakeport_env::AlignedBuf::zeroed(offset + len + 64);
                buf[*offset..offset + len].copy_from_slice(bytes);
                buf[offset + len..].fill(0xA5);
                buf
            })
            .collect();
        let (inputs, outputs) = buffers.split_at_mut(srcs.len());
        {
            let inputs: Vec<&[u8]> =
                inputs.iter().zip(offsets).map(|(buf, at)| &buf[*at..at + len]).collect();
            let mut outs: Vec<&mut [u8]> = outputs
                .iter_mut()
                .zip(&offsets[srcs.len()..])
                .map(|(buf, at)| &mut buf[*at..at + len])
                .collect();
            kernel.run(rows, &inputs, &mut outs, mode);
        }
        for (j, (buf, at)) in outputs.iter().zip(&offsets[srcs.len()..]).enumerate() {
            let name = kernel.name();
            assert_eq!(buf[*at..at + len], expected[j], "{name} output {j}");
            assert!(buf[..*at].iter().all(|b| *b == 0), "{name} wrote in front");
            let behind = &buf[at + len..];
            assert!(behind.iter().all(|b| *b == 0xA5), "{name} wrote behind");
        }
    }
}

fn any_mode() -> impl Strategy<Value = Mode> {
    prop_oneof![Just(Mode::Write), Just(Mode::Stream), Just(Mode::Add)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn every_kernel_equals_the_sum(
        n_srcs in 0..=MAX_CELLS,
        n_outs in 1..=MAX_CELLS,
        len in 0..700usize,
        aligned in any::<bool>(),
        mode in any_mode(),
        seed in any::<u64>(),
    ) {
        use rand::{RngExt, SeedableRng};
        let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
        let rows: Vec<Row> = (0..n_outs).map(|_| rng.random()).collect();
        let mut cells = |n: usize| -> Vec<Vec<u8>> {
            (0..n).map(|_| (0..len).map(|_| rng.random()).collect()).collect()
        };
        let srcs = cells(n_srcs);
        let before = cells(n_outs);
        let offsets: Vec<usize> = (0..n_srcs + n_outs)
            .map(|_| if aligned { 0 } else { rng.random_range(0..64) })
            .collect();
        check(&rows, &srcs, &before, &offsets, mode);
    }
}

#[test]
fn this_machine_offers_scalar_last_and_the_chosen_one() {
    let available = Kernel::available();
    assert_eq!(available.last().map(|k| k.name()), Some("scalar"));
    assert!(available.contains(&Kernel::chosen()));
}

#[test]
#[should_panic(expected = "assertion failed")]
fn slices_of_different_length_are_refused() {
    let mut out = [0u8; 8];
    let srcs: [&[u8]; 1] = [&[1u8; 7]];
    Kernel::chosen().run(&[[1; MAX_CELLS]], &srcs, &mut [&mut out], Mode::Write);
}
