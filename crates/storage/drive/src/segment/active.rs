use super::FIRST_EXTENT;
use super::flush::GroupFlush;
use super::pages::SegmentHeader;
use crate::device::Device;
use crate::error::Error;
use crate::extent::{ExtentRecord, Location};
use crate::file_handle::FileHandle;
use lakeport_env::{ALIGN, FileId, round_up};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::{Notify, OnceCell};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Extents are appended.
    Active,
    /// No more extents; the directory is not written yet.
    Closed,
    /// Directory and footer are durable.
    Sealed,
}

/// A segment in use. Space is reserved under a short lock; writes into reserved space run in
/// parallel and complete in any order.
pub(crate) struct Segment {
    pub(crate) header: SegmentHeader,
    /// Open from the start unless the segment is sealed; then opened by its first user.
    pub(crate) handle: OnceCell<Arc<FileHandle>>,
    state: Mutex<State>,
    settled: Notify,
    flush: GroupFlush,
    pins: AtomicUsize,
    unpinned: Notify,
    next_is_ordered: AtomicBool,
}

struct State {
    phase: Phase,
    /// Where the next extent goes.
    cursor: u64,
    /// Bytes the directory takes with all slots in it.
    directory_bytes: usize,
    /// Extents by offset, until the segment is sealed.
    slots: BTreeMap<u64, Slot>,
    /// Whether every extent is in `slots`: not so in a segment left over from an earlier boot.
    complete: bool,
}

struct Slot {
    record: ExtentRecord,
    written: bool,
}

impl Segment {
    pub(crate) fn empty(header: SegmentHeader, file: Arc<FileHandle>) -> Arc<Self> {
        Self::with(header, Some(file), Phase::Active, FIRST_EXTENT, true)
    }

    /// A segment of an earlier boot, `used` up to there.
    pub(crate) fn old(
        header: SegmentHeader,
        file: Arc<FileHandle>,
        phase: Phase,
        used: u64,
    ) -> Arc<Self> {
        Self::with(header, Some(file), phase, used, false)
    }

    /// A sealed segment whose file is not open yet.
    pub(crate) fn unopened(header: SegmentHeader, used: u64) -> Arc<Self> {
        Self::with(header, None, Phase::Sealed, used, false)
    }

    fn with(
        header: SegmentHeader,
        file: Option<Arc<FileHandle>>,
        phase: Phase,
        cursor: u64,
        complete: bool,
    ) -> Arc<Self> {
        let state = State { phase, cursor, directory_bytes: 0, slots: BTreeMap::new(), complete };
        Arc::new(Self {
            header,
            handle: OnceCell::new_with(file),
            state: Mutex::new(state),
            settled: Notify::new(),
            flush: GroupFlush::default(),
            pins: AtomicUsize::new(0),
            unpinned: Notify::new(),
            next_is_ordered: AtomicBool::new(false),
        })
    }

    /// The open file. An [unopened](Self::unopened) segment goes through `Drive::open_file` first.
    pub(crate) fn handle(&self) -> &Arc<FileHandle> {
        self.handle.get().expect("a segment is opened before use")
    }

    pub(crate) fn file(&self) -> FileId {
        self.handle().id
    }

    pub(crate) fn number(&self) -> u32 {
        self.header.number
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.header.incarnation
    }

    pub(crate) fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    /// Where the last extent ends, or would if all were written.
    pub(crate) fn used(&self) -> u64 {
        self.state.lock().cursor
    }

    /// The largest footprint that fits into a segment of this length beside a directory of one.
    pub(crate) fn largest_footprint(len: u64, record_len: usize) -> u64 {
        len.saturating_sub(FIRST_EXTENT + end_bytes(record_len))
    }

    /// Takes space for an extent, if there is enough beside the directory, and gives the record
    /// its place.
    pub(crate) fn reserve(self: &Arc<Self>, mut record: ExtentRecord) -> Option<Reservation> {
        let mut state = self.state.lock();
        let directory_bytes = state.directory_bytes + record.encoded_len();
        let end = state.cursor + record.footprint();
        if state.phase != Phase::Active || end + end_bytes(directory_bytes) > self.header.len {
            return None;
        }
        record.location = Location {
            segment: self.header.number,
            incarnation: self.header.incarnation,
            offset: state.cursor,
        };
        let slot = Slot { record: record.clone(), written: false };
        state.slots.insert(record.location.offset, slot);
        state.directory_bytes = directory_bytes;
        state.cursor = end;
        Some(Reservation { segment: self.clone(), record, settled: false })
    }

    fn settle(&self, offset: u64, written: bool) {
        let mut state = self.state.lock();
        if written {
            if let Some(slot) = state.slots.get_mut(&offset) {
                slot.written = true;
            }
        } else {
            if let Some(slot) = state.slots.remove(&offset) {
                state.directory_bytes -= slot.record.encoded_len();
            }
        }
        drop(state);
        self.settled.notify_waiters();
    }

    /// Whether the segment to follow this one is still to be made; true once.
    pub(crate) fn order_next(&self) -> bool {
        !self.next_is_ordered.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        if state.phase == Phase::Active {
            state.phase = Phase::Closed;
        }
    }

    pub(crate) fn set_sealed(&self) {
        let mut state = self.state.lock();
        state.phase = Phase::Sealed;
        state.slots.clear();
    }

    /// Below this offset every extent is settled.
    pub(crate) fn frontier(&self) -> u64 {
        let state = self.state.lock();
        let unsettled = state.slots.iter().find(|(_, slot)| !slot.written);
        unsettled.map_or(state.cursor, |(offset, _)| *offset)
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.frontier() == self.used()
    }

    /// Whether nothing was ever put into it.
    pub(crate) fn is_empty(&self) -> bool {
        self.used() == FIRST_EXTENT
    }

    pub(crate) async fn all_settled(&self) {
        loop {
            let notified = self.settled.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.is_settled() {
                return;
            }
            notified.await;
        }
    }

    /// The records for the directory, by offset; `None` when not all extents are known and a scan
    /// has to find them.
    pub(crate) fn records(&self) -> Option<Vec<ExtentRecord>> {
        let state = self.state.lock();
        let written = state.slots.values().filter(|slot| slot.written);
        let records = written.map(|slot| slot.record.clone()).collect();
        state.complete.then_some(records)
    }

    /// Flushes the file.
    ///
    /// # Durability
    /// When `Ok`, writes that completed before this call are durable.
    pub(crate) async fn flush(&self, device: &Device) -> Result<(), Error> {
        self.flush.flush(device, self.file()).await
    }

    /// Keeps the segment's bytes in place while somebody reads them.
    pub(crate) fn pin(self: &Arc<Self>) -> Pin {
        self.pins.fetch_add(1, Ordering::SeqCst);
        Pin(self.clone())
    }

    /// Waits until nobody reads. To be called after nobody can find the segment any more.
    pub(crate) async fn all_unpinned(&self) {
        loop {
            let notified = self.unpinned.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.pins.load(Ordering::SeqCst) == 0 {
                return;
            }
            notified.await;
        }
    }
}

/// What directory and footer take at the end of a segment.
fn end_bytes(directory_bytes: usize) -> u64 {
    (round_up(directory_bytes) + ALIGN) as u64
}

/// Space taken for an extent. Settled as not written when dropped.
pub(crate) struct Reservation {
    pub(crate) segment: Arc<Segment>,
    /// With its place.
    pub(crate) record: ExtentRecord,
    settled: bool,
}

impl Reservation {
    /// The extent is written, and whoever needs to know of it does.
    pub(crate) fn written(mut self) {
        self.settled = true;
        self.segment.settle(self.record.location.offset, true);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if !self.settled {
            self.segment.settle(self.record.location.offset, false);
        }
    }
}

pub(crate) struct Pin(Arc<Segment>);

impl std::ops::Deref for Pin {
    type Target = Segment;

    fn deref(&self) -> &Segment {
        &self.0
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        if self.0.pins.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.unpinned.notify_waiters();
        }
    }
}
