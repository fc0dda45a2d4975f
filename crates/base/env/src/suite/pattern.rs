use crate::AlignedBuf;

/// Bytes that tell where and by whom they were written: never zero, different for each seed and
/// each word, so that a misdirected, stale or missing write shows.
pub(super) fn pattern(seed: u64, len: usize) -> AlignedBuf {
    let mut buf = AlignedBuf::zeroed(len);
    for (i, word) in buf.as_chunks_mut::<8>().0.iter_mut().enumerate() {
        *word = (mix(seed.wrapping_mul(0x1_0000_01b3) ^ i as u64) | 1).to_le_bytes();
    }
    buf
}

/// A permutation of the 64-bit numbers that spreads neighbours (the finaliser of SplitMix64).
pub(super) fn mix(n: u64) -> u64 {
    let mut z = n.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Panics with the first byte that differs; a plain `assert_eq!` would print a megabyte.
pub(super) fn assert_same(found: &[u8], expected: &[u8], what: &str) {
    assert_eq!(found.len(), expected.len(), "{what}: length");
    if let Some(at) = (0..found.len()).find(|&i| found[i] != expected[i]) {
        panic!("{what}: byte {at} is {:#04x}, not {:#04x}", found[at], expected[at]);
    }
}
