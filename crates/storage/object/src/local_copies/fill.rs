//! Which blocks enter a copy, and their way to its drive. No client waits for that.

use super::chunk::{BlockSet, Chunk};
use super::directory::Directory;
use super::{LocalCopies, WAIT_MAX};
use crate::memory::Share;
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Replaced files that a fill removes before it creates its own.
const REMOVALS_PER_FILL: usize = 16;
/// Fills in progress. One that waits for its drive takes about a kilobyte.
const FILLS_MAX: usize = 16_384;

/// Blocks on their way into a copy, which is charged for them already.
pub(crate) struct Fill {
    copies: Arc<LocalCopies>,
    directory: Arc<Directory>,
    chunk: Chunk,
    blocks: Range<usize>,
    charged_bytes: u64,
    is_written: bool,
}

impl LocalCopies {
    /// Notes that blocks were missed. Returns a fill if they were missed before or are prepared, and there is room for them.
    pub(crate) fn begin_fill(
        self: &Arc<Self>,
        chunk: Chunk,
        blocks: Range<usize>,
        is_prepared: bool,
    ) -> Option<Fill> {
        let mut index = self.index.lock();
        let mut missed = self.missed.get(&chunk).unwrap_or(BlockSet::NONE);
        let is_repeated = blocks.clone().all(|block| missed.contains(block));
        missed.insert(blocks.clone());
        self.missed.insert(chunk, missed);
        if !(is_repeated || is_prepared) || index.n_fills >= FILLS_MAX {
            return None;
        }
        let (directory, charged_bytes) = index.place(chunk, &blocks, self.clock.monotonic())?;
        index.n_fills += 1;
        metrics::gauge!("lakeport_local_copy_fills").set(index.n_fills as f64);
        Some(Fill {
            copies: Arc::clone(self),
            directory,
            chunk,
            blocks,
            charged_bytes,
            is_written: false,
        })
    }
}

impl Fill {
    pub(crate) fn try_memory(&self) -> Option<Share> {
        self.directory.fill_memory.try_take(self.chunk.len_of(&self.blocks))
    }

    /// Waits for as long as the drive works.
    pub(crate) async fn memory(&self) -> Option<Share> {
        let len = self.chunk.len_of(&self.blocks);
        let directory = &self.directory;
        directory.fill_memory.take_in_turn(len, WAIT_MAX, || directory.is_writable()).await.ok()
    }

    /// Queues the verified bytes of the blocks for the drive.
    pub(crate) fn finish(mut self, pieces: Vec<Bytes>, memory: Share) {
        let directory = Arc::clone(&self.directory);
        directory.writers.submit(move || {
            let result = self.write(&pieces);
            let directory = Arc::clone(&self.directory);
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
        let file = self.chunk.create(&self.directory.path, keep_free + len as u64)?;
        let mut buffer = self.copies.buffers.take(len);
        let mut at = 0;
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
        index.n_fills -= 1;
        metrics::gauge!("lakeport_local_copy_fills").set(index.n_fills as f64);
        let Some(entry) = index.entry_in(&self.chunk, &self.directory) else {
            // It was evicted meanwhile, and the write may have created its file again.
            return self.directory.state.lock().trash.push(self.chunk);
        };
        entry.filling.intersect(BlockSet::without(&self.blocks));
        if self.is_written {
            entry.filled.insert(self.blocks.clone());
        } else if [entry.filled, entry.filling] == [BlockSet::NONE; 2] {
            index.remove(&self.chunk, "failed");
        } else {
            let bytes = entry.bytes.saturating_sub(self.charged_bytes);
            index.resize(&self.chunk, bytes);
        }
    }
}
