//! The mirror's own rows, which each copy stores in a separate family. Numbers are little endian.
//! Each value starts with its version, and ends with a checksum: the first 8 bytes of the BLAKE3
//! hash of the preceding bytes.
//!
//! | key | value between version and check | written |
//! | --- | --- | --- |
//! | `copy` | set id (16), copy id (16) | once, when the copy is filled |
//! | `members` | generation (8), number of live copies (1), their ids (16 each, ascending), number of history entries (1), history (generation 8, mark 8; ascending, this generation last) | when the set of live copies changes |
//! | `sequence` | sequence number (8) | in every batch |
//! | `touched/` + sequence number (8, big endian) | see `touched` | in every batch |

use crate::{Error, Family, Rows, WriteBatch};
use bytes::Bytes;
use std::fmt;

/// The family of the mirror's own rows.
pub const MIRROR: Family = Family("lakeport-mirror");

/// The number of generations that are remembered to distinguish a stale copy from a diverged one.
const HISTORY_LEN: usize = 32;
/// The most copies in a set. The count is stored in one byte, and no deployment needs more.
pub(super) const MAX_COPIES: usize = 16;

const COPY_KEY: &[u8] = b"copy";
const MEMBERS_KEY: &[u8] = b"members";
const SEQUENCE_KEY: &[u8] = b"sequence";
const VERSION: u8 = 1;
const CHECK_LEN: usize = 8;

/// The random id of a set or a copy. A copy gets a new id each time it is filled.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Id(pub(super) [u8; 16]);

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CopyRecord {
    pub(super) set: Id,
    pub(super) copy: Id,
}

/// Diverged generations with the same number differ in their random mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Generation {
    pub(super) number: u64,
    pub(super) mark: u64,
}

/// The live copies and the generation history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Members {
    /// Sorted in ascending order.
    pub(super) live: Vec<Id>,
    /// Sorted in ascending order and never empty. The last entry is the current generation.
    history: Vec<Generation>,
}

/// The mirror's own rows of one copy, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CopyRows {
    pub(super) record: CopyRecord,
    pub(super) members: Members,
    pub(super) sequence: u64,
}

impl Members {
    pub(super) fn new(generation: Generation, mut live: Vec<Id>) -> Self {
        live.sort_unstable();
        let history = vec![generation];
        Self { live, history }
    }

    pub(super) fn generation(&self) -> Generation {
        *self.history.last().expect("never empty")
    }

    /// Returns the next generation, in which the copies `live` are live.
    pub(super) fn next(&self, mark: u64, live: Vec<Id>) -> Self {
        let number = self.generation().number + 1;
        let mut next = Self::new(Generation { number, mark }, live);
        let known = self.history.len();
        let kept = &self.history[known - known.min(HISTORY_LEN - 1)..];
        next.history = [kept, &next.history].concat();
        next
    }

    /// Whether `other` is newer than this generation, or has another mark than this history
    /// records. A generation that is older than the history is assumed to be an ancestor.
    pub(super) fn diverged_from(&self, other: Generation) -> bool {
        match self.history.iter().find(|g| g.number == other.number) {
            Some(known) => known.mark != other.mark,
            None => other.number > self.generation().number,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.extend(self.generation().number.to_le_bytes());
        out.push(u8::try_from(self.live.len()).expect("at most MAX_COPIES"));
        self.live.iter().for_each(|id| out.extend(id.0));
        out.push(u8::try_from(self.history.len()).expect("at most HISTORY_LEN"));
        for generation in &self.history {
            out.extend(generation.number.to_le_bytes());
            out.extend(generation.mark.to_le_bytes());
        }
        out
    }

    fn decode(mut body: &[u8]) -> Option<Self> {
        let number = u64::from_le_bytes(take(&mut body)?);
        let [n_live] = take(&mut body)?;
        let live: Option<Vec<Id>> = (0..n_live).map(|_| take(&mut body).map(Id)).collect();
        let [n_history] = take(&mut body)?;
        let entry = |body: &mut &[u8]| {
            Some(Generation {
                number: u64::from_le_bytes(take(body)?),
                mark: u64::from_le_bytes(take(body)?),
            })
        };
        let history: Option<Vec<Generation>> = (0..n_history).map(|_| entry(&mut body)).collect();
        let live = live?;
        let history = history?;
        let ascending = live.is_sorted_by(|a, b| a < b);
        let ordered = history.is_sorted_by(|a, b| a.number < b.number);
        let fits = history.last().is_some_and(|g| g.number == number);
        (body.is_empty() && ascending && ordered && fits).then_some(Self { live, history })
    }
}

pub(super) fn put_copy(batch: &mut WriteBatch, record: CopyRecord) {
    let mut out = vec![VERSION];
    out.extend(record.set.0);
    out.extend(record.copy.0);
    batch.put_uncounted(MIRROR, COPY_KEY, seal(out));
}

pub(super) fn put_members(batch: &mut WriteBatch, members: &Members) {
    batch.put_uncounted(MIRROR, MEMBERS_KEY, seal(members.encode()));
}

pub(super) fn put_sequence(batch: &mut WriteBatch, sequence: u64) {
    let mut out = vec![VERSION];
    out.extend(sequence.to_le_bytes());
    batch.put_uncounted(MIRROR, SEQUENCE_KEY, seal(out));
}

/// Returns `None` if the store is not a copy of a mirror.
pub(super) fn read_rows(store: &str, rows: &dyn Rows) -> Result<Option<CopyRows>, Error> {
    let damaged = |what: &str| Error::Corrupt {
        store: store.to_owned(),
        reason: format!("mirror row {what:?} is corrupt"),
    };
    let Some(copy) = rows.get(COPY_KEY)? else {
        return Ok(None);
    };
    let record = decode_copy(&copy).ok_or_else(|| damaged("copy"))?;
    let members = rows.get(MEMBERS_KEY)?;
    let members = members.as_ref().and_then(open).and_then(Members::decode);
    let sequence = rows.get(SEQUENCE_KEY)?;
    let sequence = sequence.as_ref().and_then(open).and_then(decode_sequence);
    Ok(Some(CopyRows {
        record,
        members: members.ok_or_else(|| damaged("members"))?,
        sequence: sequence.ok_or_else(|| damaged("sequence"))?,
    }))
}

fn decode_copy(value: &Bytes) -> Option<CopyRecord> {
    let mut body = open(value)?;
    let record = CopyRecord { set: Id(take(&mut body)?), copy: Id(take(&mut body)?) };
    body.is_empty().then_some(record)
}

fn decode_sequence(mut body: &[u8]) -> Option<u64> {
    let sequence = u64::from_le_bytes(take(&mut body)?);
    body.is_empty().then_some(sequence)
}

pub(super) fn seal(mut body: Vec<u8>) -> Vec<u8> {
    let check = blake3::hash(&body);
    body.extend(&check.as_bytes()[..CHECK_LEN]);
    body
}

/// Returns the bytes between the version and the checksum, if both are valid.
pub(super) fn open(value: &Bytes) -> Option<&[u8]> {
    let (body, check) = value.split_last_chunk::<CHECK_LEN>()?;
    let (version, rest) = body.split_first()?;
    let right = blake3::hash(body).as_bytes()[..CHECK_LEN] == check[..];
    (right && *version == VERSION).then_some(rest)
}

pub(super) fn take<const N: usize>(body: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = body.split_first_chunk::<N>()?;
    *body = rest;
    Some(*head)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Durability, Kv, MemKv};

    fn generation(number: u64) -> Generation {
        Generation { number, mark: number * 1000 }
    }

    #[test]
    fn rows_come_back_and_damage_is_found() {
        let kv = MemKv::new();
        assert_eq!(read_rows("x", &*kv.rows(MIRROR)), Ok(None));
        let record = CopyRecord { set: Id([1; 16]), copy: Id([2; 16]) };
        let members = Members::new(generation(7), vec![Id([2; 16]), Id([1; 16])]);
        let mut batch = WriteBatch::new();
        put_copy(&mut batch, record);
        put_members(&mut batch, &members);
        put_sequence(&mut batch, 99);
        kv.write(batch, Durability::Synced).unwrap();
        let rows = read_rows("x", &*kv.rows(MIRROR)).unwrap().unwrap();
        assert_eq!((rows.record, rows.sequence), (record, 99));
        assert_eq!(rows.members, members);
        for key in [COPY_KEY, MEMBERS_KEY, SEQUENCE_KEY] {
            let value = kv.rows(MIRROR).get(key).unwrap().unwrap();
            for at in 0..value.len() {
                let mut hurt = value.to_vec();
                hurt[at] ^= 1;
                assert_eq!(open(&Bytes::from(hurt)), None);
                assert_eq!(open(&value.slice(..at)), None);
            }
        }
    }

    #[test]
    fn history_distinguishes_stale_from_diverged() {
        let mut members = Members::new(generation(1), vec![Id([1; 16])]);
        for number in 2..100 {
            members = members.next(number * 1000, vec![Id([1; 16])]);
        }
        assert_eq!(members.history.len(), HISTORY_LEN);
        for number in 1..100 {
            assert!(!members.diverged_from(generation(number)), "{number} is old");
            let other = Generation { number, mark: 5 };
            let remembered = number > 99 - HISTORY_LEN as u64;
            assert_eq!(members.diverged_from(other), remembered, "{number}");
        }
        assert!(members.diverged_from(generation(100)), "newer than this");
    }
}
