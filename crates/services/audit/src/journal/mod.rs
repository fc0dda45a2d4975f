//! A node's records in `audit/` of a `--meta-dir`, or else in `DRIVE/lakeport/audit/`.
//!
//! Each [`Stream`] appends to one segment, on the first drive that works. When that drive fails, fills up or hangs, a new
//! segment begins on the next. Complete segments are compressed, and deleted when they are too old or take too much space.
//!
//! **Invariant:** a segment's ID and a line's number in it never come to mean another record, so a [`Cursor`] stays valid
//! across crashes.

mod drives;
mod intents;
mod mirror;
mod offline;
mod recovery;
mod segment;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use drives::{Drives, check_room};
pub use offline::{JournalChanges, read_changes};
pub(crate) use segment::{Extent, Head, Segment, Stream, compress, decompress, lines, node_of};
pub(crate) use state::{Cause, Cursor, Gap, Sink, State, shorten_gaps};

use crate::Homes;
use crate::times::millis;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

const FOLDER: &str = "audit";
/// A segment is complete at a quarter of its stream's budget, and at most this size. Readers hold one in memory.
const SEGMENT_BYTES_MAX: u64 = 4 << 20;
/// Or at an eighth of the retention, and at most this age, so that its records expire about on time.
const SEGMENT_AGE_MAX: Duration = Duration::from_hours(24);
/// A drive that takes this long for an operation is tried last.
const SLOW: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) max_bytes: u64,
    pub(crate) retention: Duration,
}

#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) lines: Vec<u8>,
    /// The sink's cursor after them.
    pub(crate) next: Cursor,
    /// Records that were passed over, because their segment is lost.
    pub(crate) n_lost: u64,
    pub(crate) is_full: bool,
}

pub(crate) struct Journal {
    homes: Homes,
    /// The folders in the node's `--meta-dir`s.
    flash: Vec<PathBuf>,
    mirrored: tokio::sync::Mutex<mirror::Mirrored>,
    drives: Drives,
    inner: Mutex<Inner>,
    /// The state as it was last saved. Held while saving.
    saved: tokio::sync::Mutex<State>,
}

#[derive(Default)]
struct Inner {
    segments: BTreeMap<(Stream, u64), Segment>,
    /// The segment that each stream appends to.
    active: [Option<u64>; 3],
    /// Segments with appends that are not flushed, and whether their names are not either.
    unsynced: BTreeMap<(Stream, u64), bool>,
    last_id: u64,
    scanned: HashSet<PathBuf>,
    state: State,
}

impl Journal {
    pub(crate) fn new(homes: Homes, meta_dirs: &[PathBuf]) -> Self {
        Self {
            homes,
            flash: meta_dirs.iter().map(|dir| dir.join(FOLDER)).collect(),
            mirrored: tokio::sync::Mutex::default(),
            drives: Drives::default(),
            inner: Mutex::default(),
            saved: tokio::sync::Mutex::default(),
        }
    }

    fn on_data_drives(&self, folder: &str) -> Vec<PathBuf> {
        (self.homes)().iter().map(|home| home.join(folder)).collect()
    }

    /// The folders on flash and on the node's open drives, slow ones last.
    fn dirs(&self) -> Vec<PathBuf> {
        let mut dirs = [self.flash.clone(), self.on_data_drives(FOLDER)].concat();
        dirs.sort_by_cached_key(|dir| {
            (self.drives.is_slow(dir, SLOW), !self.flash.contains(dir), dir.clone())
        });
        dirs
    }

    /// Runs an operation in the first folder where it succeeds.
    async fn in_any(
        &self,
        dirs: Vec<PathBuf>,
        operation: impl Fn(&std::path::Path) -> io::Result<()> + Clone + Send + 'static,
    ) -> io::Result<PathBuf> {
        let mut failure = no_drive();
        for dir in dirs {
            let operation = operation.clone();
            let at = dir.clone();
            let done =
                self.drives.run(&dir, move || drives::make_dir(&at).and_then(|()| operation(&at)));
            match done.await {
                Ok(()) => return Ok(dir),
                Err(error) => failure = in_dir(&dir, &error),
            }
        }
        Err(failure)
    }

    /// Appends whole lines to a stream. Only one task may call this and [`Self::rotate`].
    pub(crate) async fn append(
        &self,
        stream: Stream,
        lines: Bytes,
        extent: Extent,
        now_ms: u64,
    ) -> io::Result<()> {
        let dirs = self.dirs();
        let active = self.inner.lock().active_segment(stream);
        let is_usable = |segment: &Segment| {
            dirs.contains(&segment.dir)
                && (dirs.len() == 1 || !self.drives.is_slow(&segment.dir, SLOW))
        };
        let mut failure = no_drive();
        let candidates = active.filter(is_usable).into_iter().map(Ok);
        let candidates: Vec<Result<Segment, PathBuf>> =
            candidates.chain(dirs.into_iter().map(Err)).collect();
        for candidate in candidates {
            let mut segment =
                candidate.unwrap_or_else(|dir| self.inner.lock().new_segment(stream, dir, now_ms));
            let target = segment.clone();
            let bytes = lines.clone();
            if let Err(error) = self.drives.run(&segment.dir, move || target.append(&bytes)).await {
                failure = in_dir(&segment.dir, &error);
                self.inner.lock().active[stream as usize] = None;
                continue;
            }
            let key = (stream, segment.id);
            let is_new = segment.bytes == 0;
            segment.bytes += lines.len() as u64;
            segment.extent.add(extent);
            let mut inner = self.inner.lock();
            *inner.unsynced.entry(key).or_default() |= is_new;
            inner.active[stream as usize] = Some(segment.id);
            inner.segments.insert(key, segment);
            return Ok(());
        }
        Err(failure)
    }

    /// Ends the segments that are complete.
    pub(crate) fn rotate(&self, limits: Limits, now_ms: u64) {
        let age_max = millis((limits.retention / 8).min(SEGMENT_AGE_MAX));
        let mut inner = self.inner.lock();
        for stream in Stream::ALL {
            let bytes_max = (stream.budget(limits.max_bytes) / 4).min(SEGMENT_BYTES_MAX);
            let is_complete =
                |s: Segment| s.bytes >= bytes_max || now_ms.saturating_sub(s.id) >= age_max;
            if inner.active_segment(stream).is_some_and(is_complete) {
                inner.active[stream as usize] = None;
            }
        }
    }

    /// Flushes what was appended to a stream. Returns whether that succeeded.
    pub(crate) async fn sync(&self, stream: Stream) -> bool {
        let due: Vec<(Segment, bool)> = {
            let Inner { unsynced, segments, .. } = &mut *self.inner.lock();
            let due = unsynced.extract_if(.., |key, _| key.0 == stream);
            due.filter_map(|(key, is_new)| Some((segments.get(&key)?.clone(), is_new))).collect()
        };
        let mut is_durable = true;
        for (segment, is_new) in due {
            let dir = segment.dir.clone();
            let synced = self.drives.run(&dir, move || segment.sync(is_new)).await;
            // A segment that is gone was sealed, which flushes it.
            if let Some(error) = synced.err().filter(|error| error.kind() != ErrorKind::NotFound) {
                tracing::warn!(%error, dir = %dir.display(), "audit records could not be flushed");
                is_durable = false;
            }
        }
        is_durable
    }

    /// Compresses complete segments, and deletes those beyond the limits. Records that one of `sinks` has not received
    /// count as dropped. A segment that fails `is_archived` is deleted only for space, and leaves a gap in usage.
    pub(crate) async fn trim(
        &self,
        limits: Limits,
        sinks: &[Sink],
        now_ms: u64,
        is_archived: impl Fn(&Segment) -> bool,
    ) {
        let plain: Vec<Segment> = {
            let inner = self.inner.lock();
            let complete = inner.segments.values().filter(|s| !s.is_sealed && !inner.is_active(s));
            complete.cloned().collect()
        };
        for segment in plain {
            let key = (segment.stream, segment.id);
            let dir = segment.dir.clone();
            // If it fails, the segment stays plain until the next try.
            let Ok(bytes) = self.drives.run(&dir, move || segment.seal()).await else {
                continue;
            };
            if let Some(segment) = self.inner.lock().segments.get_mut(&key) {
                (segment.bytes, segment.is_sealed) = (bytes, true);
            }
        }
        let expired = self.inner.lock().expire(limits, sinks, now_ms, is_archived);
        if expired.is_empty() {
            return;
        }
        // First, so that a crash can't hide the loss. On a full drive it fails, and the files must go anyway.
        self.save().await;
        for segment in expired {
            let dir = segment.dir.clone();
            if let Err(error) = self.drives.run(&dir, move || segment.delete()).await {
                tracing::warn!(%error, dir = %dir.display(), "an expired audit segment could not be deleted");
            }
        }
    }

    /// Saves the state if it has changed. After a failure the next call tries again.
    pub(crate) async fn save(&self) {
        let mut saved = self.saved.lock().await;
        let state = {
            let state = &mut self.inner.lock().state;
            if *state == *saved {
                return;
            }
            state.serial += 1;
            state.clone()
        };
        let bytes = Bytes::from(serde_json::to_vec(&state).unwrap_or_default());
        match self.in_any(self.dirs(), move |dir| drives::replace(dir, state::FILE, &bytes)).await {
            Ok(_) => *saved = state,
            Err(error) => tracing::debug!(%error, "the state of the audit log could not be saved"),
        }
    }

    /// Flushes everything, and notes that the process stopped cleanly.
    pub(crate) async fn close(&self) {
        for stream in Stream::ALL {
            self.sync(stream).await;
        }
        self.inner.lock().state.started_ms = 0;
        self.save().await;
        if self.is_on_flash()
            && let Err(error) = self.mirror().await
        {
            tracing::warn!(%error, "the last audit records could not be mirrored to a data drive");
        }
    }

    /// The segments for which `is_wanted` holds, oldest first within each stream.
    pub(crate) fn segments(&self, is_wanted: impl Fn(&Segment) -> bool) -> Vec<Segment> {
        let inner = self.inner.lock();
        inner.segments.values().filter(|s| is_wanted(s)).cloned().collect()
    }

    /// The lines of a segment: at least those that it had when it was listed. `None` if it has expired since.
    pub(crate) async fn read(&self, segment: &Segment) -> io::Result<Option<Vec<u8>>> {
        let mut segment = segment.clone();
        loop {
            let listed = segment.clone();
            let error = match self.drives.run(&segment.dir, move || listed.read()).await {
                Ok(content) => return Ok(Some(content)),
                Err(error) => error,
            };
            let now = self.inner.lock().segments.get(&(segment.stream, segment.id)).cloned();
            match now {
                None => return Ok(None),
                Some(now) if now != segment && error.kind() == ErrorKind::NotFound => segment = now,
                Some(_) => return Err(in_dir(&segment.dir, &error)),
            }
        }
    }

    /// The records after a cursor, up to about `bytes_max`.
    pub(crate) async fn read_after(&self, cursor: Cursor, bytes_max: usize) -> io::Result<Batch> {
        let mut batch = Batch { next: cursor, ..Batch::default() };
        for segment in self.segments(|segment| cursor.remaining(segment) > 0) {
            let n_records = segment.extent.n_records;
            let n_remaining = cursor.remaining(&segment);
            let content = match self.read(&segment).await {
                Ok(Some(content)) => content,
                Ok(None) => continue,
                Err(error)
                    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) =>
                {
                    tracing::warn!(%error, n_records = n_remaining, "audit records are lost before they were delivered");
                    batch.n_lost += n_remaining;
                    batch.next.set(&segment, n_records);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let numbered = (1..=n_records).zip(lines(&content));
            for (number, line) in numbered.filter(|(number, _)| *number > n_records - n_remaining) {
                if !batch.lines.is_empty() && batch.lines.len() + line.len() > bytes_max {
                    batch.is_full = true;
                    return Ok(batch);
                }
                batch.lines.extend_from_slice(line);
                batch.next.set(&segment, number);
            }
        }
        Ok(batch)
    }

    pub(crate) fn state(&self) -> State {
        self.inner.lock().state.clone()
    }

    pub(crate) fn cursor(&self, sink: Sink) -> Cursor {
        self.inner.lock().state.cursors.get(&sink).copied().unwrap_or_default()
    }

    /// Notes how far a sink has come, and how many records it had to pass over.
    pub(crate) fn advance(&self, sink: Sink, cursor: Cursor, n_lost: u64) {
        let mut inner = self.inner.lock();
        inner.state.cursors.insert(sink, cursor);
        if n_lost > 0 {
            inner.state.count_dropped(sink, n_lost);
        }
    }

    /// Records that a sink has not received.
    pub(crate) fn pending(&self, sink: Sink) -> u64 {
        let cursor = self.cursor(sink);
        self.inner.lock().segments.values().map(|s| cursor.remaining(s)).sum()
    }

    pub(crate) fn totals(&self) -> (Extent, u64) {
        let mut extent = Extent::default();
        let mut bytes = 0;
        for segment in self.inner.lock().segments.values() {
            extent.add(segment.extent);
            bytes += segment.bytes;
        }
        (extent, bytes)
    }

    /// Counts records that could not be stored.
    pub(crate) fn dropped(&self, extent: Extent) {
        let state = &mut self.inner.lock().state;
        state.count_dropped(Sink::Local, extent.n_records);
        state.add_gap(Gap {
            n_records: extent.n_records,
            ..Gap::new(Cause::Dropped, extent.min_ms, extent.max_ms)
        });
    }

    /// Notes that records up to a time were deleted from the archive.
    pub(crate) fn note_expired(&self, stream: Stream, max_ms: u64) {
        let mut inner = self.inner.lock();
        let newest = &mut inner.state.expired_ms[stream as usize];
        *newest = max_ms.max(*newest);
    }

    pub(crate) fn add_gap(&self, gap: Gap) {
        self.inner.lock().state.add_gap(gap);
    }

    /// Forgets the gaps that are older than the retention. Only those in `kept` go, which the usage ledger has.
    pub(crate) fn expire_gaps(&self, limits: Limits, now_ms: u64, kept: &[Gap]) {
        let oldest_ms = now_ms.saturating_sub(millis(limits.retention));
        self.inner.lock().state.gaps.retain(|gap| gap.to_ms >= oldest_ms || !kept.contains(gap));
    }

    /// See [`State::resume`].
    pub(crate) fn resume(&self, complete_ms: u64, gaps: &[Gap]) {
        self.inner.lock().state.resume(complete_ms, gaps);
    }

    pub(crate) fn set_enabled(&self, is_enabled: bool, now_ms: u64) {
        self.inner.lock().state.set_enabled(is_enabled, now_ms);
    }
}

impl Inner {
    fn active_segment(&self, stream: Stream) -> Option<Segment> {
        self.segments.get(&(stream, self.active[stream as usize]?)).cloned()
    }

    fn is_active(&self, segment: &Segment) -> bool {
        self.active[segment.stream as usize] == Some(segment.id)
    }

    fn new_segment(&mut self, stream: Stream, dir: PathBuf, now_ms: u64) -> Segment {
        self.last_id = now_ms.max(self.last_id + 1);
        Segment {
            stream,
            id: self.last_id,
            dir,
            extent: Extent::default(),
            bytes: 0,
            is_sealed: false,
        }
    }

    /// Takes the oldest segments out of the journal until it is within its limits.
    fn expire(
        &mut self,
        limits: Limits,
        sinks: &[Sink],
        now_ms: u64,
        is_archived: impl Fn(&Segment) -> bool,
    ) -> Vec<Segment> {
        let oldest_ms = now_ms.saturating_sub(millis(limits.retention));
        let mut expired = Vec::new();
        for stream in Stream::ALL {
            let segments = self.segments.range((stream, 0)..=(stream, u64::MAX)).map(|(_, s)| s);
            let mut bytes: u64 = segments.clone().map(|segment| segment.bytes).sum();
            // A segment is no older than those before it, whatever a clock that was behind has written into it.
            let mut newest_ms = 0;
            for segment in segments.filter(|segment| !self.is_active(segment)) {
                let max_ms = segment.extent.max_ms;
                let is_old = max_ms.max(newest_ms) < oldest_ms && is_archived(segment);
                if is_old || bytes > stream.budget(limits.max_bytes) {
                    bytes -= segment.bytes;
                    expired.push(segment.clone());
                }
                if max_ms <= now_ms {
                    newest_ms = newest_ms.max(max_ms);
                }
            }
        }
        for segment in &expired {
            self.segments.remove(&(segment.stream, segment.id));
            let newest = &mut self.state.expired_ms[segment.stream as usize];
            *newest = segment.extent.max_ms.max(*newest);
            if !is_archived(segment) {
                let extent = segment.extent;
                self.state.add_gap(Gap::new(Cause::Uncounted, extent.min_ms, extent.max_ms));
            }
            for sink in sinks {
                let cursor = self.state.cursors.get(sink).copied().unwrap_or_default();
                let n_records = cursor.remaining(segment);
                if n_records > 0 {
                    tracing::warn!(
                        sink = sink.name(),
                        n_records,
                        "audit records expired before they were delivered"
                    );
                    self.state.count_dropped(*sink, n_records);
                }
            }
        }
        expired
    }
}

fn no_drive() -> io::Error {
    io::Error::other("the node has no working drive")
}

fn in_dir(dir: &std::path::Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", dir.display()))
}
