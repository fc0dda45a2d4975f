use super::rows::{SegmentRow, SegmentStatus, SegmentUse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The rows of all segments, with sums and indexes kept beside them: a drive of 20 TB has 74,500
/// segments, and neither an upload nor a round of maintenance may walk over them.
#[derive(Default)]
pub(crate) struct Segments {
    rows: BTreeMap<u32, SegmentRow>,
    sums: Arc<Sums>,
    /// Sealed segments: live bytes and number.
    by_live: BTreeSet<(u32, u32)>,
    /// Sealed segments with dead bytes: those, and the number.
    by_dead: BTreeSet<(u32, u32)>,
    releasing: BTreeSet<u32>,
    /// Rises with every change.
    version: u64,
}

/// A byte count of a segment as an index key. A segment has at most 1 GiB.
fn index_key(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Running sums over the segments. Read without a lock.
#[derive(Default)]
pub(super) struct Sums {
    live: AtomicU64,
    dead: AtomicU64,
}

/// Sums over the segments, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Census {
    pub(crate) live: u64,
    pub(crate) dead: u64,
}

impl Segments {
    pub(super) fn sums(&self) -> Arc<Sums> {
        self.sums.clone()
    }

    pub(crate) fn get(&self, number: u32) -> Option<&SegmentRow> {
        self.rows.get(&number)
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// The sealed segments from a number on.
    pub(crate) fn sealed_from(&self, first: u32) -> impl Iterator<Item = u32> {
        let rows = self.rows.range(first..);
        let sealed = rows.filter(|(_, row)| row.status == SegmentStatus::Sealed);
        sealed.map(|(number, _)| *number)
    }

    /// Sealed segments with fewer live bytes than `limit`, emptiest first.
    pub(crate) fn emptiest(&self, limit: u64) -> impl Iterator<Item = (SegmentUse, SegmentRow)> {
        let below = self.by_live.range(..(index_key(limit), 0));
        below.map(|(_, number)| self.entry(*number))
    }

    /// Sealed segments with more dead bytes than `limit`, the one with most first.
    pub(crate) fn deadest(&self, limit: u64) -> impl Iterator<Item = (SegmentUse, SegmentRow)> {
        let above = self.by_dead.range((index_key(limit + 1), 0)..);
        above.rev().map(|(_, number)| self.entry(*number))
    }

    /// Segments whose release has begun.
    pub(crate) fn releasing(&self) -> Vec<SegmentUse> {
        self.releasing.iter().map(|n| self.entry(*n).0).collect()
    }

    fn entry(&self, number: u32) -> (SegmentUse, SegmentRow) {
        let row = self.rows[&number];
        ((number, row.incarnation), row)
    }

    pub(super) fn insert(&mut self, number: u32, row: SegmentRow) {
        // In this order no sum is ever below zero.
        self.sums.add(&row);
        if let Some(before) = self.rows.insert(number, row) {
            self.sums.subtract(&before);
            self.unindex(number, &before);
        }
        self.index(number, &row);
    }

    pub(super) fn remove(&mut self, number: u32) {
        if let Some(row) = self.rows.remove(&number) {
            self.sums.subtract(&row);
            self.unindex(number, &row);
        }
    }

    pub(super) fn load(&mut self, rows: BTreeMap<u32, SegmentRow>) {
        for (number, row) in std::mem::take(&mut self.rows) {
            self.sums.subtract(&row);
            self.unindex(number, &row);
        }
        for (number, row) in &rows {
            self.sums.add(row);
            self.index(*number, row);
        }
        self.rows = rows;
    }

    pub(super) fn clear(&mut self) {
        self.load(BTreeMap::new());
    }

    fn index(&mut self, number: u32, row: &SegmentRow) {
        self.version += 1;
        match row.status {
            SegmentStatus::Open => {}
            SegmentStatus::Sealed => {
                self.by_live.insert((index_key(row.live), number));
                if row.dead() > 0 {
                    self.by_dead.insert((index_key(row.dead()), number));
                }
            }
            SegmentStatus::Releasing => {
                self.releasing.insert(number);
            }
        }
    }

    fn unindex(&mut self, number: u32, row: &SegmentRow) {
        self.version += 1;
        self.by_live.remove(&(index_key(row.live), number));
        self.by_dead.remove(&(index_key(row.dead()), number));
        self.releasing.remove(&number);
    }
}

impl Sums {
    pub(super) fn read(&self) -> Census {
        Census { live: self.live.load(Ordering::Relaxed), dead: self.dead.load(Ordering::Relaxed) }
    }

    fn add(&self, row: &SegmentRow) {
        self.live.fetch_add(row.live, Ordering::Relaxed);
        self.dead.fetch_add(row.dead(), Ordering::Relaxed);
    }

    fn subtract(&self, row: &SegmentRow) {
        self.live.fetch_sub(row.live, Ordering::Relaxed);
        self.dead.fetch_sub(row.dead(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Op {
        Insert(u32, u64, u64, u64),
        Remove(u32),
        Clear,
    }

    fn op() -> impl Strategy<Value = Op> {
        let bytes = || 0..1_000_000_u64;
        prop_oneof![
            20 => (0..8_u32, bytes(), bytes(), bytes())
                .prop_map(|(number, used, live, punched)| Op::Insert(number, used, live, punched)),
            5 => (0..8_u32).prop_map(Op::Remove),
            1 => Just(Op::Clear),
        ]
    }

    proptest! {
        #[test]
        fn sums_and_indexes_are_those_of_a_recount(ops in prop::collection::vec(op(), 0..60)) {
            let mut segments = Segments::default();
            let sums = segments.sums();
            for op in ops {
                match op {
                    Op::Insert(number, used, live, punched) => {
                        let statuses = [SegmentStatus::Open, SegmentStatus::Sealed, SegmentStatus::Releasing];
                        let status = statuses[usize::try_from(punched % 3).unwrap()];
                        let row = SegmentRow { status, used, live, punched, ..SegmentRow::new(1) };
                        segments.insert(number, row);
                    }
                    Op::Remove(number) => segments.remove(number),
                    Op::Clear => segments.clear(),
                }
                let recount = segments.rows.iter().fold(Census::default(), |census, (_, row)| Census {
                    live: census.live + row.live,
                    dead: census.dead + row.dead(),
                });
                prop_assert_eq!(sums.read(), recount);
                let with = |status, is_wanted: fn(&SegmentRow) -> bool| -> BTreeSet<u32> {
                    let rows = segments.rows.iter();
                    rows.filter(|(_, row)| row.status == status && is_wanted(row)).map(|(n, _)| *n).collect()
                };
                let emptiest: Vec<_> = segments.emptiest(500_000).collect();
                prop_assert!(emptiest.is_sorted_by_key(|(_, row)| row.live));
                let found: BTreeSet<u32> = emptiest.iter().map(|(used, _)| used.0).collect();
                prop_assert_eq!(found, with(SegmentStatus::Sealed, |row| row.live < 500_000));
                let found: BTreeSet<u32> = segments.deadest(0).map(|(used, _)| used.0).collect();
                prop_assert_eq!(found, with(SegmentStatus::Sealed, |row| row.dead() > 0));
                prop_assert_eq!(&segments.releasing, &with(SegmentStatus::Releasing, |_| true));
            }
        }
    }
}
