use crate::error::Error;
use crate::limits::MAX_TRAILER_BYTES;
use crate::shard::Trailer;
use bytes::{Buf, BufMut};
use lakeport_checksum::Hash;
use lakeport_types::Geometry;

const VERSION: u8 = 1;

pub(crate) fn check_trailer(trailer: &Trailer, index: u8, shard_len: u64) -> Result<(), Error> {
    let n_lists = trailer.all_blocks.len();
    let hashes: usize = trailer.all_blocks.iter().map(Vec::len).sum();
    let bytes = 16 + 36 * Geometry::MAX_WIDTH as usize + hashes.saturating_mul(32);
    let rule = if trailer.shard_len != shard_len {
        "the trailer names the length that was appended"
    } else if trailer.roots.len() > usize::from(Geometry::MAX_WIDTH)
        || usize::from(index) >= trailer.roots.len()
    {
        "the trailer has the roots of all shards, at most 16"
    } else if n_lists != 0 && n_lists != trailer.roots.len() {
        "the trailer has the block hashes of all shards or of none"
    } else if bytes > MAX_TRAILER_BYTES {
        "a trailer has at most 8 MiB"
    } else {
        return Ok(());
    };
    Err(Error::Misuse { rule })
}

/// Bytes of a trailer with so many roots, lists, and block hashes in all lists together.
pub(super) fn encoded_len(n_roots: usize, n_lists: usize, n_hashes: usize) -> usize {
    16 + 32 * n_roots + 4 * n_lists + 32 * n_hashes
}

pub(crate) fn encode_trailer(trailer: &Trailer) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u8(VERSION);
    out.put_u8(u8::try_from(trailer.roots.len()).expect("at most 16 roots"));
    out.put_u8(u8::try_from(trailer.all_blocks.len()).expect("at most 16 lists"));
    out.put_bytes(0, 5);
    out.put_u64_le(trailer.shard_len);
    out.put_slice(trailer.roots.as_flattened());
    for list in &trailer.all_blocks {
        out.put_u32_le(u32::try_from(list.len()).expect("bounded by the trailer's size"));
        out.put_slice(list.as_flattened());
    }
    out
}

/// Reads what [`encode_trailer`] wrote; `None` for anything else.
pub(crate) fn decode_trailer(mut bytes: &[u8]) -> Option<Trailer> {
    if bytes.len() < 16 || bytes.get_u8() != VERSION {
        return None;
    }
    let n_roots = usize::from(bytes.get_u8());
    let n_lists = usize::from(bytes.get_u8());
    bytes.advance(5);
    let shard_len = bytes.get_u64_le();
    let roots = hashes(&mut bytes, n_roots)?;
    let mut all_blocks = Vec::new();
    for _ in 0..n_lists {
        let n = bytes.try_get_u32_le().ok()? as usize;
        all_blocks.push(hashes(&mut bytes, n)?);
    }
    bytes.is_empty().then_some(Trailer { shard_len, roots, all_blocks })
}

fn hashes(bytes: &mut &[u8], n: usize) -> Option<Vec<Hash>> {
    let (list, rest) = bytes.split_at_checked(n.checked_mul(32)?)?;
    *bytes = rest;
    Some(list.as_chunks::<32>().0.to_vec())
}
