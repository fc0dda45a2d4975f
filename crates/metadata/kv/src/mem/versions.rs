//! Rows with the older versions that open snapshots still need.
//!
//! Every write takes the next sequence number. A reader at sequence `s` sees, of each row, the
//! newest version not newer than `s`. A version that was superseded at `s` is dropped when no
//! snapshot older than `s` is left, so without snapshots there is one version of each row.

use crate::range::OwnedRange;
use crate::{Direction, Family, Op, WriteBatch};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

/// One version; `None` where the row was removed.
type Version = (u64, Option<Bytes>);

#[derive(Debug)]
struct Row {
    newest: Version,
    /// Ascending by sequence; nearly always empty.
    older: Vec<Version>,
}

impl Row {
    fn at(&self, sequence: u64) -> Option<&Bytes> {
        if self.newest.0 <= sequence {
            return self.newest.1.as_ref();
        }
        let older = self.older.iter().rev().find(|v| v.0 <= sequence)?;
        older.1.as_ref()
    }
}

#[derive(Debug, Default)]
pub(super) struct Versions {
    families: BTreeMap<Family, BTreeMap<Bytes, Row>>,
    sequence: u64,
    /// Sequence numbers that readers stand at, with their count.
    snapshots: BTreeMap<u64, usize>,
    /// Rows that hold a version superseded at this sequence, oldest first.
    superseded: VecDeque<(u64, Family, Bytes)>,
}

impl Versions {
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(super) fn apply(&mut self, batch: &WriteBatch) {
        self.sequence += 1;
        for op in batch.ops() {
            match op {
                Op::Put { family, key, value } => self.set(*family, key, Some(value.clone())),
                Op::Delete { family, key } => self.set(*family, key, None),
                Op::DeleteRange { family, from, to } => self.clear(*family, from, to),
            }
        }
        self.prune();
    }

    pub(super) fn get(&self, family: Family, key: &[u8], sequence: u64) -> Option<Bytes> {
        let row = self.families.get(&family)?.get(key)?;
        row.at(sequence).cloned()
    }

    /// Returns up to `limit` rows of a range as of `sequence`, and whether the range ended.
    pub(super) fn page(
        &self,
        family: Family,
        range: &OwnedRange,
        direction: Direction,
        sequence: u64,
        limit: usize,
    ) -> (Vec<(Bytes, Bytes)>, bool) {
        let Some(table) = self.families.get(&family).filter(|_| !range.is_empty()) else {
            return (Vec::new(), true);
        };
        let rows = table.range::<[u8], _>(range.bounds());
        let seen = |(key, row): (&Bytes, &Row)| Some((key.clone(), row.at(sequence)?.clone()));
        let page: Vec<_> = match direction {
            Direction::Forward => rows.filter_map(seen).take(limit).collect(),
            Direction::Reverse => rows.rev().filter_map(seen).take(limit).collect(),
        };
        let ended = page.len() < limit;
        (page, ended)
    }

    /// Keeps the present state readable until [`Versions::release`] of the number returned.
    pub(super) fn pin(&mut self) -> u64 {
        *self.snapshots.entry(self.sequence).or_default() += 1;
        self.sequence
    }

    pub(super) fn release(&mut self, sequence: u64) {
        if let Some(count) = self.snapshots.get_mut(&sequence) {
            *count -= 1;
            if *count == 0 {
                self.snapshots.remove(&sequence);
            }
        }
        self.prune();
    }

    /// Returns the newest state as one batch of puts.
    pub(super) fn into_batch(self) -> WriteBatch {
        let mut batch = WriteBatch::new();
        for (family, table) in self.families {
            for (key, row) in table {
                if let Some(value) = row.newest.1 {
                    batch.put(family, key, value);
                }
            }
        }
        batch
    }

    fn set(&mut self, family: Family, key: &Bytes, value: Option<Bytes>) {
        let table = self.families.entry(family).or_default();
        let version = (self.sequence, value);
        match table.get_mut(key) {
            // A second change of the same batch: nobody can stand between the two.
            Some(row) if row.newest.0 == self.sequence => row.newest = version,
            Some(row) => row.older.push(std::mem::replace(&mut row.newest, version)),
            None if version.1.is_none() => return,
            None => {
                let older = Vec::new();
                let newest = version;
                table.insert(key.clone(), Row { newest, older });
                return;
            }
        }
        self.superseded.push_back((self.sequence, family, key.clone()));
    }

    fn clear(&mut self, family: Family, from: &Bytes, to: &Bytes) {
        let Some(table) = self.families.get(&family) else {
            return;
        };
        let keys: Vec<Bytes> = table
            .range::<[u8], _>((Bound::Included(from.as_ref()), Bound::Excluded(to.as_ref())))
            .filter(|(_, row)| row.newest.1.is_some())
            .map(|(key, _)| key.clone())
            .collect();
        for key in keys {
            self.set(family, &key, None);
        }
    }

    fn prune(&mut self) {
        let oldest = self.snapshots.keys().next().copied();
        let oldest = oldest.unwrap_or(self.sequence);
        while let Some((sequence, _, _)) = self.superseded.front() {
            if *sequence > oldest {
                return;
            }
            let (_, family, key) = self.superseded.pop_front().expect("front was there");
            self.prune_row(family, &key, oldest);
        }
    }

    fn prune_row(&mut self, family: Family, key: &Bytes, oldest: u64) {
        let Some(table) = self.families.get_mut(&family) else {
            return;
        };
        let Some(row) = table.get_mut(key) else {
            return;
        };
        if row.newest.0 <= oldest {
            row.older.clear();
            if row.newest.1.is_none() {
                table.remove(key);
            }
        } else if let Some(last) = row.older.iter().rposition(|v| v.0 <= oldest) {
            row.older.drain(..last);
        }
    }

    /// Number of versions held, removed rows included.
    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        let rows = self.families.values().flat_map(BTreeMap::values);
        rows.map(|row| 1 + row.older.len()).sum()
    }
}
