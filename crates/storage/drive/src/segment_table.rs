//! The segments that are in memory, and with them the open files of a drive.
//!
//! A segment that is not sealed is *held*: its file stays open from its creation until its last
//! flush has succeeded, so closing a file can never lose a write error. So is one that is being
//! released. A sealed segment is only a row of the extent map. It gets an entry here when it is used,
//! and the least recently used entries are dropped, which closes their files.

use crate::drive::Drive;
use crate::error::Error;
use crate::map::{SegmentStatus, SegmentUse};
use crate::segment::{Phase, Pin, Segment, SegmentHeader, file_name};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

#[derive(Default)]
pub(crate) struct SegmentTable {
    entries: Mutex<Entries>,
    next_number: AtomicU32,
}

#[derive(Default)]
struct Entries {
    held: BTreeMap<u32, Arc<Segment>>,
    /// With the tick of their last use.
    cached: HashMap<u32, (u64, Arc<Segment>)>,
    by_tick: BTreeMap<u64, u32>,
    tick: u64,
}

impl Entries {
    fn cache(&mut self, segment: Arc<Segment>) {
        self.tick += 1;
        self.by_tick.insert(self.tick, segment.number());
        self.cached.insert(segment.number(), (self.tick, segment));
    }

    fn uncache(&mut self, number: u32) -> Option<Arc<Segment>> {
        let (tick, segment) = self.cached.remove(&number)?;
        self.by_tick.remove(&tick);
        Some(segment)
    }
}

impl SegmentTable {
    /// Keeps a segment, with its file open, until it is removed or handed to [`Self::let_go`].
    pub(crate) fn hold(&self, segment: Arc<Segment>) {
        let mut entries = self.entries.lock();
        entries.uncache(segment.number());
        entries.held.insert(segment.number(), segment);
    }

    /// Allows the file of a held segment to be closed. It must be sealed.
    pub(crate) fn let_go(&self, segment: &Arc<Segment>) {
        let mut entries = self.entries.lock();
        let held = entries.held.get(&segment.number());
        if held.is_some_and(|held| Arc::ptr_eq(held, segment)) {
            entries.held.remove(&segment.number());
            entries.cache(segment.clone());
        }
    }

    pub(crate) fn remove(&self, number: u32) {
        let mut entries = self.entries.lock();
        entries.held.remove(&number);
        entries.uncache(number);
    }

    pub(crate) fn held(&self, segment: SegmentUse) -> Option<Arc<Segment>> {
        let (number, incarnation) = segment;
        let entries = self.entries.lock();
        let found = entries.held.get(&number);
        found.filter(|s| s.incarnation() == incarnation).cloned()
    }

    /// Finds or loads a segment and applies `take` to it, all under the lock: a release that takes
    /// the segment out of the table afterwards sees a pin made by `take`.
    fn find<T>(
        &self,
        segment: SegmentUse,
        load: impl FnOnce() -> Option<Arc<Segment>>,
        take: impl FnOnce(&Arc<Segment>) -> T,
    ) -> Option<T> {
        let (number, incarnation) = segment;
        let mut entries = self.entries.lock();
        let segment = match entries.held.get(&number) {
            Some(held) => held.clone(),
            None => {
                let segment = entries.uncache(number).or_else(load)?;
                entries.cache(segment.clone());
                segment
            }
        };
        (segment.incarnation() == incarnation).then(|| take(&segment))
    }

    /// Drops the least recently used sealed segments beyond `limit`. One that is in use stays, so
    /// that there is never a second entry for it, whose pins a release would miss.
    fn trim(&self, limit: usize) {
        let mut entries = self.entries.lock();
        let excess = entries.cached.len().saturating_sub(limit);
        let is_idle = |number: &u32| Arc::strong_count(&entries.cached[number].1) == 1;
        let oldest = entries.by_tick.values().copied();
        let idle: Vec<u32> = oldest.filter(is_idle).take(excess).collect();
        let dropped: Vec<_> = idle.into_iter().map(|n| entries.uncache(n)).collect();
        drop(entries);
        drop(dropped);
    }

    pub(crate) fn unsealed(&self) -> Vec<Arc<Segment>> {
        let entries = self.entries.lock();
        let unsealed = entries.held.values().filter(|s| s.phase() != Phase::Sealed);
        unsealed.cloned().collect()
    }

    /// A number is in use by a file on the drive, whatever is in it.
    pub(crate) fn note_number(&self, number: u32) {
        let next = number.saturating_add(1);
        self.next_number.fetch_max(next, Ordering::Relaxed);
    }

    pub(crate) fn free_number(&self) -> u32 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }
}

impl Drive {
    /// A segment in a certain use. If it is sealed, its file may not be open.
    pub(crate) fn segment(&self, used: SegmentUse) -> Option<Arc<Segment>> {
        self.segments.find(used, || self.load_sealed(used), Arc::clone)
    }

    /// As [`Self::segment`], and keeps the segment's bytes in place for a reader.
    pub(crate) fn pin_segment(&self, used: SegmentUse) -> Option<Pin> {
        self.segments.find(used, || self.load_sealed(used), Segment::pin)
    }

    /// A release marks the row before it empties the table, so nothing is loaded behind its back.
    fn load_sealed(&self, used: SegmentUse) -> Option<Arc<Segment>> {
        let row = self.map.segment(used)?;
        let header =
            SegmentHeader { number: used.0, incarnation: used.1, len: self.sizes.segment_bytes };
        (row.status == SegmentStatus::Sealed).then(|| Segment::unopened(header, row.used))
    }

    /// Opens a segment's file unless it is open. Returns `false`, and tells the audit, if the file is
    /// missing or has the wrong length. Cancel safe.
    ///
    /// The header is not read, which saves a seek: what is read from the wrong file fails its hash.
    /// Whoever changes a sealed segment calls [`Self::open_to_reclaim`].
    pub(crate) async fn open_file(&self, segment: &Segment) -> Result<bool, Error> {
        let opening = segment.handle.get_or_try_init(|| async {
            self.close_idle_files();
            match self.device.open(&file_name(segment.number())).await {
                Ok(Some((file, len))) if len == segment.header.len => Ok(file),
                Ok(_) => Err(None),
                Err(error) => Err(Some(error)),
            }
        });
        match opening.await {
            Ok(_) => Ok(true),
            Err(Some(error)) => Err(error),
            Err(None) => {
                self.audit.lock().suspect = Some(segment.number());
                Ok(false)
            }
        }
    }

    /// Closes files of sealed segments until the drive is within its share of the process's limit.
    pub(crate) fn close_idle_files(&self) {
        self.segments.trim(self.device.idle_file_limit());
    }
}
