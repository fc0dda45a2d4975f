//! The parts of rewritten files that a node keeps in memory while the cache cannot be written.
//!
//! **Invariant:** a download refers to kept bytes only weakly, so eviction frees them however slow its client is.

use crate::entry::Written;
use crate::row_groups::RowGroups;
use bytes::Bytes;
use lakeport_fair_queue::FairQueue;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The largest unit that is kept. A larger one is written again for each request.
pub(crate) const UNIT_BYTES_MAX: u64 = 32 << 20;

/// Bytes of the units that are kept.
const KEPT_BYTES: u64 = 128 << 20;

/// Bytes of the outlines that are kept. Most have some kilobytes, and the largest tail is a unit.
const OUTLINES_BYTES: u64 = 36 << 20;

/// Bytes that all streams together may have written ahead of their clients.
const READ_AHEAD_BYTES: usize = 32 << 20;

/// Bytes of the sizes, ETags and statistics that are remembered, so that a repeated query rewrites nothing.
const MEASURED_BYTES: u64 = 32 << 20;

/// Bytes of an item besides its file or statistics, and of a run of row groups.
const ITEM_BYTES: u64 = 256;

/// Rewrites that go at the pace of a client. Each takes a thread of the table reader and a worker.
const STREAMS: usize = 2;

/// The memory is freed when it was not used for this long.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// What a node remembers of the files that it could not store.
pub struct Unstored {
    /// By the ids of the files.
    pub(crate) measured: Cache<String, Written, ByBytes>,
    /// By the file and the unit's first byte.
    pub(crate) units: Cache<(Name, u64), Arc<Kept>, ByBytes>,
    pub(crate) outlines: Cache<Name, Arc<Outline>, ByBytes>,
    pub(crate) read_ahead: FairQueue,
    pub(crate) streams: FairQueue,
    used: Mutex<Option<Instant>>,
}

/// Names the bytes of a copy or a patch.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Name {
    pub(crate) id: String,
    pub(crate) etag: String,
}

/// Consecutive bytes of a file.
#[derive(Default)]
pub(crate) struct Kept {
    pub(crate) bytes: Range<u64>,
    pieces: VecDeque<Bytes>,
}

/// What only a rewrite of a whole patch tells.
pub(crate) struct Outline {
    pub(crate) runs: Vec<RowGroups>,
    /// The footers and the layout behind the row groups, unless they are too large.
    pub(crate) tail: Option<Arc<Kept>>,
}

#[derive(Clone)]
pub(crate) struct ByBytes;

impl Weighter<String, Written> for ByBytes {
    fn weight(&self, _: &String, Written { stats, .. }: &Written) -> u64 {
        ITEM_BYTES + stats.len() as u64
    }
}

impl Weighter<(Name, u64), Arc<Kept>> for ByBytes {
    fn weight(&self, _: &(Name, u64), kept: &Arc<Kept>) -> u64 {
        ITEM_BYTES + kept.size()
    }
}

impl Weighter<Name, Arc<Outline>> for ByBytes {
    fn weight(&self, _: &Name, outline: &Arc<Outline>) -> u64 {
        let tail = outline.tail.as_deref().map_or(0, Kept::size);
        ITEM_BYTES * (1 + outline.runs.len() as u64) + tail
    }
}

/// Returns the part of `range` in a piece at `position`, which is moved past the piece.
pub(crate) fn part_of(piece: &Bytes, position: &mut u64, range: &Range<u64>) -> Bytes {
    let start = *position;
    *position += piece.len() as u64;
    let at = |n: u64| usize::try_from(n.saturating_sub(start)).unwrap_or(usize::MAX);
    piece.slice(at(range.start).min(piece.len())..at(range.end).min(piece.len()))
}

impl Kept {
    pub(crate) fn starting_at(start: u64) -> Self {
        Self { bytes: start..start, ..Self::default() }
    }

    fn size(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    /// Appends a piece, and drops the first ones that no unit ending here could include.
    pub(crate) fn push(&mut self, piece: Bytes) {
        self.bytes.end += piece.len() as u64;
        self.pieces.push_back(piece);
        while let Some(len) = self.pieces.front().map(|first| first.len() as u64)
            && self.size() - len >= UNIT_BYTES_MAX
        {
            self.pieces.pop_front();
            self.bytes.start += len;
        }
    }

    /// Returns the parts of the pieces that lie in a range.
    pub(crate) fn parts(&self, range: Range<u64>) -> impl Iterator<Item = Bytes> {
        let mut position = self.bytes.start;
        let parts = self.pieces.iter().map(move |piece| part_of(piece, &mut position, &range));
        parts.filter(|part| !part.is_empty())
    }

    /// Returns a range as a unit of its own. `None` if it is too large, or some of it is missing.
    pub(crate) fn cut(&self, bytes: Range<u64>) -> Option<Arc<Self>> {
        let is_within = self.bytes.start <= bytes.start && bytes.end <= self.bytes.end;
        if !is_within || bytes.end - bytes.start > UNIT_BYTES_MAX {
            return None;
        }
        let mut pieces: VecDeque<Bytes> = self.parts(bytes.clone()).collect();
        // A part of a piece would keep all of it in memory.
        for at in [0, pieces.len().checked_sub(1)?] {
            pieces[at] = Bytes::copy_from_slice(&pieces[at]);
        }
        Some(Arc::new(Self { bytes, pieces }))
    }
}

impl Unstored {
    pub(crate) fn new() -> Self {
        Self {
            measured: Cache::with_weighter(10_000, MEASURED_BYTES, ByBytes),
            // Few expected items give a single shard, which has room for the largest.
            units: Cache::with_weighter(32, KEPT_BYTES, ByBytes),
            outlines: Cache::with_weighter(32, OUTLINES_BYTES, ByBytes),
            read_ahead: FairQueue::within("unstored_read_ahead", READ_AHEAD_BYTES),
            streams: FairQueue::new("unstored_streams", STREAMS),
            used: Mutex::new(None),
        }
    }

    pub(crate) fn mark_used(&self) {
        *self.used.lock() = Some(Instant::now());
    }

    pub(crate) fn clear(&self) {
        self.measured.clear();
        self.units.clear();
        self.outlines.clear();
    }

    pub fn clear_if_idle(&self) {
        let idle = self.used.lock().take_if(|at| at.elapsed() > IDLE_MAX);
        if idle.is_some() {
            self.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_long_file_can_be_cut_into_units() {
        let piece = Bytes::from_iter((0..=250_u8).cycle().take(1_000_000));
        let mut kept = Kept::default();
        (0..50).for_each(|_| kept.push(piece.clone()));
        assert_eq!(kept.bytes, 16_000_000..50_000_000);
        assert!(kept.cut(50_000_000 - UNIT_BYTES_MAX..50_000_000).is_some());
        for missing in [15_999_999..16_000_001, 16_000_000..50_000_000, 49_999_999..50_000_001] {
            assert!(kept.cut(missing).is_none());
        }
        let unit = kept.cut(16_999_990..18_000_010).unwrap();
        let parts = Vec::from_iter(unit.parts(16_999_999..17_000_002));
        assert_eq!(parts, [&piece[999_999..], &piece[..2]]);
    }
}
