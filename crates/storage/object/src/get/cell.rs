//! A slice of a cell, from its drive, or rebuilt when that is faster or the only way.

use super::block_cache::Held;
use super::rebuild::CellRange;
use super::row::Miss;
use super::target::Target;
use crate::congestion::RECHECK_MIN;
use crate::engine::Engine;
use crate::error::Error;
use bytes::Bytes;
use futures::future::{Either, select};
use lakeport_env::AlignedBuf;
use lakeport_erasure::CellSlice;
use lakeport_metadata::Freshness;
use lakeport_shard::Stopwatch;
use std::pin::pin;
use tokio::time::{Instant, timeout};

impl Engine {
    /// The bytes of a slice, verified.
    pub(crate) async fn read_slice(
        &self,
        target: &Target,
        slice: CellSlice,
        held: Held,
    ) -> Result<Bytes, Error> {
        let layout = &target.stripes.layout;
        let span = layout.blocks(slice.shard, slice.shard_offset, slice.len);
        let in_cell = span.shard_offset - layout.cell_offset(slice.stripe);
        let narrow = |n: u64| u32::try_from(n).map_err(|_| out_of_cell());
        let range = CellRange {
            stripe: slice.stripe,
            shard: slice.shard,
            offset_in_cell: narrow(in_cell)?,
            len: narrow(span.len)?,
            first_block: span.first_block,
        };
        let data = self.read_cached(target, range, held).await?;
        let skip = span.skip as usize;
        let end = skip + slice.len as usize;
        if end > data.len() {
            return Err(out_of_cell());
        }
        Ok(data.slice(skip..end))
    }

    async fn read_cached(
        &self,
        target: &Target,
        range: CellRange,
        held: Held,
    ) -> Result<Bytes, Error> {
        let cache = self.block_cache();
        let shard = target.stripes.shard(range.shard);
        let cell_len = target.stripes.layout.shard_cell_len(range.stripe, range.shard);
        if let Some(blocks) = cache.and_then(|cache| cache.get(shard, range, cell_len, held)) {
            return Ok(blocks);
        }
        let engine = self.clone();
        let target = target.clone();
        let fetch = Box::pin(async move {
            let buffer = engine.read_cell(&target, range).await?;
            let capacity = buffer.allocated();
            Ok((Bytes::from_owner(buffer), capacity))
        });
        let wanted = (shard, range.first_block, range.len.into());
        let (blocks, capacity) = self.fetches().cells.join(wanted, fetch).await?;
        if let Some(cache) = cache {
            cache.offer(shard, range, || (blocks.clone(), capacity));
        }
        Ok(blocks)
    }

    /// Whole blocks of a cell. A read that would fail looks first whether the shards have moved.
    pub(crate) async fn read_cell(
        &self,
        target: &Target,
        range: CellRange,
    ) -> Result<AlignedBuf, Error> {
        let error = match self.try_read_cell(target, range).await {
            Ok(data) => return Ok(data),
            Err(error) => error,
        };
        let id = target.group.id;
        let Ok(group) = self.placement(id, Freshness::Linearizable).await else {
            return Err(error);
        };
        if *group == *target.group || group.geometry != target.group.geometry {
            return Err(error);
        }
        let moved = Target { stripes: target.stripes.clone(), group };
        self.try_read_cell(&moved, range).await
    }

    async fn try_read_cell(&self, target: &Target, range: CellRange) -> Result<AlignedBuf, Error> {
        if target.stripes.layout.geometry.parity == 0 {
            let direct = self.read_direct(target, range).await;
            return direct.map_err(|miss| unreadable(target, range, miss));
        }
        if !target.stripes.is_flushed(range.shard) {
            // Missing at the commit: it may have been written by a straggler, but more likely it is not there.
            degraded("debt");
            return match self.rebuild(target, range).await {
                Ok(data) => Ok(data),
                Err(error) => self.read_direct(target, range).await.map_err(|_| error),
            };
        }
        match self.slow_drive(target, range.shard) {
            Some(drive) => self.read_around(target, range, drive).await,
            None => self.read_hedged(target, range).await,
        }
    }

    /// Reads the cell. If its drive is slow, also reconstructs it from parity, and returns the first result.
    async fn read_hedged(&self, target: &Target, range: CellRange) -> Result<AlignedBuf, Error> {
        let began = Instant::now();
        let watch = Stopwatch::start();
        let mut direct = pin!(watch.scope(self.read_direct(target, range)));
        let mut wait = self.hedge().bound();
        loop {
            match timeout(wait, &mut direct).await {
                Ok(Ok(data)) => {
                    self.was_in_time(target, range.shard, began);
                    return Ok(data);
                }
                Ok(Err(miss)) => {
                    degraded(miss.as_str());
                    let rebuilt = self.rebuild(target, range).await;
                    return rebuilt.map_err(|error| softened(error, miss));
                }
                Err(_) if self.slow_drive(target, range.shard).is_some() => break,
                Err(_) => {}
            }
            let bound = self.hedge().bound();
            wait = match self.until_hedge(&watch, bound) {
                // The read waits for the link, or all drives have become slower meanwhile.
                left if !left.is_zero() => left.max(RECHECK_MIN),
                _ if self.hedge().may_hedge(target.stripes.layout.geometry.data) => break,
                // Later a hedge may be allowed, or the drive may be known to be slow.
                _ => bound,
            };
        }
        self.race(direct, began, target, range).await
    }

    /// The drive is slower than usual: whoever has the bytes first.
    async fn race(
        &self,
        direct: impl Future<Output = Result<AlignedBuf, Miss>> + Unpin,
        began: Instant,
        target: &Target,
        range: CellRange,
    ) -> Result<AlignedBuf, Error> {
        metrics::counter!("lakeport_object_hedged_reads_total").increment(1);
        let bound = self.hedge().bound();
        let rebuilt = pin!(self.rebuild(target, range));
        match select(direct, rebuilt).await {
            Either::Left((Ok(data), _)) => {
                self.hedge().hedge_lost(bound);
                self.was_in_time(target, range.shard, began);
                Ok(data)
            }
            Either::Left((Err(miss), rebuilt)) => {
                degraded(miss.as_str());
                rebuilt.await.map_err(|error| softened(error, miss))
            }
            Either::Right((Ok(data), _)) => {
                degraded("slow");
                self.hedge().hedge_won();
                self.was_late(target, range.shard, began);
                Ok(data)
            }
            Either::Right((Err(error), direct)) => {
                direct.await.map_err(|miss| softened(error, miss))
            }
        }
    }

    pub(super) async fn read_direct(
        &self,
        target: &Target,
        range: CellRange,
    ) -> Result<AlignedBuf, Miss> {
        let n_blocks = range.n_blocks();
        self.read_row(target, range.shard, range.first_block, n_blocks, true).await
    }
}

/// What can't be rebuilt may still come back with the drive that did not answer.
pub(super) fn softened(error: Error, direct: Miss) -> Error {
    match (error, direct) {
        (Error::Corrupt { what }, Miss::Unknown) => Error::Unavailable { what },
        (error, _) => error,
    }
}

fn unreadable(target: &Target, range: CellRange, miss: Miss) -> Error {
    let id = target.stripes.shard(range.shard);
    let what = format!("shard {id} is {}, and there is no parity", miss.as_str());
    match miss {
        Miss::Unknown => Error::Unavailable { what },
        Miss::Absent | Miss::Damaged => Error::Corrupt { what },
    }
}

pub(super) fn degraded(reason: &'static str) {
    metrics::counter!("lakeport_degraded_reads_total", "reason" => reason).increment(1);
}

fn out_of_cell() -> Error {
    Error::Internal { what: "a slice extends past its cell".to_owned() }
}
