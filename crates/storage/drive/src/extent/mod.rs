//! Extents: the unit in which bytes lie in a segment.
//!
//! An extent is a header page of 4 KiB and a payload, padded to 4 KiB. The header holds a
//! [`ExtentRecord`] and ends in a MAC with the drive's own random key, over a page that names the
//! drive, the segment's incarnation and the offset: bytes of a user can't pass as a header, nor can
//! a header pass in another place, on another drive or in another boot of the segment. The same
//! encoding of the record stands in a segment's directory and in the extent map.
//!
//! A small shard may be *packed*: its last, partial page is then stored in the header page.
//!
//! Three kinds: data of a shard with its block hashes; a shard's trailer, unless it fits into the
//! last header; and tombstones, lists of shards that were deleted. Numbers are little endian, sizes
//! in bytes. Byte by byte in `docs/internals/formats/segment.md`.

mod fuzz;
mod header;
mod mac_key;
mod record;
mod tombstones;
mod trailer;

pub use fuzz::fuzz_extent;
pub(crate) use header::{
    INLINE_BYTES, RECORD_AT, can_pack, decode_header, encode_header, has_magic, payload_of,
};
pub(crate) use mac_key::MacKey;
pub(crate) use record::{ExtentRecord, Kind, Location};
pub(crate) use tombstones::{decode_tombstones, encode_tombstones};
pub(crate) use trailer::{check_trailer, decode_trailer, encode_trailer};

/// Bytes that a shard of at most one block takes on a drive that packs, given the width of its
/// stripe and the number of block hashes in its trailer (0 for a data shard).
pub fn small_shard_footprint(shard_len: usize, width: usize, n_hashes: usize) -> usize {
    let n_lists = if n_hashes == 0 { 0 } else { width };
    let trailer_len = trailer::encoded_len(width, n_lists, n_hashes);
    if can_pack(shard_len, trailer_len) {
        lakeport_env::round_up(shard_len)
    } else {
        lakeport_env::ALIGN + lakeport_env::round_up(shard_len)
    }
}

/// The hash over a payload that is not data. Data is covered block by block, bound to its shard.
pub(crate) fn payload_hash(bytes: &[u8]) -> lakeport_checksum::Hash {
    blake3::keyed_hash(b"lakeport v1 extent payload\0\0\0\0\0\0", bytes).into()
}
