use crate::format::StoredEntry;
use crate::types::{Entry, LogId, Payload};
use std::collections::VecDeque;

/// Flushed entries kept for the reads that follow at once: applying, and replication to followers
/// that keep up. The larger of what a group has in flight and what one replication read takes.
const TAIL_ENTRIES: usize = 4096;
const TAIL_BYTES: usize = 8 * 1024 * 1024;

/// The newest entries of a log: all that are not flushed, and some that are.
#[derive(Default)]
pub(super) struct Tail {
    entries: VecDeque<StoredEntry>,
    bytes: usize,
    /// Entries below this index are flushed.
    flushed_next: u64,
}

impl Tail {
    pub(super) fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|e| e.entry.log_id.index)
    }

    pub(super) fn push(&mut self, entry: StoredEntry) {
        self.bytes += size(&entry.entry);
        self.entries.push_back(entry);
    }

    /// Entries of an index range, as far as they are held.
    pub(super) fn range(&self, from: u64, to: u64) -> impl Iterator<Item = &StoredEntry> {
        let first = self.first_index().unwrap_or(u64::MAX);
        let skip = usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX);
        self.entries.iter().skip(skip).take_while(move |e| e.entry.log_id.index < to)
    }

    /// Drops the entries behind an index.
    pub(super) fn truncate(&mut self, next_index: u64) {
        while self.entries.back().is_some_and(|e| e.entry.log_id.index >= next_index) {
            let dropped = self.entries.pop_back().expect("just looked at");
            self.bytes -= size(&dropped.entry);
        }
        self.flushed_next = self.flushed_next.min(next_index);
    }

    /// Drops the entries up to an index.
    pub(super) fn purge(&mut self, upto: u64) {
        while self.first_index().is_some_and(|first| first <= upto) {
            self.pop_front();
        }
    }

    /// Notes that everything up to an entry is flushed, unless it was replaced meanwhile.
    pub(super) fn flushed(&mut self, id: &LogId) {
        let held = self.range(id.index, id.index + 1).next();
        if held.is_none_or(|e| e.entry.log_id == *id) {
            self.flushed_next = self.flushed_next.max(id.index + 1);
        }
        self.trim();
    }

    fn trim(&mut self) {
        while self.entries.len() > TAIL_ENTRIES || self.bytes > TAIL_BYTES {
            if self.first_index().is_none_or(|i| i >= self.flushed_next) {
                break;
            }
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        let dropped = self.entries.pop_front().expect("not empty");
        self.bytes -= size(&dropped.entry);
    }
}

/// About what an entry takes in memory.
pub(super) fn size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        Payload::Normal(batch) => batch.encoded().len(),
        Payload::Blank | Payload::Membership(_) => 0,
    };
    256 + payload
}
