//! A replica's cache of key ranges that hold only delete markers, so that listings seek past them.
//!
//! Listings add ranges, and `apply` splits them before a new object can be read. `apply` never reads
//! the cache.
//!
//! **Invariant:** a range has no object in any state of its generation from its position on.

use lakeport_kv::LogPosition;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Included, Unbounded};

/// The end key of a deleted range, and the log position that is recorded for it.
type RangeEnd = (Vec<u8>, LogPosition);

/// Ranges of one group, with two keys each.
const RANGES_MAX: usize = 2_048;
/// A listing adds no range if more objects than this were written while it ran.
const WRITES_MAX: usize = 2_048;

#[derive(Debug, Default)]
pub(crate) struct DeletedRanges(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The end of each range, which it excludes, by its first row key. They don't overlap.
    ranges: BTreeMap<Vec<u8>, RangeEnd>,
    /// The index and row key of each object that a command from `writes_from` on has made current.
    /// They are recorded only once a listing has found a range.
    writes: Option<VecDeque<(u64, Vec<u8>)>>,
    writes_from: u64,
}

impl State {
    /// Takes a key out of the range that has it.
    fn split(&mut self, key: &[u8]) {
        let around = self.ranges.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
        if let Some((_, (end, position))) = around
            && key < end.as_slice()
        {
            let rest = (std::mem::replace(end, key.to_vec()), *position);
            // It is empty if it began with the key.
            self.ranges.remove(key);
            self.insert([key, &[0]].concat(), rest);
        }
    }

    fn insert(&mut self, first: Vec<u8>, range: RangeEnd) {
        if self.ranges.len() >= RANGES_MAX {
            self.ranges.clear();
        }
        if first < range.0 {
            self.ranges.insert(first, range);
        }
    }
}

impl DeletedRanges {
    /// Notes that the command with this index makes an object current.
    pub(super) fn note_object(&self, index: u64, row_key: &[u8]) {
        let state = &mut *self.0.lock();
        state.split(row_key);
        let Some(writes) = &mut state.writes else {
            state.writes_from = index + 1;
            return;
        };
        writes.push_back((index, row_key.to_vec()));
        if writes.len() > WRITES_MAX
            && let Some((forgotten, _)) = writes.pop_front()
        {
            state.writes_from = forgotten + 1;
        }
    }

    /// Adds the row keys from `first` up to `end`, which had no object at `position`.
    pub(super) fn add(&self, first: Vec<u8>, end: Vec<u8>, position: LogPosition) {
        let mut state = self.0.lock();
        let writes = state.writes.take().unwrap_or_default();
        if state.writes_from <= position.next_index {
            state.ranges.retain(|other, (other_end, _)| *other_end <= first || end <= *other);
            state.insert(first, (end, position));
            for (_, key) in writes.iter().filter(|(index, _)| *index >= position.next_index) {
                state.split(key);
            }
        }
        state.writes = Some(writes);
    }

    /// The end of a range around this row key that holds for the rows at `position`.
    pub(super) fn end_of(&self, row_key: &[u8], position: LogPosition) -> Option<Vec<u8>> {
        let state = self.0.lock();
        let (_, (end, since)) =
            state.ranges.range::<[u8], _>((Unbounded, Included(row_key))).next_back()?;
        let holds =
            since.generation == position.generation && since.next_index <= position.next_index;
        (holds && row_key < end.as_slice()).then(|| end.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(next_index: u64) -> LogPosition {
        LogPosition { generation: 0, next_index }
    }

    #[test]
    fn a_range_holds_neither_for_earlier_rows_nor_after_a_snapshot_is_installed() {
        let ranges = DeletedRanges::default();
        ranges.add(vec![1], vec![9], at(5));
        assert_eq!(ranges.end_of(&[2], at(6)), Some(vec![9]));
        assert_eq!(ranges.end_of(&[9], at(6)), None);
        assert_eq!(ranges.end_of(&[2], at(4)), None);
        assert_eq!(ranges.end_of(&[2], LogPosition { generation: 1, ..at(6) }), None);
    }

    #[test]
    fn a_range_never_covers_an_object_that_was_written_during_its_listing() {
        for (is_recording, n_later) in [(false, 0), (true, 0), (true, WRITES_MAX)] {
            let ranges = DeletedRanges::default();
            if is_recording {
                ranges.add(vec![2], vec![3], at(1));
            }
            ranges.note_object(5, &[4]);
            (0..n_later).for_each(|_| ranges.note_object(6, &[99]));
            ranges.add(vec![1], vec![9], at(5));
            let is_known = is_recording && n_later == 0;
            assert_eq!(ranges.end_of(&[1], at(7)), is_known.then(|| vec![4]));
            assert_eq!(ranges.end_of(&[4], at(7)), None);
            assert_eq!(ranges.end_of(&[5], at(7)), is_known.then(|| vec![9]));
        }
    }
}
