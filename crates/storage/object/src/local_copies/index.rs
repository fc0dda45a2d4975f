//! Which chunks this node has, and which make way for new ones. It is only a hint: every read verifies what it finds.

use super::chunk::{BlockSet, Chunk};
use super::directory::Directory;
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A chunk that was read within this time is not replaced, so a scan that exceeds the limit does not evict its own start.
const PROTECTED_FOR: Duration = Duration::from_secs(15 * 60);
/// Chunks that one miss considers for replacement. The next miss continues from there.
const CANDIDATES: usize = 16;
/// Memory of an entry, with the slack of the tree.
pub(super) const ENTRY_BYTES: usize = 256;

pub(super) struct Entry {
    pub(super) directory: Arc<Directory>,
    /// All blocks for a file of an earlier run, until a read finds otherwise.
    pub(super) filled: BlockSet,
    pub(super) read_at: Duration,
}

#[derive(Default)]
pub(super) struct Index {
    pub(super) entries: BTreeMap<Chunk, Entry>,
    /// Blocks that are being fetched or written.
    pub(super) filling: HashMap<Chunk, Vec<Range<usize>>>,
    /// The one that got a chunk most recently is last.
    pub(super) directories: Vec<Arc<Directory>>,
    pub(super) used_bytes: u64,
    pub(super) limit_bytes: u64,
    pub(super) entries_max: usize,
    /// The last candidate for eviction. Chunks sort in random order, so a repeated scan does not always lose what it needs
    /// next, as it would with LRU.
    pub(super) hand: Option<Chunk>,
}

impl Index {
    /// How many of the blocks, from the first on, are filled or about to be.
    pub(super) fn n_available(&self, chunk: &Chunk, blocks: Range<usize>) -> usize {
        let Some(entry) = self.entries.get(chunk).filter(|e| !e.directory.readers.is_stalled())
        else {
            return 0;
        };
        let mut available = entry.filled;
        if let Some(ranges) = self.filling.get(chunk)
            && !entry.directory.writers.is_stalled()
        {
            available.insert(ranges.iter().cloned().flatten());
        }
        blocks.take_while(|block| available.contains(*block)).count()
    }

    pub(super) fn entry_in(&mut self, chunk: &Chunk, place: &Arc<Directory>) -> Option<&mut Entry> {
        self.entries.get_mut(chunk).filter(|entry| Arc::ptr_eq(&entry.directory, place))
    }

    /// Where blocks of a chunk may be written. Admits a new chunk if there is room, or if idle ones can make room.
    pub(super) fn place(&mut self, chunk: Chunk, now: Duration) -> Option<Arc<Directory>> {
        if let Some(entry) = self.entries.get_mut(&chunk) {
            entry.read_at = now;
            return entry.directory.is_writable().then(|| Arc::clone(&entry.directory));
        }
        if chunk.file_bytes() > self.limit_bytes {
            return None;
        }
        let mut found = self.take_room(chunk.file_bytes());
        for _ in 0..CANDIDATES {
            if found.is_some() {
                break;
            }
            let candidate = self.advance_hand()?;
            let entry = self.entries.get(&candidate)?;
            if now.saturating_sub(entry.read_at) >= PROTECTED_FOR && entry.directory.is_writable() {
                self.remove(&candidate, "replaced");
                found = self.take_room(chunk.file_bytes());
            }
        }
        self.insert(
            chunk,
            Entry { directory: found.clone()?, filled: BlockSet::NONE, read_at: now },
        );
        found
    }

    /// Whether the next misses would find a chunk to replace.
    pub(super) fn has_idle(&self, now: Duration) -> bool {
        let mut next = self.after(self.hand).chain(self.after(None)).take(4 * CANDIDATES);
        next.any(|chunk| now.saturating_sub(self.entries[&chunk].read_at) >= PROTECTED_FOR)
    }

    /// Drives that have room take turns.
    fn take_room(&mut self, bytes: u64) -> Option<Arc<Directory>> {
        if self.used_bytes + bytes > self.limit_bytes || self.entries.len() >= self.entries_max {
            return None;
        }
        let has_room = |d: &Arc<Directory>| d.is_writable() && d.state.lock().room_bytes >= bytes;
        let at = self.directories.iter().position(has_room)?;
        self.directories[at..].rotate_left(1);
        let directory = self.directories.last()?;
        let mut state = directory.state.lock();
        state.room_bytes = state.room_bytes.saturating_sub(bytes);
        Some(Arc::clone(directory))
    }

    pub(super) fn after(&self, chunk: Option<Chunk>) -> impl Iterator<Item = Chunk> {
        self.entries.range((chunk.map_or(Unbounded, Excluded), Unbounded)).map(|(chunk, _)| *chunk)
    }

    pub(super) fn advance_hand(&mut self) -> Option<Chunk> {
        let next = self.after(self.hand).next().or_else(|| self.after(None).next());
        self.hand = next;
        next
    }

    /// Adds a chunk that is not in the index.
    pub(super) fn insert(&mut self, chunk: Chunk, entry: Entry) {
        self.used_bytes += chunk.file_bytes();
        entry.directory.state.lock().used_bytes += chunk.file_bytes();
        self.entries.insert(chunk, entry);
    }

    /// Forgets a chunk, and queues its file for removal.
    pub(super) fn remove(&mut self, chunk: &Chunk, reason: &'static str) {
        let Some(entry) = self.entries.remove(chunk) else {
            return;
        };
        metrics::counter!("lakeport_local_copy_removed_total", "reason" => reason).increment(1);
        self.used_bytes -= chunk.file_bytes();
        let mut state = entry.directory.state.lock();
        state.used_bytes -= chunk.file_bytes();
        state.room_bytes += chunk.file_bytes();
        state.trash.push(*chunk);
    }
}
