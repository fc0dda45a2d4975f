//! The record that detects a rollback of all of a node's drives, for example to a disk snapshot.
//! The vote guard is then rolled back together with the log, so only other nodes can notice. See
//! `docs/internals/formats/raft-log.md`.

use crate::error::Error;
use crate::keys;
use lakeport_kv::{Durability, Kv, WriteBatch};

/// A node's own record of its starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartRecord {
    /// The node may have asked for an incarnation without learning its number.
    Unknown,
    /// The node has requested no incarnation since it got this one.
    Started(u64),
    /// This store was found to be rolled back, and must never take part again.
    RolledBack,
}

const STARTED: u8 = 1;
const ROLLED_BACK: u8 = 2;

impl StartRecord {
    /// Reads the record. Blocks.
    pub fn read(kv: &dyn Kv) -> Result<Self, Error> {
        let row = kv.rows(keys::META).get(keys::START)?;
        Ok(match row.as_deref() {
            Some([STARTED, number @ ..]) => <[u8; 8]>::try_from(number)
                .map_or(Self::Unknown, |n| Self::Started(u64::from_be_bytes(n))),
            Some([ROLLED_BACK]) => Self::RolledBack,
            _ => Self::Unknown,
        })
    }

    /// Writes and syncs the record. Blocks.
    pub fn write(self, kv: &dyn Kv) -> Result<(), Error> {
        let row = match self {
            Self::Unknown => vec![0],
            Self::Started(number) => [&[STARTED][..], &number.to_be_bytes()[..]].concat(),
            Self::RolledBack => vec![ROLLED_BACK],
        };
        let mut batch = WriteBatch::new();
        batch.put(keys::META, keys::START, row);
        Ok(kv.write(batch, Durability::Synced)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_kv::MemKv;

    #[test]
    fn the_record_keeps_its_format() {
        let kv = MemKv::new();
        assert_eq!(StartRecord::read(&kv).unwrap(), StartRecord::Unknown);
        let rows: [(StartRecord, &[u8]); 3] = [
            (StartRecord::Started(258), &[1, 0, 0, 0, 0, 0, 0, 1, 2]),
            (StartRecord::RolledBack, &[2]),
            (StartRecord::Unknown, &[0]),
        ];
        for (record, bytes) in rows {
            record.write(&kv).unwrap();
            let row = kv.rows(keys::META).get(&[0, 1]).unwrap();
            assert_eq!(row.as_deref(), Some(bytes));
            assert_eq!(StartRecord::read(&kv).unwrap(), record);
        }
    }
}
