//! CRC64NVME values as numbers.

use lakeport_checksum::s3::{Algorithm, Hasher, combine_crc};

pub(crate) fn of(bytes: &[u8]) -> u64 {
    number(&Hasher::digest(Algorithm::Crc64Nvme, bytes))
}

/// The CRC of two pieces, one after the other. That of no bytes is 0.
pub(crate) fn concat(first: u64, second: u64, second_len: usize) -> u64 {
    if first == 0 {
        return second;
    }
    let first = first.to_be_bytes();
    let second = second.to_be_bytes();
    let both = combine_crc(Algorithm::Crc64Nvme, &first, &second, second_len as u64);
    number(&both.expect("both digests have eight bytes"))
}

fn number(digest: &[u8]) -> u64 {
    digest.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte))
}
