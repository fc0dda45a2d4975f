use super::tail::{Tail, size};
use crate::blocking::blocking;
use crate::format::{StoredEntry, decode_entry, encode_entry, encode_log_id};
use crate::keys::{self, MetaTag};
use crate::types::{Entry, LogId, Vote};
use lakeport_kv::{Direction, Kv, Rows, WriteBatch};
use lakeport_metadata::Plane;
use parking_lot::Mutex;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

pub(crate) struct GroupLog {
    plane: Plane,
    rows: Arc<dyn Rows>,
    state: Mutex<State>,
}

/// What is known of a log without reading it.
#[derive(Default)]
pub(super) struct State {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The commit mark has moved since it was last written.
    pub(super) committed_moved: bool,
    pub(super) purged: Option<LogId>,
    /// Index of the first entry of a log of which nothing was purged: 0, except in openraft's suite.
    pub(super) begin: u64,
    /// The last entry, or the last one purged.
    pub(super) last: Option<LogId>,
    pub(super) last_log_bytes: u64,
    pub(super) tail: Tail,
}

impl State {
    fn next_index(&self) -> u64 {
        self.last.map_or(0, |id| id.index + 1)
    }

    fn first_index(&self) -> u64 {
        self.purged.map_or(self.begin, |id| id.index + 1)
    }
}

impl GroupLog {
    pub(super) fn new(plane: Plane, kv: &dyn Kv, state: State) -> Arc<Self> {
        Arc::new(Self { plane, rows: kv.rows(keys::LOG), state: Mutex::new(state) })
    }

    pub(crate) fn plane(&self) -> Plane {
        self.plane
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.state.lock().vote
    }

    pub(super) fn set_vote(&self, vote: Vote) {
        self.state.lock().vote = Some(vote);
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        self.state.lock().committed
    }

    /// Moves the commit mark. It is written along with the next append: nothing depends on it but
    /// how much a start re-applies before it hears of a leader.
    pub(super) fn set_committed(&self, committed: Option<LogId>) {
        let mut state = self.state.lock();
        state.committed = committed;
        state.committed_moved = true;
    }

    /// The last purged log id, and the last one there is.
    pub(crate) fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        let state = self.state.lock();
        (state.purged, state.last)
    }

    /// About how many bytes of entries lie in the log behind an index that is in it.
    pub(crate) fn bytes_after(&self, index: u64) -> io::Result<u64> {
        let last = self.state.lock().last_log_bytes;
        let entry = self.read_stored(index, index + 1, usize::MAX)?.pop();
        Ok(entry.map_or(0, |e| last.saturating_sub(e.log_bytes)))
    }

    /// Makes entries readable and returns what has to be written for them. Fails without a change
    /// if they do not continue the log.
    pub(crate) fn stage(&self, entries: Vec<Entry>) -> io::Result<(WriteBatch, Option<LogId>)> {
        let mut state = self.state.lock();
        let begin = match (state.last, entries.first()) {
            (None, Some(first)) => first.log_id.index,
            _ => state.begin,
        };
        let first = state.last.map_or(begin, |id| id.index + 1);
        for (next, entry) in (first..).zip(&entries) {
            if entry.log_id.index != next || Some(entry.log_id) <= state.last {
                return Err(io::Error::other(format!(
                    "{}: entry {} does not continue the log at {next}",
                    self.plane, entry.log_id
                )));
            }
        }
        state.begin = begin;
        let mut batch = WriteBatch::new();
        for entry in entries {
            let log_id = entry.log_id;
            let (bytes, log_bytes) = encode_entry(self.plane, &entry, state.last_log_bytes);
            batch.put(keys::LOG, keys::log(self.plane, log_id.index), bytes);
            state.last_log_bytes = log_bytes;
            state.last = Some(log_id);
            state.tail.push(StoredEntry { entry, log_bytes });
        }
        self.stage_committed(&mut state, &mut batch);
        Ok((batch, state.last))
    }

    fn stage_committed(&self, state: &mut State, batch: &mut WriteBatch) {
        if let Some(committed) = state.committed.filter(|_| state.committed_moved) {
            let tag = MetaTag::Committed;
            let bytes = encode_log_id(self.plane, tag, &committed);
            batch.put(keys::META, keys::meta(self.plane, tag), bytes);
            state.committed_moved = false;
        }
    }

    /// Notes that a batch staged before is flushed up to `id`.
    pub(super) fn flushed(&self, id: &LogId) {
        self.state.lock().tail.flushed(id);
    }

    /// Forgets the entries behind `keep` and returns what has to be written for that.
    pub(super) fn stage_truncate(&self, keep: Option<LogId>) -> io::Result<WriteBatch> {
        let next = keep.map_or(0, |id| id.index + 1);
        let mut batch = WriteBatch::new();
        if self.state.lock().next_index() <= next {
            return Ok(batch);
        }
        // The new end is an entry that is kept, or what was purged.
        let kept = match keep {
            Some(id) => self.read_stored(id.index, id.index + 1, usize::MAX)?.pop(),
            None => None,
        };
        let mut state = self.state.lock();
        if kept.is_none() && next > state.first_index() {
            return Err(self.hole(next - 1));
        }
        state.last = kept.as_ref().map(|e| e.entry.log_id).or(state.purged);
        state.last_log_bytes = kept.map_or(0, |e| e.log_bytes);
        state.tail.truncate(next);
        let from = keys::log(self.plane, next);
        let to = keys::after(&keys::prefix(self.plane)).expect("a plane is no 255");
        batch.delete_range(keys::LOG, from, to);
        Ok(batch)
    }

    /// Forgets the entries up to `upto` and returns what has to be written for that.
    pub(super) fn stage_purge(&self, upto: LogId) -> WriteBatch {
        let mut state = self.state.lock();
        let mut batch = WriteBatch::new();
        if state.purged >= Some(upto) {
            return batch;
        }
        state.purged = Some(upto);
        if state.last < Some(upto) {
            state.last = Some(upto);
        }
        state.tail.purge(upto.index);
        let from = keys::log(self.plane, 0);
        batch.delete_range(keys::LOG, from, keys::log(self.plane, upto.index + 1));
        let bytes = encode_log_id(self.plane, MetaTag::Purged, &upto);
        batch.put(keys::META, keys::meta(self.plane, MetaTag::Purged), bytes);
        batch
    }

    /// Reads entries of `from..to` in order, as far as the log has them, and stops behind
    /// `bytes_max`, but not before the first. Fails on a damaged entry or a hole.
    pub(crate) fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let stored = self.read_stored(from, to, bytes_max)?;
        Ok(stored.into_iter().map(|e| e.entry).collect())
    }

    fn read_stored(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<StoredEntry>> {
        let (from, to, tail_first, mut newest) = {
            let state = self.state.lock();
            let from = from.max(state.first_index());
            let to = to.min(state.next_index());
            let tail_first = state.tail.first_index().unwrap_or(u64::MAX);
            let newest: Vec<_> = state.tail.range(from, to).cloned().collect();
            (from, to, tail_first, newest)
        };
        let mut out = Vec::new();
        let mut bytes = 0;
        if from < to.min(tail_first) {
            blocking(|| self.read_rows(from, to.min(tail_first), bytes_max, &mut bytes, &mut out))?;
            if bytes >= bytes_max {
                return Ok(out);
            }
        }
        if let Some(n) = newest.iter().position(|e| {
            bytes += size(&e.entry);
            bytes >= bytes_max
        }) {
            newest.truncate(n + 1);
        }
        out.append(&mut newest);
        Ok(out)
    }

    /// Reads entries from the store. Some at the beginning may have been purged since.
    fn read_rows(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
        bytes: &mut usize,
        out: &mut Vec<StoredEntry>,
    ) -> io::Result<()> {
        let first = keys::log(self.plane, from);
        let end = keys::log(self.plane, to);
        let scan =
            self.rows.scan(Bound::Included(&first), Bound::Excluded(&end), Direction::Forward);
        let mut next = from;
        for row in scan {
            let (key, value) = row.map_err(io::Error::other)?;
            let index = keys::log_index(&key).ok_or_else(|| self.hole(next))?;
            if index != next {
                self.check_purged(next, index)?;
            }
            let entry = decode_entry(self.plane, index, &value)
                .map_err(|e| io::Error::other(format!("{}: entry {index}: {e}", self.plane)))?;
            *bytes += size(&entry.entry);
            out.push(entry);
            next = index + 1;
            if *bytes >= bytes_max {
                return Ok(());
            }
        }
        if next < to {
            self.check_purged(next, to)?;
        }
        Ok(())
    }

    /// Entries `from..to` were not found: fine only if they are purged.
    fn check_purged(&self, from: u64, to: u64) -> io::Result<()> {
        if self.state.lock().first_index() >= to {
            return Ok(());
        }
        Err(self.hole(from))
    }

    fn hole(&self, index: u64) -> io::Error {
        io::Error::other(format!("{}: entry {index} is missing", self.plane))
    }
}
