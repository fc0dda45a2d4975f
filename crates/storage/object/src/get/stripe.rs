//! Cells of a stripe that are read together, because some are known to be lost.
//!
//! A lost cell is made from k others. Whoever reads on wants most of these anyway: cell by cell, an object of 8+4 on four
//! nodes took nearly three times its bytes while one of them was down.

use super::block_cache::Held;
use super::cell::degraded;
use super::rebuild::{CellRange, Reading, bytes_to_rebuild};
use super::target::Target;
use crate::engine::Engine;
use crate::error::Error;
use crate::task::apart;
use bytes::Bytes;
use lakeport_checksum::BLOCK;
use lakeport_erasure::CellSlice;
use lakeport_types::ByteRange;

impl Target {
    /// Whether no drive that may have a shard is up, or it was never flushed.
    fn is_lost(&self, shard: u8) -> bool {
        self.stripes.has_bytes(shard)
            && (!self.stripes.is_flushed(shard) || self.group.is_down(shard))
    }

    /// The slices of the first stripe of a range, where reading k whole cells takes no more than getting each slice by
    /// itself; else none.
    pub(super) fn degraded_stripe(&self, range: ByteRange) -> Vec<CellSlice> {
        let layout = &self.stripes.layout;
        let k = layout.geometry.data;
        if layout.geometry.parity == 0 || !(0..k).any(|shard| self.is_lost(shard)) {
            return Vec::new();
        }
        let mut slices = layout.slices(range).peekable();
        let Some(stripe) = slices.peek().map(|slice| slice.stripe) else {
            return Vec::new();
        };
        let slices: Vec<CellSlice> = slices.take_while(|slice| slice.stripe == stripe).collect();
        let alone = slices.iter().map(|slice| {
            if self.is_lost(slice.shard) {
                u64::from(k) * u64::from(slice.len)
            } else {
                u64::from(slice.len)
            }
        });
        let together = u64::from(k) * u64::from(layout.parity_cell_len(stripe));
        if slices.len() > 1 && alone.sum::<u64>() >= together { slices } else { Vec::new() }
    }
}

impl Engine {
    /// The bytes of slices of one stripe, verified. Where that fails each of them is read by itself.
    pub(super) async fn read_slices(
        &self,
        target: &Target,
        slices: Vec<CellSlice>,
    ) -> Result<Vec<Bytes>, Error> {
        let engine = self.clone();
        let whole = target.clone();
        let wanted = slices.clone();
        // As a task of its own it gives back its memory also while a slow client has its read stand still.
        let reading = async move { engine.read_stripe(&whole, &wanted).await };
        let first = slices.first().ok_or_else(nonsense)?;
        let len = slices.iter().map(|slice| u64::from(slice.len)).sum();
        let bytes = (target.stripes.shard(first.shard), first.shard_offset, len);
        let fetch = Box::pin(apart("reading a stripe", reading));
        if let Ok(read) = self.fetches().stripes.join(bytes, fetch).await {
            return Ok(read);
        }
        let mut read = Vec::with_capacity(slices.len());
        for slice in slices {
            read.push(self.read_slice(target, slice, Held::UntilSent).await?);
        }
        Ok(read)
    }

    /// Reads the same k cells for all slices, and makes those that are lost of them.
    async fn read_stripe(
        &self,
        target: &Target,
        slices: &[CellSlice],
    ) -> Result<Vec<Bytes>, Error> {
        let layout = &target.stripes.layout;
        let lost: Vec<u8> =
            (0..layout.geometry.width()).filter(|shard| target.is_lost(*shard)).collect();
        let (Some(first), Some(shard)) = (slices.first(), lost.first().copied()) else {
            return Err(nonsense());
        };
        let stripe = first.stripe;
        let range = CellRange {
            stripe,
            shard,
            offset_in_cell: 0,
            len: layout.parity_cell_len(stripe),
            first_block: layout.cell_offset(stripe) / BLOCK as u64,
        };
        let memory = bytes_to_rebuild(target, range, lost.len());
        let max_wait = self.settings().read_memory_wait;
        let _memory = self.memory_to_continue(self.rebuild_memory(), memory, max_wait).await?;
        let how = Reading {
            bound: self.hedge().bound(),
            // They are given out as they are.
            is_checked: true,
        };
        let without = lost.iter().fold(0u32, |bits, shard| bits | (1 << shard));
        let (rows, trailer) = futures::join!(
            self.collect_rows(target, range, without, how),
            self.checked_trailer(target)
        );
        let mut rows = rows?;
        let trailer = trailer.map_err(|_| nonsense())?;
        let missing = slices.iter().map(|slice| slice.shard);
        let missing = missing.filter(|shard| !rows.has(*shard));
        let missing: Vec<(u8, usize)> =
            missing.map(|shard| (shard, layout.shard_cell_len(stripe, shard) as usize)).collect();
        let made = self.remake_from(target, &trailer, range, &missing, &rows)?;
        for ((shard, _), cell) in missing.into_iter().zip(made) {
            // Others are made too, where parity was nearer.
            if without & (1 << shard) != 0 {
                degraded(if target.stripes.is_flushed(shard) { "unknown" } else { "debt" });
            }
            rows.put(shard, cell);
        }
        let cut = |slice: &CellSlice| {
            let cell = Bytes::from_owner(rows.take(slice.shard)?);
            let from = usize::try_from(slice.shard_offset - layout.cell_offset(stripe)).ok()?;
            let to = from.checked_add(slice.len as usize)?;
            (to <= cell.len()).then(|| cell.slice(from..to))
        };
        let cut: Option<Vec<Bytes>> = slices.iter().map(cut).collect();
        cut.ok_or_else(nonsense)
    }
}

/// Each slice is read by itself then, and says what is wrong.
fn nonsense() -> Error {
    Error::Internal { what: "a stripe was not read as a whole".to_owned() }
}
