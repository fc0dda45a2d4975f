//! The rewritten files that a node keeps in memory while the cache cannot be written.

use crate::entry::Written;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_table_read::Body;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Bytes of the files that are kept.
const KEPT_BYTES: u32 = 128 << 20;

/// Bytes of the kept files, and of the evicted ones that slow clients are still reading.
const MEMORY_BYTES: usize = 192 << 20;

/// Bytes of the sizes, ETags and statistics that are remembered, so that a repeated query rewrites nothing.
const MEASURED_BYTES: u64 = 32 << 20;

/// Bytes of an item besides its file or statistics.
const ITEM_BYTES: u64 = 256;

/// Rewrites that go at the pace of a client. Each takes a thread of the table reader.
const STREAMS: usize = 2;

/// The memory is freed when it was not used for this long.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The files that a node could not store, by their ids.
pub struct Unstored {
    pub(crate) measured: Cache<String, Written, ByBytes>,
    pub(crate) files: Cache<String, Arc<Kept>, ByBytes>,
    pub(crate) memory: Arc<Semaphore>,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) used: Mutex<Option<Instant>>,
}

pub(crate) struct Kept {
    pub(crate) etag: String,
    pub(crate) pieces: Vec<Bytes>,
    pub(crate) memory: OwnedSemaphorePermit,
}

#[derive(Clone)]
pub(crate) struct ByBytes;

impl Weighter<String, Written> for ByBytes {
    fn weight(&self, _: &String, Written { stats, .. }: &Written) -> u64 {
        ITEM_BYTES + stats.len() as u64
    }
}

impl Weighter<String, Arc<Kept>> for ByBytes {
    fn weight(&self, _: &String, kept: &Arc<Kept>) -> u64 {
        ITEM_BYTES + kept.memory.num_permits() as u64
    }
}

/// The part of `range` in a piece at `position`, which is moved past the piece.
pub(crate) fn part_of(piece: &Bytes, position: &mut u64, range: &Range<u64>) -> Bytes {
    let start = *position;
    *position += piece.len() as u64;
    let at = |n: u64| usize::try_from(n.saturating_sub(start)).unwrap_or(usize::MAX);
    piece.slice(at(range.start).min(piece.len())..at(range.end).min(piece.len()))
}

impl Unstored {
    pub(crate) fn new() -> Self {
        Self {
            measured: Cache::with_weighter(10_000, MEASURED_BYTES, ByBytes),
            // Few expected items give a single shard, which has room for the largest.
            files: Cache::with_weighter(32, KEPT_BYTES.into(), ByBytes),
            memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
            streams: Arc::new(Semaphore::new(STREAMS)),
            used: Mutex::new(None),
        }
    }

    pub(crate) fn clear(&self) {
        self.measured.clear();
        self.files.clear();
    }

    pub fn clear_if_idle(&self) {
        let idle = self.used.lock().take_if(|at| at.elapsed() > IDLE_MAX);
        if idle.is_some() {
            self.clear();
        }
    }

    /// A range of a file that is in memory.
    pub fn read(&self, id: &str, etag: &str, range: Range<u64>) -> Option<Body> {
        let kept = self.files.get(id).filter(|kept| kept.etag == etag)?;
        *self.used.lock() = Some(Instant::now());
        let mut position = 0;
        let parts = (0..kept.pieces.len())
            .map(move |at| part_of(&kept.pieces[at], &mut position, &range))
            .filter(|part| !part.is_empty());
        Some(stream::iter(parts).map(Ok).boxed())
    }
}
