//! The deferred writes of one family, and its rows as they make them.

use crate::{Direction, Error, Family, Op, OwnedRange, RowIter, Rows, WriteBatch};
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

#[derive(Clone, Default)]
pub(super) struct Changes {
    /// Deleted ranges. All of `rows` are newer.
    cleared: Vec<Range<Bytes>>,
    /// The new value of each key; `None` if it was deleted.
    rows: BTreeMap<Bytes, Option<Bytes>>,
}

impl Changes {
    pub(super) fn apply(&mut self, op: &Op) {
        match op {
            Op::Put { key, value, .. } => drop(self.rows.insert(key.clone(), Some(value.clone()))),
            Op::Delete { key, .. } => drop(self.rows.insert(key.clone(), None)),
            Op::DeleteRange { from, to, .. } => {
                let range = from.clone()..to.clone();
                self.rows.retain(|key, _| !range.contains(key));
                self.cleared.push(range);
            }
        }
    }

    pub(super) fn add_to(&self, batch: &mut WriteBatch, family: Family) {
        for range in &self.cleared {
            batch.delete_range(family, &range.start, &range.end);
        }
        for (key, value) in &self.rows {
            match value {
                Some(value) => batch.put(family, key, value),
                None => batch.delete(family, key),
            }
        }
    }

    /// Whether the stored row of this key no longer counts.
    fn replace(&self, key: &[u8]) -> bool {
        self.rows.contains_key(key)
            || self.cleared.iter().any(|range| (&range.start[..]..&range.end[..]).contains(&key))
    }
}

/// A snapshot of the stored rows, with the changes applied.
pub(super) struct Layered {
    pub(super) base: Arc<dyn Rows>,
    pub(super) changes: Arc<Changes>,
}

impl Rows for Layered {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.changes.replace(key) {
            return Ok(self.changes.rows.get(key).cloned().flatten());
        }
        self.base.get(key)
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        if OwnedRange::new(from, to).is_empty() {
            return Box::new(std::iter::empty());
        }
        let stored = self.base.scan(from, to, dir);
        let stored =
            stored.filter(|row| !row.as_ref().is_ok_and(|(key, _)| self.changes.replace(key)));
        let changed = self.changes.rows.range::<[u8], _>((from, to));
        let changed = changed.filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        match dir {
            Direction::Forward => merge(stored, changed, Ordering::Less),
            Direction::Reverse => merge(stored, changed.rev(), Ordering::Greater),
        }
    }
}

/// Merges two runs that have no key in common. `first` is how a key compares with those after it.
fn merge<'a>(
    stored: impl Iterator<Item = Result<(Bytes, Bytes), Error>> + Send + 'a,
    changed: impl Iterator<Item = (Bytes, Bytes)> + Send + 'a,
    first: Ordering,
) -> RowIter<'a> {
    let mut stored = stored.peekable();
    let mut changed = changed.peekable();
    let mut has_failed = false;
    Box::new(std::iter::from_fn(move || {
        if has_failed {
            return None;
        }
        let change = changed.next_if(|(key, _)| match stored.peek() {
            Some(Ok((stored, _))) => key.cmp(stored) == first,
            Some(Err(_)) => false,
            None => true,
        });
        let row = change.map(Ok).or_else(|| stored.next())?;
        has_failed = row.is_err();
        Some(row)
    }))
}
