//! Disposable copies of shared files on the drives of the node that serves them (ADR 29).
//!
//! A copy holds the stored bytes of a write, so it is encrypted if its source is. It is found only through the object's
//! record, so it can't be served after that has gone. Whatever goes wrong here, the read continues from the shards. Heal,
//! scrub and replication never see a copy.

mod buffers;
mod chunk;
mod directory;
mod index;
mod maintain;

pub(crate) use chunk::{CHUNK_BYTES, Chunk};
pub use maintain::{LocalCopyDrive, LocalCopySweep};

use crate::memory::{Budget, Share};
use crate::settings::Settings;
use crate::stripes::Stripes;
use buffers::Buffers;
use bytes::Bytes;
use chunk::{BlockSet, Fault};
use directory::Directory;
use futures::{Stream, StreamExt};
use index::{ENTRY_BYTES, Index};
use lakeport_env::Clock;
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The longest read from a copy: one huge page.
pub(crate) const READ_BYTES: usize = 2 << 20;
/// The longest wait for a drive, after which shards are read instead. A drive of shards counts as slow after the same time.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(2);
/// Replaced files that a fill removes before it creates its own.
const REMOVALS_PER_FILL: usize = 16;

tokio::task_local! {
    static IS_WANTED: bool;
}

/// If `is_wanted`, the objects that `open` opens on its own task are read from local copies, and fill them.
pub fn with_local_copies<F: Future>(is_wanted: bool, open: F) -> impl Future<Output = F::Output> {
    IS_WANTED.scope(is_wanted, open)
}

/// As [`with_local_copies`], for the objects that a body opens while it is read.
pub fn stream_with_local_copies<S: Stream + Unpin>(
    is_wanted: bool,
    mut body: S,
) -> impl Stream<Item = S::Item> {
    futures::stream::poll_fn(move |cx| IS_WANTED.sync_scope(is_wanted, || body.poll_next_unpin(cx)))
}

/// The copies of a node. It has none until [`crate::Engine::maintain_local_copies`] gives it drives.
pub(crate) struct LocalCopies {
    index: Mutex<Index>,
    fill_ended: Notify,
    buffers: Arc<Buffers>,
    clock: Arc<dyn Clock>,
}

impl LocalCopies {
    pub(crate) fn new(settings: &Settings, clock: Arc<dyn Clock>) -> Arc<Self> {
        let entries_max = settings.cache_bytes / 2 / ENTRY_BYTES;
        Arc::new(Self {
            index: Mutex::new(Index { entries_max, ..Index::default() }),
            fill_ended: Notify::new(),
            buffers: Buffers::new(settings.prefetch_memory_bytes / 2),
            clock,
        })
    }

    /// Whether an object that this task opens now uses copies.
    pub(crate) fn is_wanted(&self) -> bool {
        IS_WANTED.try_with(|is_wanted| *is_wanted).unwrap_or(false)
            && self.index.lock().limit_bytes > 0
    }

    /// How many of the blocks, from the first on, are filled or about to be.
    pub(crate) fn n_available(&self, chunk: &Chunk, blocks: Range<usize>) -> usize {
        self.index.lock().n_available(chunk, blocks)
    }

    /// Whether all blocks of a write are filled or about to be.
    pub(crate) fn is_complete(&self, stripes: &Stripes) -> bool {
        Chunk::all(stripes)
            .all(|chunk| self.n_available(&chunk, 0..chunk.n_blocks()) == chunk.n_blocks())
    }

    /// Whether all of the blocks are filled. Waits for those that another read is filling, instead of fetching them again.
    pub(crate) async fn has(&self, chunk: &Chunk, blocks: &Range<usize>) -> bool {
        let deadline = tokio::time::Instant::now() + WAIT_MAX;
        loop {
            let ended = self.fill_ended.notified();
            if let Some(is_filled) = self.is_filled(chunk, blocks) {
                return is_filled;
            }
            if tokio::time::timeout_at(deadline, ended).await.is_err() {
                return false;
            }
        }
    }

    /// `None` while that depends on a fill.
    fn is_filled(&self, chunk: &Chunk, blocks: &Range<usize>) -> Option<bool> {
        let mut index = self.index.lock();
        if index.n_available(chunk, blocks.clone()) < blocks.len() {
            return Some(false);
        }
        let entry = index.entries.get_mut(chunk)?;
        entry.read_at = self.clock.monotonic();
        blocks.clone().all(|block| entry.filled.contains(block)).then_some(true)
    }

    /// Verified blocks and their CRC. What turns out to be damaged is forgotten, so that it is filled again.
    pub(crate) async fn read(&self, chunk: Chunk, blocks: &Range<usize>) -> Option<(Bytes, u64)> {
        let directory = Arc::clone(&self.index.lock().entries.get(&chunk)?.directory);
        let (path, buffers, wanted) =
            (directory.path.clone(), self.buffers.clone(), blocks.clone());
        let read = move || {
            let len = chunk.len_of(&wanted);
            let mut buffer = buffers.take(len);
            let crc = chunk.read(&path, &wanted, buffer.as_mut())?;
            Ok::<_, Fault>((Bytes::from_owner(buffer).slice(..len), crc))
        };
        let intact = match directory.readers.run(read).await {
            Some(Ok(read)) => return Some(read),
            Some(Err(Fault::Unfilled(filled))) => filled,
            Some(Err(Fault::Missing)) => {
                count_error("missing");
                BlockSet::NONE
            }
            Some(Err(Fault::Corrupt)) => {
                count_error("corrupt");
                BlockSet::without(blocks)
            }
            Some(Err(Fault::Io(error))) => {
                self.index.lock().remove(&chunk, "failed");
                directory.record_error(&error);
                return None;
            }
            None => {
                count_error("slow");
                return None;
            }
        };
        self.index.lock().entry_in(&chunk, &directory)?.filled.intersect(intact);
        None
    }

    /// Announces that the caller is going to fill blocks. `None` if there is no room for them, or no need.
    pub(crate) fn begin_fill(self: &Arc<Self>, chunk: Chunk, blocks: Range<usize>) -> Option<Fill> {
        let mut index = self.index.lock();
        if index.n_available(&chunk, blocks.clone()) == blocks.len() {
            return None;
        }
        let directory = index.place(chunk, self.clock.monotonic())?;
        index.filling.entry(chunk).or_default().push(blocks.clone());
        Some(Fill { copies: Arc::clone(self), directory, chunk, blocks, is_written: false })
    }

    /// Drops the copy of a write, for when it may have been filled from damaged memory.
    pub(crate) fn discard(&self, stripes: &Stripes) {
        for chunk in Chunk::all(stripes) {
            self.index.lock().remove(&chunk, "failed");
        }
    }

    /// Removes up to `max` files that have left the index. Blocks.
    fn empty_trash(&self, directory: &Arc<Directory>, max: usize) {
        for chunk in std::iter::from_fn(|| directory.state.lock().trash.pop()).take(max) {
            let is_back = self.index.lock().entry_in(&chunk, directory).is_some();
            if !is_back
                && let Err(error) = std::fs::remove_file(directory.path.join(chunk.file_name()))
                && error.kind() != io::ErrorKind::NotFound
            {
                directory.record_error(&error);
            }
        }
    }
}

fn count_error(reason: &'static str) {
    metrics::counter!("lakeport_local_copy_errors_total", "reason" => reason).increment(1);
}

/// Blocks on their way into a copy. Other readers wait for them until this is dropped.
pub(crate) struct Fill {
    copies: Arc<LocalCopies>,
    directory: Arc<Directory>,
    chunk: Chunk,
    blocks: Range<usize>,
    is_written: bool,
}

impl Fill {
    pub(crate) fn memory(&self) -> &Budget {
        &self.directory.fill_memory
    }

    /// Queues the verified bytes of the blocks for the drive.
    pub(crate) fn finish(mut self, pieces: Vec<Bytes>, memory: Share) {
        let directory = Arc::clone(&self.directory);
        directory.writers.submit(move || {
            let (result, directory) = (self.write(&pieces), Arc::clone(&self.directory));
            self.is_written = result.is_ok();
            drop((self, pieces, memory));
            if let Err(error) = result {
                directory.record_error(&error);
            }
        });
    }

    fn write(&self, pieces: &[Bytes]) -> io::Result<()> {
        let len = self.chunk.len_of(&self.blocks);
        if pieces.iter().map(Bytes::len).sum::<usize>() != len {
            return Err(io::Error::other("the fetched bytes don't match their blocks"));
        }
        self.copies.empty_trash(&self.directory, REMOVALS_PER_FILL);
        let keep_free = self.directory.state.lock().keep_free_bytes;
        let file = self.chunk.create(&self.directory.path, keep_free)?;
        let (mut buffer, mut at) = (self.copies.buffers.take(len), 0);
        for piece in pieces {
            buffer.as_mut()[at..at + piece.len()].copy_from_slice(piece);
            at += piece.len();
        }
        self.chunk.write(&file, &self.blocks, buffer.as_mut())?;
        metrics::counter!("lakeport_local_copy_written_bytes_total").increment(len as u64);
        Ok(())
    }
}

impl Drop for Fill {
    fn drop(&mut self) {
        let mut index = self.copies.index.lock();
        let fills = index.filling.entry(self.chunk).or_default();
        if let Some(at) = fills.iter().position(|blocks| *blocks == self.blocks) {
            fills.swap_remove(at);
        }
        let is_last = fills.is_empty();
        if is_last {
            index.filling.remove(&self.chunk);
        }
        match index.entry_in(&self.chunk, &self.directory) {
            Some(entry) if self.is_written => entry.filled.insert(self.blocks.clone()),
            Some(entry) if is_last && entry.filled == BlockSet::NONE => {
                index.remove(&self.chunk, "failed");
            }
            Some(_) => {}
            // It was evicted meanwhile, and the write may have created its file again.
            None => self.directory.state.lock().trash.push(self.chunk),
        }
        drop(index);
        self.copies.fill_ended.notify_waiters();
    }
}
