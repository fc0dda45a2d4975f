use super::change::Change;
use super::extent_map::ExtentMap;
use super::memory::{State, use_of};
use super::rows::{SegmentStatus, SegmentUse};
use crate::error::Error;
use crate::extent::ExtentRecord;
use crate::keys;
use lakeport_types::ShardId;

/// A point in a segment up to which all is known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    pub(crate) used: SegmentUse,
    /// Every extent before it is durable and settled.
    pub(crate) upto: u64,
    /// Where the last extent ends.
    pub(crate) end: u64,
    pub(crate) sealed: bool,
    /// What was given back between the extents, and behind the last.
    pub(crate) gaps: u64,
    pub(crate) trimmed: u64,
}

impl Mark {
    fn passes(&self, extent: &ExtentRecord) -> bool {
        use_of(extent) == self.used && extent.location.offset < self.upto
    }
}

impl ExtentMap {
    /// Notes that a start need not look before a point of a segment any more. Extents before it
    /// that belong to shards being written are staged in the same batch.
    pub(crate) fn mark(&self, mark: Mark) -> Result<(), Error> {
        let guard = self.guard.lock();
        let unstaged = self.state.lock().unstaged_before(&mark);
        let mut change = Change::new(self, &guard);
        for (_, key, value) in &unstaged {
            change.batch.put(keys::STAGED, key, value);
        }
        if let Some(row) = change.segment(mark.used) {
            row.mark = row.mark.max(mark.upto);
            row.used = row.used.max(mark.end);
            row.gaps = row.gaps.max(mark.gaps);
            row.trimmed = row.trimmed.max(mark.trimmed);
            if mark.sealed {
                row.status = SegmentStatus::Sealed;
            }
        }
        change.commit()?;
        let mut state = self.state.lock();
        for (id, key, _) in unstaged {
            // One given up meanwhile leaves its rows to the next start.
            if let Some(open) = state.open.get_mut(&id) {
                open.staged.insert(key);
            }
        }
        Ok(())
    }
}

/// An extent to be staged: of which attempt, under which key, and its row.
type Unstaged = ((ShardId, u64), Vec<u8>, Vec<u8>);

impl State {
    /// Extents of shards being written that a mark passes and that are not staged yet.
    fn unstaged_before(&self, mark: &Mark) -> Vec<Unstaged> {
        let mut found = Vec::new();
        for (id, open) in &self.open {
            for extent in open.extents.iter().filter(|extent| mark.passes(extent)) {
                let key = keys::staged(extent);
                if !open.staged.contains(&key) {
                    found.push((*id, key, extent.to_bytes()));
                }
            }
        }
        found
    }
}
