//! Bytes of a lost or slow cell, made from the same bytes of k others.

use super::row::Miss;
use super::target::Target;
use super::trailers::CheckedTrailer;
use crate::engine::Engine;
use crate::error::Error;
use crate::stripes::all_block_bytes;
use crate::task::apart;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_checksum::{BLOCK, verify_blocks};
use lakeport_env::AlignedBuf;
use lakeport_erasure::CellRead;
use lakeport_shard::Stopwatch;
use std::time::Duration;
use tokio::time::Instant;

/// Whole blocks of one cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CellRange {
    pub(crate) stripe: u64,
    pub(crate) shard: u8,
    /// Where they begin in the cell; a multiple of a block.
    pub(crate) offset_in_cell: u32,
    /// Bytes, up to the end of the cell.
    pub(crate) len: u32,
    /// Number of the first block in the shard.
    pub(crate) first_block: u64,
}

impl CellRange {
    pub(crate) fn n_blocks(&self) -> u32 {
        self.len.div_ceil(BLOCK_U32)
    }
}

const BLOCK_U32: u32 = 64 * 1024;
const _: () = assert!(BLOCK == 64 * 1024);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    /// Wait for a drive before one more is asked.
    pub(crate) bound: Duration,
    /// Whether each block is checked against its hash. What is made from them has to be otherwise.
    pub(crate) is_checked: bool,
}

impl Reading {
    pub(crate) fn unchecked(bound: Duration) -> Self {
        Self { bound, is_checked: false }
    }
}

/// The same bytes of other shards of a stripe, by shard number. An absent cell of a short stripe is
/// there, and empty.
pub(crate) struct Rows {
    present: Vec<Option<AlignedBuf>>,
}

impl Rows {
    pub(crate) fn present(&self) -> Vec<Option<&[u8]>> {
        self.present.iter().map(|row| row.as_deref()).collect()
    }

    pub(super) fn has(&self, shard: u8) -> bool {
        self.present[usize::from(shard)].is_some()
    }

    pub(super) fn put(&mut self, shard: u8, row: AlignedBuf) {
        self.present[usize::from(shard)] = Some(row);
    }

    pub(super) fn take(&mut self, shard: u8) -> Option<AlignedBuf> {
        self.present[usize::from(shard)].take()
    }
}

impl Engine {
    /// Rebuilds part of a cell from k other shards and checks it against the hashes that were made
    /// when it was written, whose root the record vouches for.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when so many shards are certainly lost that the bytes can't come back;
    /// [`Error::Unavailable`] when shards of which nothing is known could bring them back;
    /// [`Error::Busy`] when so much is being rebuilt that there is no memory for it.
    pub(crate) async fn rebuild(
        &self,
        target: &Target,
        range: CellRange,
    ) -> Result<AlignedBuf, Error> {
        let engine = self.clone();
        let target = target.clone();
        // As a task of its own it comes to its end, and gives back its memory, also while a slow
        // client has its read stand still.
        let rebuilding = async move { engine.rebuild_here(&target, range).await };
        apart("rebuilding a cell", rebuilding).await
    }

    async fn rebuild_here(&self, target: &Target, range: CellRange) -> Result<AlignedBuf, Error> {
        let memory = bytes_to_rebuild(target, range, 1);
        let max_wait = self.settings().read_memory_wait;
        let _memory = self.memory_to_continue(self.rebuild_memory(), memory, max_wait).await?;
        let bound = self.hedge().bound();
        let (rows, trailer) = futures::join!(
            self.collect_rows(target, range, 1 << range.shard, Reading::unchecked(bound)),
            self.checked_trailer(target)
        );
        let rows = rows?;
        let trailer =
            trailer.map_err(|miss| lost(target, range, miss, "readable block checksums"))?;
        let wanted = [(range.shard, range.len as usize)];
        let made = self.remake(target, &trailer, range, &wanted, rows, bound);
        made.await?.pop().ok_or_else(|| Error::Internal { what: "nothing was rebuilt".to_owned() })
    }

    /// Makes the same bytes of some shards, each so many, from those of k others, and checks them
    /// against the hashes that the record vouches for.
    ///
    /// `rows` need not be checked: each of them counts in what is made, so that damage shows there. Then
    /// they are read again, each is checked for itself, and what is damaged is replaced by another.
    pub(crate) async fn remake(
        &self,
        target: &Target,
        trailer: &CheckedTrailer,
        range: CellRange,
        wanted: &[(u8, usize)],
        rows: Rows,
        bound: Duration,
    ) -> Result<Vec<AlignedBuf>, Error> {
        if let Ok(made) = self.remake_from(target, trailer, range, wanted, &rows) {
            return Ok(made);
        }
        drop(rows);
        let without = wanted.iter().fold(0, |bits, (shard, _)| bits | 1 << shard);
        let checked = Reading { bound, is_checked: true };
        let rows = self.collect_rows(target, range, without, checked).await?;
        self.remake_from(target, trailer, range, wanted, &rows)
    }

    /// As [`Self::remake`], from these rows or not at all.
    pub(super) fn remake_from(
        &self,
        target: &Target,
        trailer: &CheckedTrailer,
        range: CellRange,
        wanted: &[(u8, usize)],
        rows: &Rows,
    ) -> Result<Vec<AlignedBuf>, Error> {
        let started = Instant::now();
        let mut made: Vec<AlignedBuf> =
            wanted.iter().map(|(_, len)| AlignedBuf::unfilled(*len)).collect();
        let shards = wanted.iter().map(|(shard, _)| *shard);
        let mut out: Vec<(usize, &mut [u8])> = shards
            .clone()
            .map(usize::from)
            .zip(made.iter_mut().map(|cell| &mut cell[..]))
            .collect();
        self.codec(target.stripes.layout.geometry)
            .reconstruct(&rows.present(), &mut out)
            .map_err(|error| Error::Internal { what: format!("rebuilding a cell: {error}") })?;
        metrics::histogram!("lakeport_erasure_decode_duration_seconds").record(started.elapsed());
        for (shard, cell) in shards.zip(&made) {
            let hashes = trailer.hashes_of(shard, range.first_block, cell.len());
            let id = target.stripes.shard(shard);
            verify_blocks(id, range.first_block, cell, hashes).map_err(|error| Error::Corrupt {
                what: format!("rebuilt data failed its checksum: {error}"),
            })?;
        }
        Ok(made)
    }

    /// Reads the same bytes of k shards that are not in `without`: first of as many as are needed,
    /// then of one more for each that fails or keeps us waiting for too long.
    pub(crate) async fn collect_rows(
        &self,
        target: &Target,
        range: CellRange,
        without: u32,
        how: Reading,
    ) -> Result<Rows, Error> {
        let layout = &target.stripes.layout;
        let geometry = layout.geometry;
        let mut rows = Rows { present: (0..geometry.width()).map(|_| None).collect() };
        let mut to_read: Vec<CellRead> = Vec::new();
        let reads =
            layout.rebuild_reads(range.stripe, range.shard, range.offset_in_cell, range.len);
        for read in reads.filter(|r| without & (1 << r.shard) == 0) {
            match read.len {
                0 => rows.present[usize::from(read.shard)] = Some(AlignedBuf::zeroed(0)),
                _ => to_read.push(read),
            }
        }
        let known = rows.present.iter().flatten().count();
        let mut needed = geometry.k().saturating_sub(known);
        // The likeliest first: those that were flushed, on drives that answer in time. Of these what comes without the
        // network, then data before parity.
        to_read.sort_by_key(|r| {
            let is_degraded = !target.stripes.is_flushed(r.shard);
            let is_slow = self.is_on_slow_drive(target, r.shard);
            (is_degraded, is_slow, self.is_far(target, r.shard), r.shard)
        });
        let mut to_read = to_read.into_iter();
        let mut reading = FuturesUnordered::new();
        // The reads under way that have not been hedged.
        let mut watched: Vec<(u8, Stopwatch)> = Vec::new();
        let mut unknown = 0;
        while needed > 0 {
            while watched.len() < needed
                && let Some(read) = to_read.next()
            {
                let watch = Stopwatch::start();
                reading.push(watch.scope(async move {
                    let span = layout.blocks(read.shard, read.shard_offset, read.len);
                    (
                        read.shard,
                        self.read_row(
                            target,
                            read.shard,
                            span.first_block,
                            span.n_blocks,
                            how.is_checked,
                        )
                        .await,
                    )
                }));
                watched.push((read.shard, watch));
            }
            let next = tokio::select! {
                biased;
                next = reading.next() => next,
                () = self.next_late(&mut watched, how.bound) => continue,
            };
            let Some((shard, row)) = next else {
                break;
            };
            watched.retain(|(other, _)| *other != shard);
            take_row(&mut rows, shard, row, &mut needed, &mut unknown);
        }
        if needed > unknown {
            return Err(lost(target, range, Miss::Damaged, "enough readable shards"));
        }
        if needed > 0 {
            return Err(lost(target, range, Miss::Unknown, "enough readable shards"));
        }
        Ok(rows)
    }
}

/// What rebuilding `n` cells takes: those, all that may be read for it, and the hashes.
pub(crate) fn bytes_to_rebuild(target: &Target, range: CellRange, n: usize) -> usize {
    let layout = &target.stripes.layout;
    let cells = n + usize::from(layout.geometry.width());
    cells
        .saturating_mul(range.len as usize)
        .saturating_add(all_block_bytes(layout.geometry, layout.size))
}

fn take_row(
    rows: &mut Rows,
    shard: u8,
    row: Result<AlignedBuf, Miss>,
    needed: &mut usize,
    unknown: &mut usize,
) {
    match row {
        Ok(data) if *needed > 0 => {
            rows.present[usize::from(shard)] = Some(data);
            *needed -= 1;
        }
        Ok(_) => {}
        Err(Miss::Unknown) => *unknown += 1,
        Err(Miss::Absent | Miss::Damaged) => {}
    }
}

fn lost(target: &Target, range: CellRange, miss: Miss, what: &str) -> Error {
    let id = target.stripes.shard(range.shard);
    let what = format!("cannot rebuild shard {id}, stripe {}, without {what}", range.stripe);
    match miss {
        Miss::Unknown => Error::Unavailable { what },
        Miss::Absent | Miss::Damaged => Error::Corrupt { what },
    }
}
