use super::choose::Chosen;
use super::feed::{Cell, Feed, Work};
use super::flush::{self, Flushed};
use crate::cluster_map::Group;
use crate::error::Error;
use crate::limits::CELLS_OF_STRAGGLER;
use crate::memory::Budget;
use crate::settings::Settings;
use lakeport_checksum::{Hash, block_hashes, roots_hash, shard_root};
use lakeport_env::AlignedBuf;
use lakeport_erasure::{Codec, Layout};
use lakeport_shard::{Error as ShardError, ShardPlace, ShardStore, Trailer};
use lakeport_types::{DriveId, Geometry, ShardId, WriteId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// How long an upload waits until a drive that is known to be slow takes a cell: longer than a busy machine needs to
/// hand one on.
const SLOW_DRIVE_PATIENCE: Duration = Duration::from_millis(50);

/// How an upload makes parity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// Data cells wait until their stripe is full, and are encoded together: each byte is read once.
    Stripes,
    /// Each data cell is added to the parity and leaves at once: m parity cells are read and written
    /// for each data cell, but only one data cell is held.
    Cells,
}

impl Pace {
    /// Cells that an upload may hold: those being made, and as many on their way.
    pub(super) fn cells_held(self, geometry: Geometry) -> usize {
        let gathered = match self {
            Self::Stripes => geometry.k(),
            Self::Cells => 1,
        };
        2 * (gathered + geometry.m())
    }
}

/// Cuts a body into cells, makes parity and sends both to the drives of a placement group.
///
/// Data cells leave as the [`Pace`] says; the m parity cells of a stripe leave with its last data
/// cell. A shard whose drive fails, or holds the upload up for too long, is left out as long as
/// enough others remain; one whose drive is known to be no good is never begun.
pub(super) struct StripeWriter {
    codec: Codec,
    pace: Pace,
    cell_bytes: u32,
    /// Size, when the client announced it.
    announced: Option<u64>,
    write: WriteId,
    group: Arc<Group>,
    store: Arc<dyn ShardStore>,
    room: Arc<Semaphore>,
    stall: Duration,
    straggler_wait: Duration,
    shards: Vec<Shard>,
    /// Bit i: the drive of shard i is no good, so the shard is left out as soon as it would get bytes.
    unfit: u32,
    /// Bit i: shard i was left out.
    left_out: u32,
    /// Those of them whose drives held the upload up.
    late: u32,
    /// Bit i: the drive of shard i is known to be slow: nobody waits for it unless it is needed.
    slow: u32,
    last_failure: Option<ShardError>,
    /// The cell being filled, and the bytes in it.
    filling: Option<(Cell, usize)>,
    /// Number of the cell being filled within its stripe.
    column: u8,
    /// Cells of this stripe that are full, hashed, and not sent.
    gathered: Vec<(Cell, Vec<Hash>)>,
    parity: Vec<Cell>,
    size: u64,
    encoding: Duration,
}

/// A shard as written so far.
#[derive(Default)]
struct Shard {
    feed: Option<Feed>,
    len: u64,
    blocks: Vec<Hash>,
}

/// What came of a striped write.
pub(super) struct Written {
    pub(super) layout: Layout,
    pub(super) roots_hash: Hash,
    pub(super) flushed: Flushed,
}

impl StripeWriter {
    pub(super) fn new(
        store: Arc<dyn ShardStore>,
        settings: &Settings,
        codec: Codec,
        pace: Pace,
        chosen: &Chosen,
        write: WriteId,
        announced: Option<u64>,
    ) -> Self {
        let group = Arc::clone(&chosen.group);
        let geometry = group.geometry;
        let shards = (0..geometry.width()).map(|_| Shard::default()).collect();
        Self {
            codec,
            pace,
            cell_bytes: chosen.cell_bytes(announced),
            announced,
            write,
            store,
            room: Arc::new(Semaphore::new(pace.cells_held(geometry))),
            stall: settings.append_stall,
            straggler_wait: settings.straggler_wait,
            shards,
            unfit: chosen.unfit,
            left_out: 0,
            late: 0,
            slow: chosen.slow,
            last_failure: None,
            filling: None,
            column: 0,
            gathered: Vec::new(),
            parity: Vec::new(),
            size: 0,
            encoding: Duration::ZERO,
            group,
        }
    }

    /// Takes the next bytes of the body.
    ///
    /// # Errors
    /// When fewer shards than any write needs can still be written.
    pub(super) async fn push(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while !bytes.is_empty() {
            let (mut cell, filled) = match self.filling.take() {
                Some(filling) => filling,
                None => (self.new_cell(self.next_cell_len()).await?, 0),
            };
            let n = bytes.len().min(cell.data.len() - filled);
            cell.data[filled..filled + n].copy_from_slice(&bytes[..n]);
            bytes = &bytes[n..];
            self.size += n as u64;
            if filled + n == cell.data.len() {
                self.complete(cell).await?;
            } else {
                self.filling = Some((cell, filled + n));
            }
        }
        Ok(())
    }

    /// Ends the body: the last cells leave, and every shard is asked to flush.
    ///
    /// # Durability
    /// When `Ok`, the shards named in the outcome are flushed: a write quorum of them, or fewer when drives
    /// have failed meanwhile.
    ///
    /// `budget` is asked for memory for shards that go on when nobody waits for them any more.
    pub(super) async fn finish(mut self, budget: &Budget) -> Result<Written, Error> {
        if let Some((mut cell, filled)) = self.filling.take() {
            cell.data.set_len(filled);
            self.complete(cell).await?;
        }
        self.complete_stripe().await?;
        let layout = Layout::new(self.group.geometry, self.cell_bytes, self.size)
            .map_err(|e| internal(&e))?;
        let roots = self.roots();
        let roots_hash = roots_hash(&self.write, &roots);
        self.send_trailers(&layout, &roots).await?;
        metrics::histogram!("lakeport_erasure_encode_duration_seconds").record(self.encoding);
        let feeds = self.shards.iter_mut().map(|s| s.feed.take()).collect();
        let wanted = (self.group.write_floor, self.group.write_quorum);
        let cells = self.cell_bytes as usize * CELLS_OF_STRAGGLER;
        let room = |n: usize| budget.try_take_spare(n * cells);
        let skipped = (self.left_out, self.slow);
        let wait = self.straggler_wait;
        let mut flushed = flush::collect(feeds, skipped, wanted, wait, room).await?;
        flushed.late |= self.late;
        flushed.last_failure = flushed.last_failure.or(self.last_failure);
        Ok(Written {
            layout,
            roots_hash,
            flushed,
        })
    }

    /// The drives that hold or may hold something of this write.
    pub(super) fn targets(&self) -> Vec<(DriveId, ShardId)> {
        let positions = self.group.positions.iter().zip(0u8..);
        positions
            .map(|(p, index)| (p.drive, self.shard_id(index)))
            .collect()
    }

    fn shard_id(&self, index: u8) -> ShardId {
        ShardId {
            write: self.write,
            index,
        }
    }

    /// Bytes of the next data cell: what is still to come, when that is known, so that a small
    /// object takes small buffers.
    fn next_cell_len(&self) -> usize {
        let cell = self.cell_bytes as usize;
        let rest = self.announced.map(|a| a.saturating_sub(self.size));
        rest.and_then(|r| usize::try_from(r).ok())
            .map_or(cell, |r| r.clamp(1, cell))
    }

    /// Takes a full (or last) data cell into its stripe.
    async fn complete(&mut self, cell: Cell) -> Result<(), Error> {
        // Now, while it is in the cache.
        let blocks = self.hash(self.column, &cell);
        self.gathered.push((cell, blocks));
        self.column += 1;
        if self.column == self.group.geometry.data {
            self.complete_stripe().await
        } else if self.pace == Pace::Cells {
            self.release().await
        } else {
            Ok(())
        }
    }

    /// Sends what is left of a stripe, if anything was begun of it.
    async fn complete_stripe(&mut self) -> Result<(), Error> {
        self.release().await?;
        let parity = std::mem::take(&mut self.parity);
        for (cell, shard) in parity.into_iter().zip(self.group.geometry.data..) {
            let blocks = self.hash(shard, &cell);
            self.send(shard, Work::Cell(cell, blocks)).await?;
        }
        self.column = 0;
        Ok(())
    }

    /// Takes the gathered cells into the parity and sends them off.
    async fn release(&mut self) -> Result<(), Error> {
        let Some((longest, _)) = self.gathered.first() else {
            return Ok(());
        };
        if self.parity.is_empty() {
            let len = longest.data.len();
            for _ in 0..self.group.geometry.parity {
                let parity = self.new_cell(len).await?;
                self.parity.push(parity);
            }
        }
        let gathered = std::mem::take(&mut self.gathered);
        let n = u8::try_from(gathered.len()).map_err(|e| internal(&e))?;
        let first = self.column - n;
        self.add_to_parity(first, &gathered);
        for ((cell, blocks), shard) in gathered.into_iter().zip(first..) {
            self.send(shard, Work::Cell(cell, blocks)).await?;
        }
        Ok(())
    }

    fn add_to_parity(&mut self, first: u8, cells: &[(Cell, Vec<Hash>)]) {
        let started = Instant::now();
        let data = cells.iter().map(|(cell, _)| &*cell.data);
        let mut parity: Vec<&mut [u8]> = self.parity.iter_mut().map(|c| &mut *c.data).collect();
        match self.pace {
            Pace::Stripes => {
                let absent = std::iter::repeat(&[][..]);
                let k = self.group.geometry.k();
                let data: Vec<&[u8]> = data.chain(absent).take(k).collect();
                self.codec.encode(&data, &mut parity);
            }
            Pace::Cells => {
                for (column, data) in (usize::from(first)..).zip(data) {
                    match column {
                        0 => self.codec.accumulate_first(column, data, &mut parity),
                        _ => self.codec.accumulate(column, data, &mut parity),
                    }
                }
            }
        }
        self.encoding += started.elapsed();
    }

    fn hash(&mut self, index: u8, cell: &Cell) -> Vec<Hash> {
        let shard = &mut self.shards[usize::from(index)];
        let first = shard.blocks.len() as u64;
        let blocks = block_hashes(&self.write, index, first, &cell.data);
        shard.blocks.extend_from_slice(&blocks);
        shard.len += cell.data.len() as u64;
        blocks
    }

    fn roots(&self) -> Vec<Hash> {
        let numbered = self.shards.iter().zip(0u8..);
        numbered
            .map(|(shard, index)| shard_root(&self.write, index, shard.len, &shard.blocks))
            .collect()
    }

    async fn send_trailers(&mut self, layout: &Layout, roots: &[Hash]) -> Result<(), Error> {
        let all_blocks: Vec<Vec<Hash>> = self.shards.iter().map(|s| s.blocks.clone()).collect();
        for index in 0..layout.geometry.width() {
            let len = self.shards[usize::from(index)].len;
            if len != layout.shard_len(index) {
                return Err(internal(&"a shard's length does not match the layout"));
            }
            if len == 0 {
                continue;
            }
            let is_parity = index >= layout.geometry.data;
            let trailer = Trailer {
                shard_len: len,
                roots: roots.to_vec(),
                all_blocks: if is_parity {
                    all_blocks.clone()
                } else {
                    Vec::new()
                },
            };
            self.send(index, Work::Finish(trailer)).await?;
        }
        Ok(())
    }

    /// Hands work to a shard's feed; a shard that can't take it is left out.
    async fn send(&mut self, index: u8, work: Work) -> Result<(), Error> {
        if self.is_left_out(index) {
            return Ok(());
        }
        if self.unfit & (1 << index) != 0 {
            return self.leave_out(index, "unfit");
        }
        let queue = self.feed(index).queue();
        let is_slow = self.slow & (1 << index) != 0;
        loop {
            let may_go = is_slow && self.may_spare_one();
            let patience = match may_go {
                true => self.stall.min(SLOW_DRIVE_PATIENCE),
                false => self.stall,
            };
            match timeout(patience, queue.reserve()).await {
                Ok(Ok(place)) => {
                    place.send(work);
                    return Ok(());
                }
                Ok(Err(_)) => return self.leave_out_failed(index).await,
                Err(_) if may_go => {
                    self.shards[usize::from(index)].feed = None;
                    return self.leave_out(index, "slow");
                }
                Err(_) => self.relieve()?,
            }
            if self.is_left_out(index) {
                return Ok(());
            }
        }
    }

    fn feed(&mut self, index: u8) -> &Feed {
        let shard = self.shard_id(index);
        let drive = self.group.positions[usize::from(index)].drive;
        let place = ShardPlace {
            placement_group: self.group.id,
            group_epoch: self.group.epoch,
        };
        let store = &self.store;
        self.shards[usize::from(index)]
            .feed
            .get_or_insert_with(|| Feed::start(Arc::clone(store), drive, shard, place))
    }

    /// A buffer, as soon as the upload may hold one more.
    async fn new_cell(&mut self, len: usize) -> Result<Cell, Error> {
        let room = self.cell_room().await?;
        Ok(Cell {
            // The body fills it, or the codec.
            data: AlignedBuf::unfilled(len),
            room,
        })
    }

    async fn cell_room(&mut self) -> Result<OwnedSemaphorePermit, Error> {
        loop {
            let room = Arc::clone(&self.room).acquire_owned();
            match timeout(self.stall, room).await {
                Ok(Ok(room)) => return Ok(room),
                Ok(Err(e)) => return Err(internal(&e)),
                Err(_) => self.relieve()?,
            }
        }
    }

    /// Something has held the upload up for `stall`: the drive that has been at it longest is left
    /// out, unless that would leave fewer than the quorum. Then waiting goes on; the store's own
    /// deadlines end it.
    fn relieve(&mut self) -> Result<(), Error> {
        let slowest = self
            .shards
            .iter()
            .zip(0u8..)
            .filter_map(|(shard, index)| Some((shard.feed.as_ref()?.busy_for(), index)))
            .max();
        let Some((busy, index)) = slowest.filter(|(busy, _)| *busy >= self.stall) else {
            return Ok(());
        };
        if !self.may_spare_one() {
            return Ok(());
        }
        let Some(feed) = self.shards[usize::from(index)].feed.take() else {
            return Ok(());
        };
        let (drive, busy_ms) = (feed.drive, busy.as_millis());
        tracing::warn!(%drive, write = %self.write, shard = index, busy_ms, "skipped a slow drive in a write");
        drop(feed);
        self.late |= 1 << index;
        self.leave_out(index, "slow")
    }

    /// Whether a quorum would be left without one more shard. Those that were not begun and won't be are as good as
    /// left out.
    fn may_spare_one(&self) -> bool {
        self.without(self.left_out | self.unfit) > self.group.write_quorum
    }

    async fn leave_out_failed(&mut self, index: u8) -> Result<(), Error> {
        let Some(feed) = self.shards[usize::from(index)].feed.take() else {
            return Ok(());
        };
        if let Err(error) = feed.outcome().await {
            tracing::warn!(write = %self.write, shard = index, %error, "skipped a failed shard in a write");
            self.last_failure = Some(error);
        }
        self.leave_out(index, "failed")
    }

    fn leave_out(&mut self, index: u8, reason: &'static str) -> Result<(), Error> {
        metrics::counter!("lakeport_object_shards_left_out_total", "reason" => reason).increment(1);
        self.left_out |= 1 << index;
        let (remaining, floor) = (self.without(self.left_out), self.group.write_floor);
        if remaining < floor {
            return Err(flush::no_quorum(
                remaining,
                floor,
                self.last_failure.as_ref(),
            ));
        }
        Ok(())
    }

    fn is_left_out(&self, index: u8) -> bool {
        self.left_out & (1 << index) != 0
    }

    /// Shards of the write without some of them.
    fn without(&self, out: u32) -> u8 {
        let width = self.group.geometry.width();
        let out = u8::try_from(out.count_ones()).unwrap_or(width);
        width.saturating_sub(out)
    }
}

fn internal(error: &dyn std::fmt::Display) -> Error {
    Error::Internal {
        what: error.to_string(),
    }
}
