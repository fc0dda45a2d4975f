//! Records the keys that each recent batch touched, so that a lagging copy can catch up without a
//! full scan. Values are read from a current copy instead of being recorded. Such a value may be
//! newer than the batch, which is safe because every later batch is copied too.
//!
//! Body of a row: number of families (1), then for each: length of its name (1), name, number of
//! keys (4), the keys, number of ranges (4), the ranges (two keys each); a key is its length (4)
//! and its bytes.

use super::records::{MIRROR, open, seal, take};
use crate::{Direction, Error, Family, Kv, Op, Rows, WriteBatch};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The number of batches whose keys are kept. A killed process leaves copies one or two batches
/// apart, and a power cut as many as were unsynced.
pub(super) const KEPT: u64 = 1024;
/// Old rows are removed this many at a time, with one range delete.
pub(super) const TRIMMED_AT_ONCE: u64 = 64;

const PREFIX: &[u8] = b"touched/";
const VERSION: u8 = 1;

/// The keys and ranges that a lagging copy must update.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Touched {
    families: BTreeMap<Family, FamilyTouched>,
    bytes: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct FamilyTouched {
    keys: Vec<Bytes>,
    ranges: Vec<(Bytes, Bytes)>,
}

/// Adds a row that lists the batch's keys to the batch itself.
pub(super) fn put_touched(batch: &mut WriteBatch, sequence: u64) {
    let mut touched = Touched::default();
    for op in batch.ops() {
        touched.add(op);
    }
    batch.put_uncounted(MIRROR, row_key(sequence), seal(touched.encode()));
}

/// Removes the rows from `first` up to, not including, `end`.
pub(super) fn trim_touched(batch: &mut WriteBatch, first: u64, end: u64) {
    batch.delete_range_uncounted(MIRROR, row_key(first), row_key(end));
}

/// Returns the sequence number of the oldest row kept.
pub(super) fn first_kept(rows: &dyn Rows) -> Result<Option<u64>, Error> {
    let from = row_key(0);
    let to = row_key(u64::MAX);
    let mut scan = rows.scan(Bound::Included(&from), Bound::Included(&to), Direction::Forward);
    let first = scan.next().transpose()?;
    Ok(first.and_then(|(key, _)| sequence_of(&key)))
}

impl Touched {
    /// Collects what the batches `(after, through]` touched, up to about `limit_bytes`, and returns
    /// it with the last batch collected. Returns `None` if rows are missing because the copy is too
    /// far behind.
    pub(super) fn collect(
        source: &dyn Kv,
        families: &[Family],
        after: u64,
        through: u64,
        limit_bytes: usize,
    ) -> Result<Option<(Self, u64)>, Error> {
        let mut touched = Self::default();
        let from = row_key(after);
        let to = row_key(through);
        let bounds = (Bound::Excluded(&from[..]), Bound::Included(&to[..]));
        let mut last = after;
        for row in source.rows(MIRROR).scan(bounds.0, bounds.1, Direction::Forward) {
            let (key, value) = row?;
            if sequence_of(&key) != Some(last + 1) {
                return Ok(None);
            }
            let decoded = open(&value).and_then(|body| touched.decode(body, &value, families));
            decoded.ok_or_else(|| Error::Corrupt {
                store: "copy".into(),
                reason: format!("change record {} is corrupt", last + 1),
            })?;
            last += 1;
            if touched.bytes >= limit_bytes {
                break;
            }
        }
        let ended = last == through || touched.bytes >= limit_bytes;
        for family in touched.families.values_mut() {
            family.keys.sort_unstable();
            family.keys.dedup();
        }
        Ok(ended.then_some((touched, last)))
    }

    /// Passes to `change`, in order, the operations that bring these keys to their state in
    /// `source`.
    pub(super) fn changes<E: From<Error>>(
        &self,
        source: &dyn Kv,
        mut change: impl FnMut(Op) -> Result<(), E>,
    ) -> Result<(), E> {
        for (family, touched) in &self.families {
            let family = *family;
            let rows = source.rows(family);
            for (from, to) in &touched.ranges {
                let from = from.clone();
                let to = to.clone();
                change(Op::DeleteRange { family, from, to })?;
            }
            for (from, to) in &touched.ranges {
                let bounds = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
                for row in rows.scan(bounds.0, bounds.1, Direction::Forward) {
                    let (key, value) = row?;
                    change(Op::Put { family, key, value })?;
                }
            }
            for key in &touched.keys {
                let key = key.clone();
                change(match rows.get(&key)? {
                    Some(value) => Op::Put { family, key, value },
                    None => Op::Delete { family, key },
                })?;
            }
        }
        Ok(())
    }

    fn add(&mut self, op: &Op) {
        let family = self.families.entry(op.family()).or_default();
        match op {
            Op::Put { key, .. } | Op::Delete { key, .. } => family.keys.push(key.clone()),
            Op::DeleteRange { from, to, .. } => family.ranges.push((from.clone(), to.clone())),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.push(u8::try_from(self.families.len()).expect("a store has few families"));
        for (family, touched) in &self.families {
            let name = family.0.as_bytes();
            out.push(u8::try_from(name.len()).expect("family names are short"));
            out.extend(name);
            put_count(&mut out, touched.keys.len());
            touched.keys.iter().for_each(|key| put_key(&mut out, key));
            put_count(&mut out, touched.ranges.len());
            for (from, to) in &touched.ranges {
                put_key(&mut out, from);
                put_key(&mut out, to);
            }
        }
        out
    }

    /// Adds the keys of a stored row. They share the row's memory.
    fn decode(&mut self, mut body: &[u8], value: &Bytes, families: &[Family]) -> Option<()> {
        let [n_families] = take(&mut body)?;
        for _ in 0..n_families {
            let [name_len] = take(&mut body)?;
            let (name, rest) = body.split_at_checked(usize::from(name_len))?;
            body = rest;
            let family = families.iter().find(|family| family.0.as_bytes() == name)?;
            let touched = self.families.entry(*family).or_default();
            for _ in 0..u32::from_le_bytes(take(&mut body)?) {
                touched.keys.push(take_key(&mut body, value)?);
            }
            for _ in 0..u32::from_le_bytes(take(&mut body)?) {
                let from = take_key(&mut body, value)?;
                touched.ranges.push((from, take_key(&mut body, value)?));
            }
        }
        self.bytes += value.len();
        body.is_empty().then_some(())
    }
}

fn row_key(sequence: u64) -> Vec<u8> {
    [PREFIX, &sequence.to_be_bytes()].concat()
}

fn sequence_of(key: &[u8]) -> Option<u64> {
    let number = key.strip_prefix(PREFIX)?;
    Some(u64::from_be_bytes(number.try_into().ok()?))
}

fn put_count(out: &mut Vec<u8>, n: usize) {
    let n = u32::try_from(n).expect("a batch is bounded");
    out.extend(n.to_le_bytes());
}

fn put_key(out: &mut Vec<u8>, key: &[u8]) {
    put_count(out, key.len());
    out.extend(key);
}

fn take_key(body: &mut &[u8], value: &Bytes) -> Option<Bytes> {
    let len = usize::try_from(u32::from_le_bytes(take(body)?)).ok()?;
    let (key, rest) = body.split_at_checked(len)?;
    *body = rest;
    Some(value.slice_ref(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Durability, MemKv};
    use proptest::prelude::*;

    const F: Family = Family("f");
    const G: Family = Family("g");

    fn write(kv: &MemKv, mut batch: WriteBatch, sequence: u64) {
        put_touched(&mut batch, sequence);
        kv.write(batch, Durability::Synced).unwrap();
    }

    fn state(kv: &MemKv) -> Vec<(Family, Bytes, Bytes)> {
        let mut all = Vec::new();
        for family in [F, G] {
            let rows = kv.rows(family);
            let scan = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
            all.extend(scan.map(|row| row.map(|(k, v)| (family, k, v)).unwrap()));
        }
        all
    }

    proptest! {
        /// A copy that stopped after any batch of any sequence catches up to the final state.
        #[test]
        fn brings_a_copy_forward(
            ops in proptest::collection::vec((0u8..3, 0u8..6, 0u8..6, any::<bool>()), 1..40),
            stopped in 0usize..40,
            limit in 1usize..400,
        ) {
            let source = MemKv::new();
            let copy = MemKv::new();
            for (n, (kind, a, b, in_f)) in ops.iter().enumerate() {
                let family = if *in_f { F } else { G };
                let mut batch = WriteBatch::new();
                match kind {
                    0 => batch.put(family, [*a], [*b, n.to_le_bytes()[0]]),
                    1 => batch.delete(family, [*a]),
                    _ => batch.delete_range(family, [*a], [*b]),
                }
                if n < stopped {
                    copy.write(batch.clone(), Durability::Synced).unwrap();
                }
                write(&source, batch, n as u64 + 1);
            }
            let mut at = stopped.min(ops.len()) as u64;
            let end = ops.len() as u64;
            while at < end {
                                let found = Touched::collect(&source, &[F, G], at, end, limit).unwrap();
                let (touched, through) = found.unwrap();
                prop_assert!(through > at);
                let mut batch = WriteBatch::new();
                touched.changes(&source, |op| { batch.push(op); Ok::<(), Error>(()) }).unwrap();
                copy.write(batch, Durability::Synced).unwrap();
                at = through;
            }
            prop_assert_eq!(state(&copy), state(&source));
        }
    }

    #[test]
    fn a_gap_is_detected() {
        let kv = MemKv::new();
        for sequence in [1, 2, 4] {
            write(&kv, WriteBatch::new(), sequence);
        }
        let collect = |after, through| Touched::collect(&kv, &[F], after, through, 1000).unwrap();
        assert!(collect(0, 2).is_some());
        assert!(collect(0, 4).is_none());
        assert!(collect(3, 4).is_some());
        assert!(collect(4, 5).is_none(), "not there at all");
        assert_eq!(first_kept(&*kv.rows(MIRROR)), Ok(Some(1)));
        let mut batch = WriteBatch::new();
        trim_touched(&mut batch, 1, 3);
        kv.write(batch, Durability::Synced).unwrap();
        assert_eq!(first_kept(&*kv.rows(MIRROR)), Ok(Some(4)));
    }
}
