use super::block_cache::Held;
use super::plan::{Piece, PieceBytes};
use super::read_ahead::ReadAhead;
use crate::crc;
use crate::encryption::Decryptor;
use crate::engine::Engine;
use crate::error::Error;
use crate::local_copies::{CHUNK_BYTES, READ_BYTES};
use crate::memory::Share;
use crate::stripes::Stripes;
use crate::task::Task;
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, Stream, StreamExt};
use lakeport_checksum::BLOCK;
use lakeport_env::Priority;
use lakeport_erasure::CellSlice;
use lakeport_types::ByteRange;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The bytes of an object, verified piece by piece.
///
/// The piece that is sent and the one that is fetched have their place in a budget from the
/// beginning, so that any number of slow clients takes a bounded amount of memory. A few cells more
/// are fetched ahead out of another one, as far as [`ReadAhead`] allows: without room there, one cell at a time. When the first budget is short, a read
/// goes by slices of a cell until there is room again. Where cells are lost, those of a
/// stripe are fetched together, if there is room for them. After an error the stream ends;
/// what was given out before it is right, but not all. When a whole object is read, its CRC64NVME
/// is checked before the last piece is given out.
pub struct ObjectBody {
    engine: Engine,
    pieces: VecDeque<Piece>,
    first: Option<Bytes>,
    own: Option<Share>,
    /// Whether `own` is only enough for slices of [`NARROW_BYTES`].
    is_narrow: bool,
    /// Behind a lock that is never taken, only so that a body may be shared between threads.
    fetching: Mutex<Fetching>,
    /// Stripes among what is fetched.
    n_stripes: usize,
    /// Fetched, and to be given out next.
    ready: Option<Fetched>,
    rest: u64,
    /// That of the bytes so far, and the one that is expected at the end.
    crc: Option<(u64, u64)>,
    /// The CRC of the next bytes, if verifying them has computed it.
    next_crc: Option<u64>,
    /// The writes that are read through local copies: all or none.
    copied: Vec<Arc<Stripes>>,
    decryptor: Option<Box<Decryptor>>,
    is_over: bool,
    /// That of the task that opened the object. Another one may read the body.
    priority: Priority,
    /// Whether any bytes have arrived.
    has_started: bool,
    pub(super) read_ahead: ReadAhead,
    /// Bytes that were requested from drives and not given out yet.
    bytes_ahead: u64,
}

type Fetch = BoxFuture<'static, Result<Fetched, Error>>;
type Fetching = FuturesOrdered<Fetch>;

struct Fetched {
    /// In their order.
    cells: VecDeque<Bytes>,
    /// Only if there is one cell.
    crc: Option<u64>,
    is_stripe: bool,
    _share: Option<Share>,
}

struct Next {
    /// Slices of one stripe that are better read together; else it is one.
    slices: Vec<CellSlice>,
    len: u64,
    share: Option<Share>,
}

/// Stripes that are fetched at once when their cells are read together: one while another one is given out.
const STRIPES_AHEAD: usize = 2;

/// Bytes that a download reads ahead from a local copy. They come from one drive, so more would only lengthen its queue.
const COPY_AHEAD_BYTES: u64 = 3 * READ_BYTES as u64;

/// Bytes that a read fetches at once while memory is short.
const NARROW_BYTES: usize = 2 * BLOCK;
/// Memory that is kept for such reads if the budget allows it: enough for more than a thousand.
const NARROW_RESERVE_BYTES: usize = 1_100 * 2 * NARROW_BYTES;

/// With this queue delay the links are full without prefetching, which would only lengthen the queue.
const PREFETCH_DELAY_MAX: Duration = Duration::from_millis(250);
/// A fetch is deferred by this for each one ahead of it, so that downloads that start together take turns.
const PREFETCH_DEFERRED: Duration = Duration::from_millis(50);

impl ObjectBody {
    pub(crate) fn new(
        engine: Engine,
        pieces: Vec<Piece>,
        len: u64,
        crc: Option<u64>,
        decryptor: Option<Box<Decryptor>>,
    ) -> Self {
        let writes = pieces.iter().filter_map(|piece| match &piece.bytes {
            PieceBytes::Striped(target) => Some(Arc::clone(&target.stripes)),
            PieceBytes::Inline(_) => None,
        });
        let copied = if engine.local_copies().is_wanted() { writes.collect() } else { Vec::new() };
        Self {
            engine,
            pieces: pieces.into(),
            first: None,
            own: None,
            is_narrow: false,
            fetching: Mutex::default(),
            n_stripes: 0,
            ready: None,
            rest: len,
            crc: crc.map(|expected| (0, expected)),
            next_crc: None,
            copied,
            decryptor,
            is_over: false,
            priority: Priority::current(),
            has_started: false,
            read_ahead: ReadAhead::FULL,
            bytes_ahead: 0,
        }
    }

    pub fn remaining(&self) -> u64 {
        self.rest + self.first.as_ref().map_or(0, |f| f.len() as u64)
    }

    /// Reads everything that is left into memory, unless it is more than `limit` bytes.
    pub fn collect(mut self, limit: u64) -> BoxFuture<'static, Result<Bytes, Error>> {
        Box::pin(async move {
            if self.remaining() > limit {
                return Err(Error::TooLarge { limit });
            }
            self.read_ahead = ReadAhead::FULL;
            let Some(first) = self.next().await.transpose()? else {
                return Ok(Bytes::new());
            };
            if self.remaining() == 0 {
                return Ok(first);
            }
            let capacity = usize::try_from(self.remaining()).unwrap_or(0) + first.len();
            let mut all = BytesMut::with_capacity(capacity);
            all.extend_from_slice(&first);
            while let Some(bytes) = self.next().await.transpose()? {
                all.extend_from_slice(&bytes);
            }
            Ok(all.freeze())
        })
    }

    /// Waits for the first bytes and keeps them, so that an object that can't be read is known
    /// before an answer is begun.
    pub(crate) async fn fetch_first(&mut self) -> Result<(), Error> {
        if self.rest > 0 {
            self.own = self.wide_share();
            if self.own.is_none() {
                let memory = self.engine.read_memory();
                let max_wait = self.engine.settings().read_memory_wait;
                let bytes = own_bytes(&self.pieces, NARROW_BYTES, self.uses_copies());
                self.own = Some(memory.take(bytes, max_wait).await?);
                self.is_narrow = true;
            }
            self.first = self.next().await.transpose()?;
        }
        Ok(())
    }

    /// Memory for whole cells, unless that would leave too little for other reads.
    fn wide_share(&self) -> Option<Share> {
        let memory = self.engine.read_memory();
        let total = memory.total_bytes();
        let reserve = NARROW_RESERVE_BYTES.clamp(total / 2, total / 8 * 7);
        memory.try_take_leaving(own_bytes(&self.pieces, usize::MAX, self.uses_copies()), reserve)
    }

    /// Whether reading on would add nothing to local copies.
    pub fn is_copied(&self) -> bool {
        self.copied.iter().all(|write| self.engine.local_copies().is_complete(write))
    }

    fn uses_copies(&self) -> bool {
        !self.copied.is_empty()
    }

    /// Starts reads until the window is full.
    fn fill(&mut self) {
        if self.is_narrow
            && !self.engine.read_memory().is_tight()
            && let Some(share) = self.wide_share()
        {
            (self.own, self.is_narrow) = (Some(share), false);
        }
        if self.pieces.is_empty() {
            return;
        }
        let window = if self.engine.queue_delay().reads < PREFETCH_DELAY_MAX {
            self.engine.settings().prefetch_cells.max(1)
        } else {
            1
        };
        let window = window.max(self.pieces.front().map_or(0, Piece::n_small_cells));
        while self.fetching.get_mut().len() < window && self.n_stripes < STRIPES_AHEAD {
            let is_first = self.fetching.get_mut().is_empty();
            let Some(piece) = self.pieces.front() else {
                return;
            };
            let Some(next) = self.take_next(piece, is_first) else {
                return;
            };
            let rest = ByteRange { start: piece.range.start + next.len, end: piece.range.end };
            self.n_stripes += usize::from(!next.slices.is_empty());
            self.bytes_ahead += next.len;
            let mut part = piece.clone();
            part.range.end = rest.start;
            // The first one is decrypted into another buffer as soon as it is there.
            let held =
                if is_first && self.decryptor.is_some() { Held::Briefly } else { Held::UntilSent };
            let is_alone = is_first && rest.is_empty() && self.pieces.len() == 1;
            // Without a task, the fetch of a client that pauses would keep its room in a peer's window.
            let needs_task =
                (next.len > NARROW_BYTES as u64 || !is_first && self.is_remote(&part)) && !is_alone;
            let priority = self.next_priority();
            let fetch = fetch(self.engine.clone(), part, next, held, self.uses_copies());
            let mut fetch = priority.scope(fetch).boxed();
            if needs_task {
                fetch = start(fetch);
            }
            self.fetching.get_mut().push_back(fetch);
            if rest.is_empty() {
                self.pieces.pop_front();
            } else if let Some(piece) = self.pieces.front_mut() {
                piece.range = rest;
            }
        }
    }

    /// Whether the first slice of a piece is on another node.
    fn is_remote(&self, piece: &Piece) -> bool {
        let PieceBytes::Striped(target) = &piece.bytes else {
            return false;
        };
        let slice = target.stripes.layout.slices(piece.range).next();
        slice.is_some_and(|slice| self.engine.is_far(target, slice.shard))
    }

    fn next_priority(&mut self) -> Priority {
        let n_ahead = u32::try_from(self.fetching.get_mut().len()).unwrap_or(u32::MAX);
        let priority = self.priority.deferred(PREFETCH_DEFERRED * n_ahead);
        if self.has_started { priority } else { priority.deferred(Priority::NEW_TRANSFER) }
    }

    /// What of a piece is fetched next, with memory for it; `None` while there is none. The first has a place of its own.
    fn take_next(&self, piece: &Piece, is_first: bool) -> Option<Next> {
        let slice_max = if self.is_narrow {
            Some(NARROW_BYTES as u64)
        } else {
            self.read_ahead.after(self.bytes_ahead).slice_max()
        };
        let take = |len: u64| {
            if !is_first && self.bytes_ahead + len > self.read_ahead.window() {
                return None;
            }
            let bytes = usize::try_from(len).unwrap_or(usize::MAX);
            self.engine.prefetch_memory().try_take(bytes)
        };
        let mut len = piece.range.len();
        if let PieceBytes::Striped(target) = &piece.bytes {
            let mut range = piece.range;
            if self.uses_copies() {
                range.end = range.end.min((range.start + 1).next_multiple_of(CHUNK_BYTES));
                let max = slice_max.unwrap_or_else(|| self.copy_read_max());
                if let Some(len) = self.engine.copy_read_len(target, range, max) {
                    if !is_first && self.bytes_ahead + len > COPY_AHEAD_BYTES {
                        return None;
                    }
                    let share = if is_first { None } else { Some(take(len)?) };
                    return Some(Next { slices: Vec::new(), len, share });
                }
            }
            let slices =
                if slice_max.is_some() { Vec::new() } else { target.degraded_stripe(range) };
            if !slices.is_empty() {
                let len: u64 = slices.iter().map(|slice| u64::from(slice.len)).sum();
                match take(len) {
                    None if is_first => {}
                    share => {
                        let share = Some(share?);
                        return Some(Next { slices, len, share });
                    }
                }
            }
            let slice = target.stripes.layout.slices(range).next();
            len = slice.map_or(len, |slice| {
                let to_border = slice_max.map(|max| max - slice.shard_offset % BLOCK as u64);
                u64::from(slice.len).min(to_border.unwrap_or(u64::MAX))
            });
        }
        let share = if is_first { None } else { Some(take(len)?) };
        Some(Next { slices: Vec::new(), len, share })
    }

    /// The longest read from a local copy. Decryption needs a second buffer, and those are pooled only up to a cell.
    fn copy_read_max(&self) -> u64 {
        let max = if self.decryptor.is_some() { READ_BYTES / 2 } else { READ_BYTES };
        self.read_ahead.after(self.bytes_ahead).window().min(max as u64)
    }

    /// The next bytes as they are stored.
    fn poll_stored(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Error>> {
        self.fill();
        loop {
            if let Some(ready) = &mut self.ready {
                let cell = ready.cells.pop_front();
                if ready.cells.is_empty() {
                    self.ready = None;
                }
                if let Some(cell) = cell {
                    self.bytes_ahead = self.bytes_ahead.saturating_sub(cell.len() as u64);
                    self.read_ahead = self.read_ahead.after(cell.len() as u64);
                    return Poll::Ready(Ok(cell));
                }
            }
            let Some(fetched) = ready!(self.fetching.get_mut().poll_next_unpin(cx)).transpose()?
            else {
                return Poll::Ready(Err(Error::Internal {
                    what: "the object's data is shorter than its size".to_owned(),
                }));
            };
            self.n_stripes -= usize::from(fetched.is_stripe);
            self.has_started = true;
            self.next_crc = fetched.crc;
            self.ready = Some(fetched);
        }
    }

    /// Counts bytes that are about to be given out, and checks the whole when they are the last.
    fn account(&mut self, bytes: &Bytes) -> Result<(), Error> {
        let n = bytes.len() as u64;
        self.rest = self.rest.checked_sub(n).ok_or_else(|| Error::Internal {
            what: "more bytes were read than requested".to_owned(),
        })?;
        let Some((so_far, expected)) = &mut self.crc else {
            return Ok(());
        };
        let next = self.next_crc.take().unwrap_or_else(|| crc::of(bytes));
        *so_far = crc::concat(*so_far, next, bytes.len());
        if self.rest == 0 && so_far != expected {
            metrics::counter!("lakeport_bitrot_detected_total", "by" => "object").increment(1);
            if let Some(cache) = self.engine.block_cache() {
                cache.clear();
            }
            self.copied.iter().for_each(|write| self.engine.local_copies().discard(write));
            return Err(Error::Corrupt {
                what: "the object does not match its stored CRC64NVME".to_owned(),
            });
        }
        Ok(())
    }
}

/// Memory that a read takes without reading ahead: the slice that is sent, the one that is fetched,
/// and the list of what is to be read.
fn own_bytes(pieces: &VecDeque<Piece>, slice_max: usize, uses_copies: bool) -> usize {
    let slice = |piece: &Piece| match &piece.bytes {
        // Came with the record, and is sent as it is.
        PieceBytes::Inline(bytes) => bytes.len(),
        PieceBytes::Striped(target) => {
            let cell =
                if uses_copies { READ_BYTES } else { target.stripes.layout.cell_bytes as usize };
            let wanted = usize::try_from(piece.range.len()).unwrap_or(usize::MAX);
            // Whole blocks are read: a short range may lie across two.
            wanted.saturating_add(2 * BLOCK).min(cell).min(slice_max)
        }
    };
    let largest = pieces.iter().map(slice).max().unwrap_or(0);
    2 * largest + pieces.len() * size_of::<Piece>()
}

/// Runs a fetch in a task of its own, unless the cache has its bytes. So the cells of one download are verified on several
/// cores, and a client that pauses holds no slot of a drive.
fn start(mut fetch: Fetch) -> Fetch {
    if let Some(fetched) = (&mut fetch).now_or_never() {
        return std::future::ready(fetched).boxed();
    }
    let interrupted =
        |_| Err(Error::Internal { what: "reading a cell was interrupted".to_owned() });
    Task::spawn(fetch).map(move |joined| joined.unwrap_or_else(interrupted)).boxed()
}

/// Reads what is next of a piece.
async fn fetch(
    engine: Engine,
    piece: Piece,
    next: Next,
    held: Held,
    uses_copies: bool,
) -> Result<Fetched, Error> {
    let is_stripe = !next.slices.is_empty();
    let cells = match &piece.bytes {
        PieceBytes::Inline(bytes) => {
            let at = |n: u64| usize::try_from(n).unwrap_or(usize::MAX).min(bytes.len());
            vec![bytes.slice(at(piece.range.start)..at(piece.range.end))]
        }
        PieceBytes::Striped(target) if uses_copies => {
            let (cells, crc) = engine.read_through_copy(target, piece.range, held).await?;
            return Ok(Fetched { cells: cells.into(), crc, is_stripe, _share: next.share });
        }
        PieceBytes::Striped(target) if is_stripe => engine.read_slices(target, next.slices).await?,
        PieceBytes::Striped(target) => {
            let slice = target.stripes.layout.slices(piece.range).next();
            let slice =
                slice.ok_or_else(|| Error::Internal { what: "a piece has no slice".to_owned() })?;
            vec![engine.read_slice(target, slice, held).await?]
        }
    };
    Ok(Fetched { cells: cells.into(), crc: None, is_stripe, _share: next.share })
}

/// An API may need both.
const _: fn() = || {
    fn is_shared<T: Send + Sync + 'static>() {}
    is_shared::<ObjectBody>();
};

impl Stream for ObjectBody {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        if this.is_over || this.rest == 0 {
            return Poll::Ready(None);
        }
        let next = loop {
            let stored = ready!(this.poll_stored(cx));
            match (stored, &mut this.decryptor) {
                (Ok(stored), Some(decryptor)) => match decryptor.decrypt(&stored) {
                    Ok(plain) if plain.is_empty() => {}
                    plain => break plain,
                },
                (stored, _) => break stored,
            }
        };
        let result = next.and_then(|bytes| this.account(&bytes).map(|()| bytes));
        if result.is_err() {
            this.is_over = true;
            this.fetching.get_mut().clear();
            this.ready = None;
        }
        Poll::Ready(Some(result))
    }
}
