//! Bodies that can be told apart at every offset.

use bytes::Bytes;
use futures::StreamExt;
use lakeport_object::{BodyError, BodyStream};

/// `len` bytes that differ by seed and place.
pub fn pattern(seed: u64, len: usize) -> Bytes {
    let mut out = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut out);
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
