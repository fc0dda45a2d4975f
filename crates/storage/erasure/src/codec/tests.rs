use super::*;
use proptest::prelude::*;
use rand::{RngExt, SeedableRng, rngs::StdRng};

fn geometry(k: usize, m: usize) -> Geometry {
    Geometry::new(u8::try_from(k).unwrap(), u8::try_from(m).unwrap()).unwrap()
}

fn codecs(k: usize, m: usize) -> Vec<Codec> {
    let with = |kernel| Codec::with_kernel(geometry(k, m), kernel);
    Kernel::available().into_iter().map(with).collect()
}

fn random_cells(rng: &mut StdRng, lens: &[usize]) -> Vec<Vec<u8>> {
    let cell = |len: &usize| (0..*len).map(|_| rng.random()).collect();
    lens.iter().map(cell).collect()
}

/// Parity as `reed-solomon-erasure` makes it, from cells padded with zeroes.
fn oracle_parity(data: &[Vec<u8>], m: usize, len: usize) -> Vec<Vec<u8>> {
    let mut shards: Vec<Vec<u8>> = data.to_vec();
    shards.resize(data.len() + m, Vec::new());
    shards.iter_mut().for_each(|cell| cell.resize(len, 0));
    let definition = ReedSolomon::new(data.len(), m).unwrap();
    definition.encode(&mut shards).unwrap();
    shards.split_off(data.len())
}

fn slices(cells: &[Vec<u8>]) -> Vec<&[u8]> {
    cells.iter().map(|cell| &cell[..]).collect()
}

fn encode(codec: &Codec, data: &[Vec<u8>], len: usize) -> Vec<Vec<u8>> {
    let mut parity = vec![vec![0xEE; len]; codec.geometry().m()];
    let mut outs: Vec<&mut [u8]> = parity.iter_mut().map(|cell| &mut cell[..]).collect();
    codec.encode(&slices(data), &mut outs);
    parity
}

/// Rebuilds every shard, lost or not, from those in `kept`, and compares with the truth.
fn check_rebuild(codec: &Codec, truth: &[Vec<u8>], kept: u32) {
    let present: Vec<Option<&[u8]>> = truth
        .iter()
        .enumerate()
        .map(|(i, cell)| (kept & (1 << i) != 0).then_some(&cell[..]))
        .collect();
    let mut rebuilt: Vec<Vec<u8>> = truth.iter().map(|cell| vec![0x77; cell.len()]).collect();
    let mut want: Vec<(usize, &mut [u8])> =
        rebuilt.iter_mut().map(|cell| &mut cell[..]).enumerate().collect();
    let result = codec.reconstruct(&present, &mut want);
    let n_kept = kept.count_ones() as usize;
    let k = codec.geometry().k();
    if n_kept >= k {
        assert_eq!(result, Ok(()));
        let name = codec.inner.kernel.name();
        assert_eq!(rebuilt, truth, "{name} {} {kept:b}", codec.geometry());
    } else {
        let present = n_kept;
        let needed = k;
        assert_eq!(result, Err(Error::TooFewCells { present, needed }));
    }
}

/// Lengths of the data cells of a stripe: full ones, then at most one shorter, then empty ones.
fn stripe_lens(k: usize, len: usize, n_full: usize, last: usize) -> Vec<usize> {
    let n_full = n_full.min(k).max(1);
    let mut lens = vec![len; n_full];
    lens.resize(k, 0);
    if n_full < k {
        lens[n_full] = last.min(len);
    }
    lens
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn encode_accumulate_and_reconstruct_equal_the_oracle(
        k in 1..=15usize,
        m in 1..=15usize,
        len in 1..5_000usize,
        n_full in 1..=16usize,
        last in 0..5_000usize,
        seed in any::<u64>(),
    ) {
        let m = m.min(16 - k);
        let mut rng = StdRng::seed_from_u64(seed);
        let data = random_cells(&mut rng, &stripe_lens(k, len, n_full, last));
        let expected = oracle_parity(&data, m, len);
        let truth: Vec<Vec<u8>> = data.iter().chain(&expected).cloned().collect();

        for codec in codecs(k, m) {
            prop_assert_eq!(&encode(&codec, &data, len), &expected);

            let mut order: Vec<usize> = (0..k).collect();
            order.rotate_left(rng.random_range(0..k));
            for first_overwrites in [false, true] {
                let clean = if first_overwrites { 0x11 } else { 0 };
                let mut parity = vec![vec![clean; len]; m];
                for (n, i) in order.iter().enumerate() {
                    let mut outs: Vec<&mut [u8]> =
                        parity.iter_mut().map(|cell| &mut cell[..]).collect();
                    if first_overwrites && n == 0 {
                        codec.accumulate_first(*i, &data[*i], &mut outs);
                    } else {
                        codec.accumulate(*i, &data[*i], &mut outs);
                    }
                }
                prop_assert_eq!(&parity, &expected);
            }

            for _ in 0..4 {
                let mut kept: u32 = rng.random_range(0..1 << (k + m));
                while kept.count_ones() as usize > k {
                    kept &= !(1 << rng.random_range(0..k + m));
                }
                check_rebuild(&codec, &truth, kept);
            }
            check_rebuild(&codec, &truth, (1 << (k + m)) - 1);
        }
    }

    /// Bytes [a, b) of a lost cell need only bytes [a, b) of k others.
    #[test]
    fn sub_ranges_rebuild_alone(
        k in 1..=12usize,
        m in 1..=4usize,
        n_full in 1..=12usize,
        last in 0..900usize,
        a in 0..900usize,
        n in 1..300usize,
        lost in 0..16usize,
        seed in any::<u64>(),
    ) {
        let len = 900;
        let mut rng = StdRng::seed_from_u64(seed);
        let data = random_cells(&mut rng, &stripe_lens(k, len, n_full, last));
        let parity = oracle_parity(&data, m, len);
        let truth: Vec<&Vec<u8>> = data.iter().chain(&parity).collect();
        let lost = lost % (k + m);
        let sub = |cell: &'_ Vec<u8>| cell.len().min(a)..cell.len().min(a + n);

        for codec in codecs(k, m) {
            let present: Vec<Option<&[u8]>> = truth
                .iter()
                .enumerate()
                .map(|(i, cell)| (i != lost).then(|| &cell[sub(cell)]))
                .collect();
            let expected = &truth[lost][sub(truth[lost])];
            let mut rebuilt = vec![0x77; expected.len()];
            codec.reconstruct(&present, &mut [(lost, &mut rebuilt)]).unwrap();
            prop_assert_eq!(&rebuilt[..], expected);
        }
    }
}

#[test]
fn every_loss_pattern_of_small_geometries() {
    let mut rng = StdRng::seed_from_u64(1);
    for k in 1..=5 {
        for m in 0..=4 {
            let data = random_cells(&mut rng, &stripe_lens(k, 97, k.div_ceil(2), 31));
            let parity = if m == 0 { Vec::new() } else { oracle_parity(&data, m, 97) };
            let truth: Vec<Vec<u8>> = data.into_iter().chain(parity).collect();
            for codec in codecs(k, m) {
                for kept in 0..1u32 << (k + m) {
                    check_rebuild(&codec, &truth, kept);
                }
            }
        }
    }
}

#[test]
fn wide_geometries_survive_every_loss_of_four() {
    let mut rng = StdRng::seed_from_u64(2);
    let data = random_cells(&mut rng, &[65; 12]);
    let parity = oracle_parity(&data, 4, 65);
    let truth: Vec<Vec<u8>> = data.into_iter().chain(parity).collect();
    let codec = Codec::new(geometry(12, 4));
    for kept in (0..1u32 << 16).filter(|kept| kept.count_ones() == 12) {
        check_rebuild(&codec, &truth, kept);
    }
}

/// Stripes above the size of the second-level cache take another kind of store, and only from
/// aligned parity; both must give the oracle's bytes, whatever the length.
#[test]
fn streamed_parity_equals_the_oracle() {
    let mut rng = StdRng::seed_from_u64(3);
    let k = 4;
    let m = 3;
    for len in [512 * 1024, 512 * 1024 + 77] {
        assert!(len * (k + m) > STREAM_ABOVE_BYTES);
        let data = random_cells(&mut rng, &[len, len, len, len / 3]);
        let expected = oracle_parity(&data, m, len);
        for codec in codecs(k, m) {
            for shift in [0, 1] {
                let mut parity: Vec<lakeport_env::AlignedBuf> =
                    (0..m).map(|_| lakeport_env::AlignedBuf::zeroed(len + shift)).collect();
                let mut outs: Vec<&mut [u8]> =
                    parity.iter_mut().map(|cell| &mut cell[shift..]).collect();
                codec.encode(&slices(&data), &mut outs);
                for (cell, expected) in parity.iter().zip(&expected) {
                    assert!(cell[shift..] == expected[..], "{len} {shift}");
                }
            }
        }
    }
}

#[test]
fn bad_requests_to_reconstruct_are_errors() {
    let codec = Codec::new(geometry(2, 1));
    let cell = [1u8; 4];
    let mut out = [0u8; 4];
    assert_eq!(
        codec.reconstruct(&[Some(&cell), Some(&cell)], &mut [(2, &mut out)]),
        Err(Error::WrongWidth { given: 2, width: 3 })
    );
    assert_eq!(
        codec.reconstruct(&[Some(&cell), Some(&cell), None], &mut [(3, &mut out)]),
        Err(Error::NoSuchShard { shard: 3, width: 3 })
    );
    assert_eq!(
        codec.reconstruct(&[Some(&cell), None, None], &mut [(2, &mut out)]),
        Err(Error::TooFewCells { present: 1, needed: 2 })
    );
    assert_eq!(out, [0; 4]);
}

#[test]
#[should_panic(expected = "was not checked")]
fn a_geometry_made_by_hand_is_refused() {
    Codec::new(Geometry { data: 0, parity: 2 });
}
