//! Disposable copies of shared files on the drives of the node that serves them (ADR 29).
//!
//! A copy holds the stored bytes of a write, so it is encrypted if its source is. It is found only through the object's
//! record, so it can't be served after that has gone. Whatever goes wrong here, the read continues from the shards. Heal,
//! scrub and replication never see a copy.

mod buffers;
mod chunk;
mod directory;
mod fill;
mod index;
mod maintain;

pub(crate) use chunk::{CHUNK_BYTES, Chunk};
pub(crate) use fill::Fill;
pub use maintain::{LocalCopyDrive, LocalCopySweep};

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
use quick_cache::sync::Cache;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The longest read from a copy: one huge page.
pub(crate) const READ_BYTES: usize = 2 << 20;
/// The longest wait for a drive, after which shards are read instead. A drive of shards counts as slow after the same time.
const WAIT_MAX: Duration = Duration::from_secs(2);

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
    /// The blocks that were recently read from shards.
    missed: Cache<Chunk, BlockSet>,
    buffers: Arc<Buffers>,
    clock: Arc<dyn Clock>,
}

impl LocalCopies {
    pub(crate) fn new(settings: &Settings, clock: Arc<dyn Clock>) -> Arc<Self> {
        let entries_max = settings.cache_bytes / 2 / ENTRY_BYTES;
        Arc::new(Self {
            index: Mutex::new(Index { entries_max, ..Index::default() }),
            missed: Cache::new(entries_max),
            buffers: Buffers::new(settings.prefetch_memory_bytes / 2),
            clock,
        })
    }

    /// Whether an object that this task opens now uses copies.
    pub(crate) fn is_wanted(&self) -> bool {
        IS_WANTED.try_with(|is_wanted| *is_wanted).unwrap_or(false)
            && self.index.lock().limit_bytes > 0
    }

    /// How many of the blocks, from the first on, are filled.
    pub(crate) fn n_available(&self, chunk: &Chunk, blocks: Range<usize>) -> usize {
        self.index.lock().n_available(chunk, blocks)
    }

    /// Whether all blocks of a write are filled.
    pub(crate) fn is_complete(&self, stripes: &Stripes) -> bool {
        Chunk::all(stripes)
            .all(|chunk| self.n_available(&chunk, 0..chunk.n_blocks()) == chunk.n_blocks())
    }

    /// Whether all of the blocks are filled. Asking counts as a use of their chunk.
    pub(crate) fn has(&self, chunk: &Chunk, blocks: &Range<usize>) -> bool {
        let mut index = self.index.lock();
        if let Some(entry) = index.entries.get_mut(chunk) {
            entry.read_at = self.clock.monotonic();
        }
        index.n_available(chunk, blocks.clone()) == blocks.len()
    }

    /// Verified blocks and their CRC. What turns out to be damaged is forgotten, so that it is filled again.
    pub(crate) async fn read(&self, chunk: Chunk, blocks: &Range<usize>) -> Option<(Bytes, u64)> {
        let directory = Arc::clone(&self.index.lock().entries.get(&chunk)?.directory);
        let path = directory.path.clone();
        let buffers = self.buffers.clone();
        let wanted = blocks.clone();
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
