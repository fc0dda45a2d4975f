//! The records that detect a rollback of a node's drives, for example to a disk snapshot.
//! If all are rolled back, so is the vote guard, and only other nodes can notice. See
//! `docs/internals/formats/raft-log.md`.

use crate::error::Error;
use crate::keys;
use lakeport_kv::{Durability, Kv, WriteBatch};
use lakeport_types::DriveId;

/// The generation that a drive's superblock is known to have reached. It detects the rollback of that drive alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriveStamp(pub u64);

impl DriveStamp {
    fn key(drive: DriveId) -> Vec<u8> {
        [keys::DRIVE_STAMP, drive.0.as_bytes()].concat()
    }

    /// 0 for a drive without one. Blocks.
    pub fn read(kv: &dyn Kv, drive: DriveId) -> Result<Self, Error> {
        let row = kv.rows(keys::META).get(&Self::key(drive))?;
        Ok(Self(row.and_then(|row| row.first_chunk().copied()).map_or(0, u64::from_be_bytes)))
    }

    /// Writes and syncs the stamps. Blocks.
    pub fn write(kv: &dyn Kv, stamps: &[(DriveId, Self)]) -> Result<(), Error> {
        let mut batch = WriteBatch::new();
        for (drive, stamp) in stamps {
            batch.put(keys::META, Self::key(*drive), stamp.0.to_be_bytes());
        }
        Ok(kv.write(batch, Durability::Synced)?)
    }
}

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
