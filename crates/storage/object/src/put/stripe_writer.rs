use super::choose::Chosen;
use super::feed::{Cell, Feed, Work};
use super::flush::{self, Flushed};
use crate::cluster_map::Group;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::CELLS_OF_STRAGGLER;
use crate::memory::Share;
use crate::stripe_buffer::StripeBuffer;
use crate::stripes::all_block_bytes;
use lakeport_checksum::{Hash, block_hashes, roots_hash, shard_root};
use lakeport_env::AlignedBuf;
use lakeport_erasure::{Codec, Layout};
use lakeport_shard::{Error as ShardError, ShardPlacement, ShardStore, Trailer};
use lakeport_types::{DriveId, ShardId, WriteId};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long an upload waits until a drive that is known to be slow takes a cell: longer than a busy machine needs to
/// hand one on.
const SLOW_DRIVE_TIMEOUT: Duration = Duration::from_millis(50);

/// Memory for block hashes is taken in steps of this size, enough for some 20 MiB of a body. The first step counts as
/// part of the connection.
const HASH_STEP_BYTES: usize = 16 * 1024;

/// Cuts a body into cells, makes parity and sends both to the drives of a placement group.
///
/// A stripe leaves when it is complete. A shard whose drive fails, or holds the upload up for too long, is left out as long as
/// enough others remain; one whose drive is known to be no good is never begun.
pub(super) struct StripeWriter {
    engine: Engine,
    codec: Codec,
    cell_bytes: u32,
    /// Whether the size of the body was announced.
    is_sized: bool,
    write: WriteId,
    group: Arc<Group>,
    store: Arc<dyn ShardStore>,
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
    stripe: StripeBuffer,
    /// Block hashes of the stripe's first cells, made while those were in the CPU's cache.
    hashed: Vec<Vec<Hash>>,
    /// For the block hashes of all shards.
    hash_memory: Vec<Share>,
    size: u64,
    encoding: Duration,
}

#[derive(Default)]
struct Shard {
    feed: Option<Feed>,
    len: u64,
    blocks: Vec<Hash>,
}

impl Shard {
    /// Hashes the shard's next cell.
    fn hash(&mut self, write: &WriteId, index: u8, cell: &[u8]) -> Vec<Hash> {
        let blocks = block_hashes(write, index, self.blocks.len() as u64, cell);
        self.blocks.extend_from_slice(&blocks);
        self.len += cell.len() as u64;
        blocks
    }
}

pub(super) struct Written {
    pub(super) layout: Layout,
    pub(super) roots_hash: Hash,
    pub(super) flushed: Flushed,
}

impl StripeWriter {
    pub(super) fn new(
        engine: &Engine,
        chosen: &Chosen,
        write: WriteId,
        announced: Option<u64>,
    ) -> Self {
        let group = Arc::clone(&chosen.group);
        let geometry = group.geometry;
        let shards = (0..geometry.width()).map(|_| Shard::default()).collect();
        let cell_bytes = chosen.cell_bytes(announced);
        Self {
            engine: engine.clone(),
            codec: engine.codec(geometry),
            cell_bytes,
            is_sized: announced.is_some(),
            write,
            store: engine.shards(),
            stall: engine.settings().append_stall,
            straggler_wait: engine.settings().straggler_wait,
            shards,
            unfit: chosen.unfit,
            left_out: 0,
            late: 0,
            slow: chosen.slow,
            last_failure: None,
            stripe: StripeBuffer::new(engine.clone(), cell_bytes as usize, announced),
            hashed: Vec::new(),
            hash_memory: Vec::new(),
            size: 0,
            encoding: Duration::ZERO,
            group,
        }
    }

    /// Takes the next bytes of the body. Fails if fewer shards than any write needs can still be
    /// written.
    pub(super) async fn push(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        let stripe_bytes = self.cell_bytes as usize * self.group.geometry.k();
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(stripe_bytes - self.stripe.len()));
            bytes = rest;
            self.stripe.push(part).await?;
            self.size += part.len() as u64;
            while let Some(cell) = self.stripe.full_cell(self.hashed.len()) {
                let column = u8::try_from(self.hashed.len()).map_err(|e| internal(&e))?;
                let shard = &mut self.shards[usize::from(column)];
                self.hashed.push(shard.hash(&self.write, column, cell));
            }
            if self.stripe.len() == stripe_bytes {
                self.send_stripe().await?;
                self.account_for_hashes().await?;
            }
        }
        Ok(())
    }

    /// Frees memory that others need while the client is waited for. Returns whether the stripe is still in memory.
    pub(super) async fn make_room(&mut self) -> Result<bool, Error> {
        if self.engine.upload_memory().is_tight() {
            self.relieve()?;
        }
        self.stripe.make_room().await;
        Ok(self.stripe.holds_memory())
    }

    /// Ends the body: the last cells leave, and every shard is asked to flush.
    ///
    /// # Durability
    /// When `Ok`, the shards named in the outcome are flushed: a write quorum of them, or fewer when drives
    /// have failed meanwhile.
    pub(super) async fn finish(mut self) -> Result<Written, Error> {
        self.fit_cells().await?;
        self.send_stripe().await?;
        // The trailer of each parity shard has a copy of all block hashes.
        let geometry = self.group.geometry;
        let copies = all_block_bytes(geometry, self.size).saturating_mul(1 + geometry.m());
        let _trailers =
            if copies > HASH_STEP_BYTES { Some(self.take_memory(copies).await?) } else { None };
        let layout = Layout::new(self.group.geometry, self.cell_bytes, self.size)
            .map_err(|e| internal(&e))?;
        let roots = self.roots();
        let roots_hash = roots_hash(&self.write, &roots);
        self.send_trailers(&layout, &roots).await?;
        metrics::histogram!("lakeport_erasure_encode_duration_seconds").record(self.encoding);
        let feeds = self.shards.iter_mut().map(|s| s.feed.take()).collect();
        let cells = self.cell_bytes as usize * CELLS_OF_STRAGGLER;
        let budget = self.engine.upload_memory();
        let room = |n: usize| budget.try_take_spare(n * cells);
        let shards = flush::ShardSets {
            left_out: self.left_out,
            slow: self.slow,
            streamed: self.streamed(),
        };
        let wait = self.straggler_wait;
        let mut flushed = flush::collect(
            feeds,
            shards,
            self.group.write_floor,
            self.group.write_quorum,
            wait,
            room,
        )
        .await?;
        flushed.late |= self.late;
        flushed.last_failure = flushed.last_failure.or(self.last_failure);
        Ok(Written { layout, roots_hash, flushed })
    }

    /// A body of unknown size is received into the largest cells. If it ends within its first stripe, it is cut again into
    /// the cells of its size: parity cells are as long as the first data cell, so it would be stored up to m+1 times.
    async fn fit_cells(&mut self) -> Result<(), Error> {
        let len = self.stripe.len();
        let size = Some(self.size);
        if self.is_sized || len as u64 != self.size {
            return Ok(());
        }
        let cell_bytes = super::cell_size::cell_bytes(self.group.geometry, size);
        if cell_bytes == self.cell_bytes {
            return Ok(());
        }
        let _memory = self.take_memory(len).await?;
        let received = self.stripe.take().await?;
        self.cell_bytes = cell_bytes;
        self.stripe = StripeBuffer::new(self.engine.clone(), cell_bytes as usize, size);
        self.hashed.clear();
        self.shards.fill_with(Shard::default);
        for cell in received {
            self.stripe.push(&cell).await?;
        }
        Ok(())
    }

    /// Bit i: shard i has several cells and goes to another node.
    fn streamed(&self) -> u32 {
        let shards = self.shards.iter().zip(self.group.positions.iter()).enumerate();
        let streamed = shards.filter(|(_, (shard, position))| {
            shard.len > u64::from(self.cell_bytes) && !self.store.is_here(position.drive)
        });
        streamed.fold(0, |bits, (index, _)| bits | 1 << index)
    }

    /// The drives that hold or may hold something of this write.
    pub(super) fn targets(&self) -> Vec<(DriveId, ShardId)> {
        let positions = self.group.positions.iter().zip(0u8..);
        positions.map(|(p, index)| (p.drive, self.shard_id(index))).collect()
    }

    fn shard_id(&self, index: u8) -> ShardId {
        ShardId { write: self.write, index }
    }

    /// Encodes the stripe that was received, unless it is empty, and sends its cells.
    async fn send_stripe(&mut self) -> Result<(), Error> {
        let len = self.stripe.len();
        if len == 0 {
            return Ok(());
        }
        let geometry = self.group.geometry;
        let parity_len = len.min(self.cell_bytes as usize);
        // All at once, so that no upload waits for this memory while it keeps a part of it from the drives.
        let mut memory = self.take_memory(len + geometry.m() * parity_len).await?;
        let data = self.stripe.take().await?;
        let parity = self.encode(&data, parity_len);
        let mut hashed = std::mem::take(&mut self.hashed).into_iter();
        let data = data.into_iter().zip(0u8..);
        for (data, index) in data.chain(parity.into_iter().zip(geometry.data..)) {
            let shard = &mut self.shards[usize::from(index)];
            let blocks = hashed.next();
            let blocks = blocks.unwrap_or_else(|| shard.hash(&self.write, index, &data));
            let memory = memory.split(data.len());
            self.send(index, Work::Cell(Cell { data, memory }, blocks)).await?;
        }
        Ok(())
    }

    fn encode(&mut self, cells: &[AlignedBuf], parity_len: usize) -> Vec<AlignedBuf> {
        let started = Instant::now();
        let geometry = self.group.geometry;
        let data = cells.iter().map(|cell| &**cell);
        let absent = std::iter::repeat(&[][..]);
        let data: Vec<&[u8]> = data.chain(absent).take(geometry.k()).collect();
        let parity = (0..geometry.parity).map(|_| AlignedBuf::unfilled(parity_len));
        let mut parity: Vec<AlignedBuf> = parity.collect();
        let mut outputs: Vec<&mut [u8]> = parity.iter_mut().map(|cell| &mut **cell).collect();
        self.codec.encode(&data, &mut outputs);
        self.encoding += started.elapsed();
        parity
    }

    /// Waits for memory that other cells free when their drives take them. A slow drive may have some of this upload's.
    async fn take_memory(&mut self, bytes: usize) -> Result<Share, Error> {
        let engine = self.engine.clone();
        let max_wait = self.engine.settings().upload_memory_wait;
        let mut share = pin!(engine.memory_to_continue(engine.upload_memory(), bytes, max_wait));
        loop {
            match timeout(self.stall, &mut share).await {
                Ok(share) => return share,
                Err(_) => self.relieve()?,
            }
        }
    }

    /// Block hashes stay in memory until the body ends. Called between stripes, when no cell is being received.
    async fn account_for_hashes(&mut self) -> Result<(), Error> {
        let steps = all_block_bytes(self.group.geometry, self.size) / HASH_STEP_BYTES;
        while self.hash_memory.len() < steps {
            let max_wait = self.engine.settings().upload_memory_wait;
            let budget = self.engine.receive_memory();
            let share = self.engine.memory_to_continue(budget, HASH_STEP_BYTES, max_wait).await?;
            self.hash_memory.push(share);
        }
        Ok(())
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
                all_blocks: if is_parity { all_blocks.clone() } else { Vec::new() },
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
            let max_wait = if may_go { self.stall.min(SLOW_DRIVE_TIMEOUT) } else { self.stall };
            match timeout(max_wait, queue.reserve()).await {
                Ok(Ok(permit)) => {
                    permit.send(work);
                    crate::progress::advance();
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
        let place =
            ShardPlacement { placement_group: self.group.id, group_epoch: self.group.epoch };
        let store = &self.store;
        self.shards[usize::from(index)]
            .feed
            .get_or_insert_with(|| Feed::start(Arc::clone(store), drive, shard, place))
    }

    /// Something has held the upload up for `stall`: the drive that has been at it longest is left
    /// out, unless most drives are as slow, or that would leave fewer than the quorum. Then waiting goes on; the store's own
    /// deadlines end it.
    fn relieve(&mut self) -> Result<(), Error> {
        let slowest = self
            .shards
            .iter()
            .zip(0u8..)
            .filter_map(|(shard, index)| Some((shard.feed.as_ref()?.busy_for(), index)))
            .max();
        let mut paces: Vec<_> =
            self.shards.iter().filter_map(|shard| shard.feed.as_ref().map(Feed::pace)).collect();
        paces.sort_unstable();
        let usual = paces.get(paces.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        let limit = flush::patience(self.stall, usual);
        let Some((busy, index)) = slowest.filter(|(busy, _)| *busy >= limit) else {
            return Ok(());
        };
        if !self.may_spare_one() {
            return Ok(());
        }
        let Some(feed) = self.shards[usize::from(index)].feed.take() else {
            return Ok(());
        };
        let drive = feed.drive;
        let busy_ms = busy.as_millis();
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
        let remaining = self.without(self.left_out);
        let floor = self.group.write_floor;
        if remaining < floor {
            return Err(flush::no_quorum(remaining, floor, self.last_failure.as_ref()));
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
    Error::Internal { what: error.to_string() }
}
