//! The seam between consensus and the state machines: bytes in, rows changed, bytes out.
//!
//! `cluster` runs one [`StateMachine`] per Raft group. It hands each committed command to `apply`
//! together with an [`Overlay`] over the group's rows, and writes the overlay's changes in the same
//! atomic batch as the applied log id. Nothing in a machine does I/O of its own, reads a clock or
//! draws a random number, so every replica computes the same rows and the same outcome.
//!
//! **Invariant:** `apply` is a function of the rows, the context and the command alone.

use bytes::Bytes;
use lakeport_kv::{Direction, RowIter, Rows};
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use std::cmp::Ordering;
use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;

/// What consensus knows about the command being applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyContext {
    /// Raft index of the entry. Several commands of one entry share it.
    pub index: u64,
    pub term: u64,
    /// Stamped by the leader that proposed the entry; never goes back along the log.
    pub stamp: TimestampMs,
}

pub trait StateMachine: Send + Sync + 'static {
    /// Applies one committed command and returns its encoded outcome. A refusal is an outcome, and
    /// has changed no row. Every [`ApplyError`] stops the node: a replica that can't apply must not
    /// go on without it.
    ///
    /// # Durability
    /// None by itself: the caller writes the overlay's changes together with the applied log id.
    fn apply(
        &self,
        rows: &mut Overlay<'_>,
        ctx: ApplyContext,
        command: &[u8],
    ) -> Result<Vec<u8>, ApplyError>;

    /// Answers an encoded query from one consistent view of the rows. An error leaves the machine
    /// unharmed.
    fn query(&self, rows: &dyn Rows, query: &[u8]) -> Result<Vec<u8>, ApplyError>;

    /// `index` or `control`, for logs and metric labels.
    fn name(&self) -> &'static str;
}

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// Written by a newer version: this node must be upgraded before it goes on.
    #[error(
        "unknown {machine} command (version {version}), written by a newer release: upgrade this node"
    )]
    UnknownCommand {
        machine: &'static str,
        /// Format version that the command states; 0 when it states none.
        version: u32,
    },
    /// Asked by a newer version. Never returned by `apply`.
    #[error("unknown {machine} query, sent by a newer release: upgrade this node")]
    UnknownQuery { machine: &'static str },
    /// A row or a command does not decode, or rows contradict each other.
    #[error("corrupt {what} at row {}", hex(.key))]
    Corrupt {
        /// Kind of row or message.
        what: &'static str,
        /// Key of the row; empty for a message.
        key: Vec<u8>,
    },
    #[error("failed to read metadata: {0}")]
    Kv(#[from] lakeport_kv::Error),
}

impl ApplyError {
    pub fn corrupt_message(what: &'static str) -> Self {
        Self::Corrupt { what, key: Vec::new() }
    }

    pub fn corrupt_row(what: &'static str, key: &[u8]) -> Self {
        Self::Corrupt { what, key: key.to_vec() }
    }
}

impl HasClass for ApplyError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::UnknownCommand { .. } => ErrorClass::Internal,
            Self::UnknownQuery { .. } => ErrorClass::NotImplemented,
            Self::Corrupt { .. } => ErrorClass::Corruption,
            Self::Kv(e) => e.class(),
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Changes on top of rows that stay as they are: each read sees the changes made so far.
///
/// One overlay serves a whole batch of commands, so what one command wrote is read by the next
/// without touching the store.
pub struct Overlay<'a> {
    base: &'a dyn Rows,
    changes: BTreeMap<Vec<u8>, Option<Bytes>>,
    bytes: usize,
    n_writes: u64,
}

/// What a changed row takes beside key and value, in memory and in a store's batch.
const CHANGE_OVERHEAD_BYTES: usize = 32;

impl<'a> Overlay<'a> {
    pub fn new(base: &'a dyn Rows) -> Self {
        Self { base, changes: BTreeMap::new(), bytes: 0, n_writes: 0 }
    }

    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Bytes>) {
        self.change(key.into(), Some(value.into()));
    }

    /// Removes a row, whether it is there or not.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) {
        self.change(key.into(), None);
    }

    fn change(&mut self, key: Vec<u8>, value: Option<Bytes>) {
        let len = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        let row = key.len() + CHANGE_OVERHEAD_BYTES;
        self.n_writes += 1;
        self.bytes += row + len(&value);
        if let Some(replaced) = self.changes.insert(key, value) {
            self.bytes -= row + len(&replaced);
        }
    }

    /// About what the changes take in a store's batch, never less.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Number of calls of `put` and `delete` so far: tells whether a command changed anything.
    pub fn n_writes(&self) -> u64 {
        self.n_writes
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The changes in key order; `None` is a removal.
    pub fn into_changes(mut self) -> Vec<(Vec<u8>, Option<Bytes>)> {
        self.take_changes()
    }

    /// As [`Overlay::into_changes`], and nothing is changed any more: for a caller that writes them
    /// to the rows below before it goes on.
    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Bytes>)> {
        self.bytes = 0;
        std::mem::take(&mut self.changes).into_iter().collect()
    }
}

impl Rows for Overlay<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, lakeport_kv::Error> {
        match self.changes.get(key) {
            Some(change) => Ok(change.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, direction: Direction) -> RowIter<'_> {
        scan_changed(self.base, &self.changes, from, to, direction)
    }
}

/// Scans rows with changes on top of them.
pub(crate) fn scan_changed<'a>(
    base: &'a dyn Rows,
    changes: &'a BTreeMap<Vec<u8>, Option<Bytes>>,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    direction: Direction,
) -> RowIter<'a> {
    if is_empty_range(from, to) {
        return Box::new(std::iter::empty());
    }
    let changes = changes.range::<[u8], _>((from, to));
    let base = base.scan(from, to, direction);
    if changes.clone().next().is_none() {
        return base;
    }
    Box::new(Merged { changes, base: base.peekable(), direction })
}

/// Whether no key lies between the bounds. `BTreeMap::range` panics on those.
fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Included(a), Bound::Included(b)) => a > b,
        (Bound::Included(a) | Bound::Excluded(a), Bound::Included(b) | Bound::Excluded(b)) => {
            a >= b
        }
        _ => false,
    }
}

/// A scan of changes over base rows, in either direction; a change hides the base row of its key.
struct Merged<'o> {
    changes: btree_map::Range<'o, Vec<u8>, Option<Bytes>>,
    base: std::iter::Peekable<RowIter<'o>>,
    direction: Direction,
}

impl<'o> Merged<'o> {
    fn peek_change(&self) -> Option<(&'o Vec<u8>, &'o Option<Bytes>)> {
        let mut ahead = self.changes.clone();
        match self.direction {
            Direction::Forward => ahead.next(),
            Direction::Reverse => ahead.next_back(),
        }
    }

    fn step_change(&mut self) {
        match self.direction {
            Direction::Forward => self.changes.next(),
            Direction::Reverse => self.changes.next_back(),
        };
    }
}

impl Iterator for Merged<'_> {
    type Item = Result<(Bytes, Bytes), lakeport_kv::Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some((key, change)) = self.peek_change() else {
                return self.base.next();
            };
            let order = match self.base.peek() {
                Some(Err(_)) => return self.base.next(),
                None => Ordering::Less,
                Some(Ok((base_key, _))) => {
                    let order = key.as_slice().cmp(base_key);
                    match self.direction {
                        Direction::Forward => order,
                        Direction::Reverse => order.reverse(),
                    }
                }
            };
            if order == Ordering::Greater {
                return self.base.next();
            }
            if order == Ordering::Equal {
                self.base.next();
            }
            self.step_change();
            if let Some(value) = change {
                return Some(Ok((Bytes::copy_from_slice(key), value.clone())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_kv::{Durability, Family, Kv, MemKv, WriteBatch};
    use proptest::prelude::*;

    const ROWS: Family = Family("rows");

    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(0u8..3, 0..3)
    }

    fn bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
        prop_oneof![
            key().prop_map(Bound::Included),
            key().prop_map(Bound::Excluded),
            Just(Bound::Unbounded),
        ]
    }

    fn is_inside(key: &[u8], from: &Bound<Vec<u8>>, to: &Bound<Vec<u8>>) -> bool {
        let above = match from {
            Bound::Included(from) => key >= from.as_slice(),
            Bound::Excluded(from) => key > from.as_slice(),
            Bound::Unbounded => true,
        };
        above
            && match to {
                Bound::Included(to) => key <= to.as_slice(),
                Bound::Excluded(to) => key < to.as_slice(),
                Bound::Unbounded => true,
            }
    }

    proptest! {
        /// An overlay reads like the rows it will leave behind.
        #[test]
        fn reads_like_a_map(
            base in prop::collection::btree_map(key(), any::<u8>(), 0..8),
            changes in prop::collection::vec((key(), prop::option::of(any::<u8>())), 0..8),
            from in bound(),
            to in bound(),
        ) {
            let kv = MemKv::new();
            let mut batch = WriteBatch::new();
            for (key, value) in &base {
                batch.put(ROWS, key, [*value]);
            }
            kv.write(batch, Durability::Synced).unwrap();
            let rows = kv.rows(ROWS);
            let mut overlay = Overlay::new(&*rows);
            let mut map = base;
            for (key, value) in changes {
                match value {
                    Some(value) => {
                        overlay.put(key.clone(), vec![value]);
                        map.insert(key, value);
                    }
                    None => {
                        overlay.delete(key.clone());
                        map.remove(&key);
                    }
                }
            }
            let bytes: usize = overlay
                .changes
                .iter()
                .map(|(key, value)| {
                    key.len() + value.as_ref().map_or(0, Bytes::len) + CHANGE_OVERHEAD_BYTES
                })
                .sum();
            prop_assert_eq!(overlay.bytes(), bytes);
            let mut expected: Vec<(Vec<u8>, u8)> = map
                .iter()
                .filter(|(key, _)| is_inside(key, &from, &to))
                .map(|(key, value)| (key.clone(), *value))
                .collect();
            let bounds = || (from.as_ref().map(Vec::as_slice), to.as_ref().map(Vec::as_slice));
            for direction in [Direction::Forward, Direction::Reverse] {
                let found: Vec<(Vec<u8>, u8)> = overlay
                    .scan(bounds().0, bounds().1, direction)
                    .map(|row| row.map(|(key, value)| (key.to_vec(), value[0])).unwrap())
                    .collect();
                prop_assert_eq!(&found, &expected);
                expected.reverse();
            }
            for (key, value) in &map {
                prop_assert_eq!(overlay.get(key).unwrap(), Some(Bytes::from(vec![*value])));
            }
        }
    }
}
