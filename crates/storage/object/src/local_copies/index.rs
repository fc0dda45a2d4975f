//! Which chunks this node has, and which make way for new ones. It is only a hint: every read verifies what it finds.

use super::chunk::{BlockSet, Chunk, TABLE_BYTES};
use super::directory::Directory;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A chunk that was read within this time is not replaced, so a scan that exceeds the limit does not evict its own start.
const PROTECTED_FOR: Duration = Duration::from_secs(15 * 60);
/// Chunks that one miss considers for replacement. The next miss continues from there.
const CANDIDATES: usize = 16;
/// Memory of an entry, with the slack of the tree, and of the record of one missed chunk.
pub(super) const ENTRY_BYTES: usize = 512;

pub(super) struct Entry {
    pub(super) directory: Arc<Directory>,
    /// All blocks for a file of an earlier run, until a read finds otherwise.
    pub(super) filled: BlockSet,
    /// Blocks that are being fetched or written.
    pub(super) filling: BlockSet,
    /// The space of both.
    pub(super) bytes: u64,
    pub(super) read_at: Duration,
}

#[derive(Default)]
pub(super) struct Index {
    pub(super) entries: BTreeMap<Chunk, Entry>,
    pub(super) n_fills: usize,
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
    /// How many of the blocks, from the first on, are filled.
    pub(super) fn n_available(&self, chunk: &Chunk, blocks: Range<usize>) -> usize {
        let Some(entry) = self.entries.get(chunk).filter(|e| !e.directory.readers.is_stalled())
        else {
            return 0;
        };
        blocks.take_while(|block| entry.filled.contains(*block)).count()
    }

    pub(super) fn entry_in(&mut self, chunk: &Chunk, place: &Arc<Directory>) -> Option<&mut Entry> {
        self.entries.get_mut(chunk).filter(|entry| Arc::ptr_eq(&entry.directory, place))
    }

    /// Charges for blocks that are about to be filled, if there is room or idle chunks can make room. Returns where they go, and
    /// the charge. `None` also if all of them are filled or being filled.
    pub(super) fn place(
        &mut self,
        chunk: Chunk,
        blocks: &Range<usize>,
        now: Duration,
    ) -> Option<(Arc<Directory>, u64)> {
        let entry = self.entries.get(&chunk);
        let is_new = |block: &usize| {
            entry.is_none_or(|e| !e.filled.contains(*block) && !e.filling.contains(*block))
        };
        let added = (blocks.clone().filter(is_new).count() * lakeport_checksum::BLOCK) as u64;
        let old = entry.map_or(0, |entry| entry.bytes);
        let bytes = (old.max(TABLE_BYTES as u64) + added).min(chunk.file_bytes());
        if added == 0
            || bytes > self.limit_bytes
            || entry.is_some_and(|e| !e.directory.is_writable())
        {
            return None;
        }
        let mut found = self.find_room(&chunk, bytes - old);
        for _ in 0..CANDIDATES {
            if found.is_some() {
                break;
            }
            let candidate = self.advance_hand()?;
            let entry = self.entries.get(&candidate)?;
            if now.saturating_sub(entry.read_at) >= PROTECTED_FOR && entry.directory.is_writable() {
                self.remove(&candidate, "replaced");
                found = self.find_room(&chunk, bytes - old);
            }
        }
        let directory = found?;
        self.entry(chunk, &directory, now).filling.insert(blocks.clone());
        self.resize(&chunk, bytes);
        Some((directory, bytes - old))
    }

    /// Whether the next misses would find a chunk to replace.
    pub(super) fn has_idle(&self, now: Duration) -> bool {
        let mut next = self.after(self.hand).chain(self.after(None)).take(4 * CANDIDATES);
        next.any(|chunk| now.saturating_sub(self.entries[&chunk].read_at) >= PROTECTED_FOR)
    }

    /// Drives that have room take turns at new chunks.
    fn find_room(&mut self, chunk: &Chunk, bytes: u64) -> Option<Arc<Directory>> {
        let has_room = |d: &Arc<Directory>| d.is_writable() && d.state.lock().room_bytes >= bytes;
        match self.entries.get(chunk) {
            _ if self.used_bytes + bytes > self.limit_bytes => None,
            Some(entry) => Some(Arc::clone(&entry.directory)).filter(has_room),
            None if self.entries.len() >= self.entries_max => None,
            None => {
                let at = self.directories.iter().position(has_room)?;
                self.directories[at..].rotate_left(1);
                self.directories.last().cloned()
            }
        }
    }

    pub(super) fn after(&self, chunk: Option<Chunk>) -> impl Iterator<Item = Chunk> {
        self.entries.range((chunk.map_or(Unbounded, Excluded), Unbounded)).map(|(chunk, _)| *chunk)
    }

    pub(super) fn advance_hand(&mut self) -> Option<Chunk> {
        let next = self.after(self.hand).next().or_else(|| self.after(None).next());
        self.hand = next;
        next
    }

    /// The entry of a chunk, or a new and empty one.
    pub(super) fn entry(
        &mut self,
        chunk: Chunk,
        directory: &Arc<Directory>,
        read_at: Duration,
    ) -> &mut Entry {
        let directory = Arc::clone(directory);
        let none = BlockSet::NONE;
        self.entries.entry(chunk).or_insert(Entry {
            directory,
            filled: none,
            filling: none,
            bytes: 0,
            read_at,
        })
    }

    /// Sets the space that a chunk is charged for.
    pub(super) fn resize(&mut self, chunk: &Chunk, bytes: u64) {
        if let Some(entry) = self.entries.get_mut(chunk) {
            let old = std::mem::replace(&mut entry.bytes, bytes);
            self.used_bytes = self.used_bytes - old + bytes;
            let mut state = entry.directory.state.lock();
            state.used_bytes = state.used_bytes - old + bytes;
            state.room_bytes = (state.room_bytes + old).saturating_sub(bytes);
        }
    }

    /// Forgets a chunk, and queues its file for removal.
    pub(super) fn remove(&mut self, chunk: &Chunk, reason: &'static str) {
        self.resize(chunk, 0);
        if let Some(entry) = self.entries.remove(chunk) {
            metrics::counter!("lakeport_local_copy_removed_total", "reason" => reason).increment(1);
            entry.directory.state.lock().trash.push(*chunk);
        }
    }
}
