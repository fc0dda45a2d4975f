//! Reads through a local copy: from its drive, or else from the shards, whose bytes fill it at their second read.

use super::block_cache::Held;
use super::rebuild::CellRange;
use super::target::Target;
use crate::engine::Engine;
use crate::error::Error;
use crate::local_copies::{Chunk, Fill, READ_BYTES};
use crate::memory::Share;
use crate::task::apart;
use bytes::Bytes;
use futures::future::try_join_all;
use lakeport_checksum::BLOCK;
use lakeport_env::Priority;
use lakeport_types::ByteRange;
use std::ops::Range;

/// The block cache treats a copy as one more shard, with cells of [`READ_BYTES`]. No geometry is this wide.
const COPY_SHARD: u8 = u8::MAX;
const READ_BLOCKS: usize = READ_BYTES / BLOCK;

type Pieces = Result<Vec<Bytes>, Error>;

impl Engine {
    /// How much of the start of a range to read through the copy at once, up to `max` bytes of whole blocks. `None` if it is
    /// to be fetched cell by cell.
    pub(super) fn copy_read_len(&self, target: &Target, range: ByteRange, max: u64) -> Option<u64> {
        let chunk = Chunk::at(&target.stripes, range.start);
        let n_max = usize::try_from(max).unwrap_or(usize::MAX) / BLOCK;
        let Range { start, end } = chunk.blocks_of(range);
        let end = end.min(start + n_max.max(1)).min((start + 1).next_multiple_of(READ_BLOCKS));
        let blocks = match self.local_copies().n_available(&chunk, start..end) {
            // Such cells share blocks of the copy.
            0 if target.stripes.layout.has_small_cells() => start..end,
            0 => return None,
            n => start..start + n,
        };
        Some(chunk.range_of(&blocks).end.min(range.end) - range.start)
    }

    /// The verified bytes of a range that lies in one chunk. A single piece may come with its CRC.
    pub(super) async fn read_through_copy(
        &self,
        target: &Target,
        range: ByteRange,
        held: Held,
    ) -> Result<(Vec<Bytes>, Option<u64>), Error> {
        let chunk = Chunk::at(&target.stripes, range.start);
        let blocks = chunk.blocks_of(range);
        let covering = chunk.range_of(&blocks);
        let found = self.read_copy(target, chunk, &blocks, held).await;
        let result = if found.is_some() { "hit" } else { "miss" };
        metrics::counter!("lakeport_local_copy_read_bytes_total", "result" => result)
            .increment(range.len());
        if let Some((bytes, crc)) = found {
            return Ok((cut(vec![bytes], covering, range), crc.filter(|_| covering == range)));
        }
        // Only `local_copies.prepare` reads through copies in the background, and only it waits for their drives.
        let is_prepared = Priority::current() == Priority::Background;
        if let Some(fill) = self.local_copies().begin_fill(chunk, blocks, is_prepared) {
            let engine = self.clone();
            let target = target.clone();
            let memory = if is_prepared { fill.memory().await } else { fill.try_memory() };
            if let Some(memory) = memory {
                let work = Box::pin(engine.fill_copy(target, covering, fill, memory));
                if let Ok(pieces) = tokio::spawn(Priority::current().scope(work)).await {
                    return Ok((cut(pieces?, covering, range), None));
                }
            } else {
                // The drive is behind. The fill fetches its blocks again when its turn has come.
                tokio::spawn(Priority::Background.scope(async move {
                    let memory = fill.memory().await?;
                    Box::pin(engine.fill_copy(target, covering, fill, memory)).await.ok().map(drop)
                }));
            }
        }
        let engine = self.clone();
        let target = target.clone();
        let read = Box::pin(async move { engine.read_shards(&target, range).await });
        Ok((apart("reading cells", read).await?, None))
    }

    async fn read_copy(
        &self,
        target: &Target,
        chunk: Chunk,
        blocks: &Range<usize>,
        held: Held,
    ) -> Option<(Bytes, Option<u64>)> {
        if !self.local_copies().has(&chunk, blocks) {
            return None;
        }
        let cache = self.block_cache();
        let shard = target.stripes.shard(COPY_SHARD);
        let cell = blocks.start / READ_BLOCKS * READ_BLOCKS;
        let cell_len = u32::try_from(chunk.len_of(&(cell..cell + READ_BLOCKS))).ok()?;
        let start = chunk.range_of(blocks).start;
        let in_cell = CellRange {
            stripe: start / READ_BYTES as u64,
            shard: COPY_SHARD,
            offset_in_cell: u32::try_from((blocks.start - cell) * BLOCK).ok()?,
            len: u32::try_from(chunk.len_of(blocks)).ok()?,
            first_block: start / BLOCK as u64,
        };
        if let Some(bytes) = cache.and_then(|cache| cache.get(shard, in_cell, cell_len, held)) {
            return Some((bytes, None));
        }
        let copies = self.local_copies().clone();
        let wanted = blocks.clone();
        let read = Box::pin(async move { copies.read(chunk, &wanted).await });
        let (bytes, crc) =
            self.fetches().copies.join((shard, start, in_cell.len.into()), read).await?;
        if let Some(cache) = cache {
            // The buffer is a huge page that the next read needs.
            cache.offer(shard, in_cell, || (Bytes::copy_from_slice(&bytes), bytes.len()));
        }
        Some((bytes, Some(crc)))
    }

    /// Fetches blocks for the copy. It outlives its reader, or a client that disconnects to seek would fetch the same
    /// read-ahead in every query.
    async fn fill_copy(
        self,
        target: Target,
        range: ByteRange,
        fill: Fill,
        memory: Share,
    ) -> Pieces {
        let pieces = self.read_shards(&target, range).await?;
        fill.finish(pieces.clone(), memory);
        Ok(pieces)
    }

    async fn read_shards(&self, target: &Target, mut range: ByteRange) -> Pieces {
        let stripe = target.degraded_stripe(range);
        let mut pieces = Vec::new();
        if !stripe.is_empty() {
            range.start += stripe.iter().map(|slice| u64::from(slice.len)).sum::<u64>();
            pieces = self.read_slices(target, stripe).await?;
        }
        let slices = target.stripes.layout.slices(range);
        let reads: Vec<_> = slices.map(|s| self.read_slice(target, s, Held::UntilSent)).collect();
        pieces.extend(try_join_all(reads).await?);
        Ok(pieces)
    }
}

/// The bytes of `wanted` from the pieces that make up `covering`.
fn cut(mut pieces: Vec<Bytes>, covering: ByteRange, wanted: ByteRange) -> Vec<Bytes> {
    let mut at = covering.start;
    pieces.retain_mut(|piece| {
        let len = piece.len();
        let within = |n: u64| usize::try_from(n.saturating_sub(at)).map_or(len, |n| n.min(len));
        *piece = piece.slice(within(wanted.start)..within(wanted.end));
        at += len as u64;
        !piece.is_empty()
    });
    pieces
}
