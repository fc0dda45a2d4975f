//! Bodies that can be told apart at every offset.

use bytes::Bytes;
use futures::StreamExt;
use lakeport_object::{BodyError, BodyStream};

/// `len` bytes that differ by seed and place.
pub fn pattern(seed: u64, len: usize) -> Bytes {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut out = Vec::with_capacity(len + 8);
    while out.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        out.extend_from_slice(&state.to_le_bytes());
    }
    out.truncate(len);
    out.into()
}

/// A body in pieces of `piece` bytes.
pub fn in_pieces(bytes: &Bytes, piece: usize) -> BodyStream {
    let bytes = bytes.clone();
    let starts = (0..bytes.len()).step_by(piece.max(1));
    let pieces: Vec<_> =
        starts.map(|at| Ok(bytes.slice(at..(at + piece).min(bytes.len())))).collect();
    Box::pin(futures::stream::iter(pieces))
}

/// A body that breaks after some bytes.
pub fn broken_after(bytes: &Bytes, error: BodyError) -> BodyStream {
    Box::pin(in_pieces(bytes, 10_000).chain(futures::stream::once(async { Err(error) })))
}

/// A body that stops without an end.
pub fn stuck_after(bytes: &Bytes) -> BodyStream {
    Box::pin(in_pieces(bytes, 10_000).chain(futures::stream::pending()))
}
