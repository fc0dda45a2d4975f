//! How full drives are compared, and how ties are broken.

/// Positions per byte of capacity, as a fixed-point number. Positions of a drive are below 2^20,
/// capacities are between 1 and 2^64.
pub(crate) fn load(positions: usize, capacity: u128) -> u128 {
    ((positions as u128) << 100) / capacity
}

/// Scatters numbers (the finaliser of SplitMix64). The same on every machine, for ever.
pub(crate) fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}
