use super::extent_map::ExtentMap;
use super::rows::{SegmentRow, SegmentUse};
use super::segments::{Census, Segments};
use crate::extent::ExtentRecord;
use lakeport_types::ShardId;
use std::collections::{BTreeMap, BTreeSet};

/// A shard, and the number of an attempt to write it.
pub(super) type AttemptId = (ShardId, u64);

#[derive(Default)]
pub(super) struct State {
    pub(super) segments: Segments,
    /// Attempts that are not finished, by shard and number. One that is finished leaves when its
    /// rows are there: who looks here first, and then for the rows, does not miss it.
    pub(super) open: BTreeMap<AttemptId, OpenAttempt>,
    /// Keys staged for attempts that were given up. They go with the next change.
    pub(super) unneeded: Vec<Vec<u8>>,
    /// Segments in which an attempt ended that maintenance has not heard of.
    ended: BTreeSet<SegmentUse>,
}

#[derive(Default)]
pub(super) struct OpenAttempt {
    pub(super) extents: Vec<ExtentRecord>,
    /// Keys staged in the store for its sake: of those of its extents that a mark has passed, and
    /// of tombstones.
    pub(super) staged: BTreeSet<Vec<u8>>,
    /// A delete came in between.
    pub(super) deleted_by: Option<u64>,
}

/// What is asked and told without the store. It may be done anywhere.
impl ExtentMap {
    /// Makes a segment known. Its row is stored with the first change that touches it.
    pub(crate) fn add_segment(&self, number: u32, row: SegmentRow) {
        self.state.lock().segments.insert(number, row);
    }

    /// The row of a segment in a certain use.
    pub(crate) fn segment(&self, segment: SegmentUse) -> Option<SegmentRow> {
        let (number, incarnation) = segment;
        let row = self.state.lock().segments.get(number).copied();
        row.filter(|row| row.incarnation == incarnation)
    }

    /// Takes the stored rows of all segments into memory.
    pub(crate) fn set_segments(&self, rows: BTreeMap<u32, SegmentRow>) {
        self.state.lock().segments.load(rows);
    }

    /// Looks at the rows of the segments, under the lock: briefly.
    pub(crate) fn with_segments<T>(&self, look: impl FnOnce(&Segments) -> T) -> T {
        look(&self.state.lock().segments)
    }

    /// Sums over the segments. Waits for nobody.
    pub(crate) fn census(&self) -> Census {
        self.sums.read()
    }

    /// Segments in which an attempt ended since the last call. What did not become live there is
    /// dead from then on, and no count of the segment tells.
    pub(crate) fn take_ended(&self) -> BTreeSet<SegmentUse> {
        std::mem::take(&mut self.state.lock().ended)
    }

    /// Begins an attempt to write a shard; `false` when there are `limit` already.
    pub(crate) fn begin(&self, shard: ShardId, instance: u64, limit: usize) -> bool {
        let mut state = self.state.lock();
        if state.open.len() >= limit {
            return false;
        }
        state.open.insert((shard, instance), OpenAttempt::default());
        true
    }

    /// An extent of an attempt is written, though not yet durable.
    pub(crate) fn extent_written(&self, record: ExtentRecord) {
        let mut state = self.state.lock();
        if let Some(open) = state.open.get_mut(&(record.shard, record.instance)) {
            open.extents.push(record);
        }
    }

    /// Where the extents of an attempt lie.
    pub(crate) fn uses_of(&self, shard: ShardId, instance: u64) -> BTreeSet<SegmentUse> {
        let state = self.state.lock();
        let open = state.open.get(&(shard, instance));
        let extents = open.map_or(&[][..], |open| &open.extents);
        extents.iter().map(use_of).collect()
    }

    /// Gives up an attempt that has no trailer on the drive. What is staged for it goes with the
    /// next change, or with the next start, which drops what has no trailer.
    pub(crate) fn abandon(&self, shard: ShardId, instance: u64) {
        let mut state = self.state.lock();
        let unneeded = state.staged_only_by((shard, instance));
        state.unneeded.extend(unneeded);
        state.end((shard, instance));
    }
}

impl State {
    pub(super) fn open_attempts(&self, shard: ShardId) -> impl Iterator<Item = &OpenAttempt> {
        let range = (shard, 0)..=(shard, u64::MAX);
        self.open.range(range).map(|(_, open)| open)
    }

    /// What is staged for an attempt and for no other: a tombstone may be staged for several.
    pub(super) fn staged_only_by(&self, id: AttemptId) -> Vec<Vec<u8>> {
        let Some(attempt) = self.open.get(&id) else {
            return Vec::new();
        };
        let is_shared = |key: &&Vec<u8>| {
            let mut all = self.open.range((id.0, 0)..=(id.0, u64::MAX));
            all.any(|(other, open)| *other != id && open.staged.contains(*key))
        };
        let keys = attempt.staged.iter().filter(|key| !is_shared(key));
        keys.cloned().collect()
    }

    /// Tells the attempts that a tombstone deletes of it, and returns them.
    pub(super) fn note_delete(&mut self, shards: &[ShardId], tombstone: u64) -> Vec<AttemptId> {
        let mut deleted = Vec::new();
        for shard in shards {
            for (id, open) in self.open.range_mut((*shard, 0)..=(*shard, tombstone)) {
                open.deleted_by = open.deleted_by.max(Some(tombstone));
                deleted.push(*id);
            }
        }
        deleted
    }

    /// Forgets an attempt that came to its end, whatever that was.
    pub(super) fn end(&mut self, id: AttemptId) {
        if let Some(open) = self.open.remove(&id) {
            self.ended.extend(open.extents.iter().map(use_of));
        }
    }
}

pub(super) fn use_of(record: &ExtentRecord) -> SegmentUse {
    (record.location.segment, record.location.incarnation)
}
