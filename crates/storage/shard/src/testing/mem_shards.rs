use super::faults::{Counters, ReadFault, WriteFault};
use super::mem_drive::MemDrive;
use super::mem_write::MemWrite;
use crate::error::Error;
use crate::status::DriveStatus;
use crate::store::{ShardStore, ShardWrite};
use async_trait::async_trait;
use lakeport_drive::{
    Answer, Blocks, Damage, DriveState, Purpose, ShardPlacement, ShardStat, Trailer,
};
use lakeport_types::{DriveId, PlacementGroupId, ShardId, WriteId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Space of a drive unless told otherwise.
const CAPACITY: u64 = 1 << 40;

/// Shards in memory. Clones share the drives.
#[derive(Clone, Default)]
pub struct MemShards {
    drives: Arc<Mutex<BTreeMap<DriveId, MemDrive>>>,
}

impl MemShards {
    /// A store with these drives, all empty and well.
    pub fn new(drives: &[DriveId]) -> Self {
        let store = Self::default();
        for drive in drives {
            store.add(*drive);
        }
        store
    }

    /// Adds an empty drive, or empties one.
    pub fn add(&self, drive: DriveId) {
        let fresh = MemDrive { capacity: CAPACITY, ..MemDrive::default() };
        self.drives.lock().insert(drive, fresh);
    }

    pub fn set_capacity(&self, drive: DriveId, bytes: u64) {
        if let Some(drive) = self.drives.lock().get_mut(&drive) {
            drive.capacity = bytes;
        }
    }

    /// Takes a drive away with everything on it.
    pub fn remove(&self, drive: DriveId) {
        self.drives.lock().remove(&drive);
    }

    /// Says that a drive is in another node.
    pub fn set_far(&self, drive: DriveId) {
        self.with(drive, |d| d.is_far = true);
    }

    /// Makes every read of a drive go wrong, or well again.
    pub fn read_fault(&self, drive: DriveId, fault: Option<ReadFault>) {
        self.with(drive, |d| d.read_fault = fault);
    }

    /// Makes reads of one shard go wrong.
    pub fn shard_fault(&self, drive: DriveId, shard: ShardId, fault: ReadFault) {
        self.with(drive, |d| d.shard_faults.insert(shard, fault));
    }

    /// Makes writes to a drive go wrong, or well again.
    pub fn write_fault(&self, drive: DriveId, fault: Option<WriteFault>) {
        self.with(drive, |d| d.write_fault = fault);
    }

    /// Ends every fault of every drive.
    pub fn end_faults(&self) {
        for drive in self.drives.lock().values_mut() {
            drive.read_fault = None;
            drive.write_fault = None;
            drive.shard_faults.clear();
        }
    }

    /// Changes one stored byte of a shard, as a medium does that rots. Says whether there was one.
    pub fn rot(&self, drive: DriveId, shard: ShardId, at: usize) -> bool {
        self.with(drive, |d| {
            let byte = d.shards.get_mut(&shard).and_then(|s| s.data.get_mut(at));
            byte.map(|b| *b ^= 0x40).is_some()
        })
        .unwrap_or(false)
    }

    /// Forgets a shard without a trace.
    pub fn lose(&self, drive: DriveId, shard: ShardId) -> bool {
        self.with(drive, |d| d.shards.remove(&shard).is_some()).unwrap_or(false)
    }

    /// What a drive was asked to do.
    pub fn counters(&self, drive: DriveId) -> Counters {
        self.with(drive, |d| d.counters).unwrap_or_default()
    }

    pub fn reset_counters(&self) {
        for drive in self.drives.lock().values_mut() {
            drive.counters = Counters::default();
        }
    }

    /// Every finished shard of every drive.
    pub fn all_shards(&self) -> Vec<(DriveId, ShardId)> {
        let drives = self.drives.lock();
        let of_drive = |(id, drive): (&DriveId, &MemDrive)| -> Vec<_> {
            drive.shards.keys().map(|shard| (*id, *shard)).collect()
        };
        drives.iter().flat_map(of_drive).collect()
    }

    /// Shards being written and neither finished nor aborted.
    pub fn open_writers(&self) -> usize {
        self.drives.lock().values().map(|d| d.open_writers).sum()
    }

    pub(super) fn with<T>(
        &self,
        drive: DriveId,
        work: impl FnOnce(&mut MemDrive) -> T,
    ) -> Option<T> {
        self.drives.lock().get_mut(&drive).map(work)
    }

    /// Runs a read, or what its fault makes of it.
    async fn answer<T>(
        &self,
        drive: DriveId,
        shard: ShardId,
        read: impl FnOnce(&mut MemDrive, ShardId, Option<ReadFault>) -> Result<T, Answer>,
    ) -> Result<T, Answer> {
        let fault = self.with(drive, |d| d.fault_of(shard)).ok_or_else(no_such_drive)?;
        match fault {
            Some(ReadFault::Absent) => return Err(Answer::Absent),
            Some(ReadFault::Deleted) => return Err(Answer::Deleted),
            Some(ReadFault::Unknown) => return Err(Answer::unknown("as ordered")),
            Some(ReadFault::Failed) => return Err(Answer::failed("as ordered")),
            Some(ReadFault::Corrupt) => return Err(Answer::corrupt(Damage::Header)),
            Some(ReadFault::Slow(time)) => tokio::time::sleep(time).await,
            Some(ReadFault::Hang) => std::future::pending::<()>().await,
            Some(ReadFault::FlippedByte | ReadFault::FlippedHash | ReadFault::Misdirected)
            | None => {}
        }
        self.with(drive, |d| {
            let shard = match fault {
                Some(ReadFault::Misdirected) => d.some_other(shard).unwrap_or(shard),
                _ => shard,
            };
            read(d, shard, fault)
        })
        .ok_or_else(no_such_drive)?
    }
}

fn status(id: DriveId, drive: &MemDrive) -> DriveStatus {
    DriveStatus {
        drive: id,
        state: match drive.read_fault {
            Some(ReadFault::Failed) => DriveState::Failed { reason: "as ordered".to_owned() },
            Some(ReadFault::Unknown) => DriveState::Starting,
            _ => DriveState::Ok,
        },
        total_bytes: drive.capacity,
        free_bytes: drive.capacity.saturating_sub(drive.used()),
        unchecked: false,
        hardware: None,
    }
}

fn no_such_drive() -> Answer {
    Answer::unknown("no such drive")
}

#[async_trait]
impl ShardStore for MemShards {
    async fn begin(
        &self,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
        _purpose: Purpose,
    ) -> Result<Box<dyn ShardWrite>, Error> {
        let begun = self.with(drive, |d| {
            d.counters.begins += 1;
            match d.write_fault {
                Some(WriteFault::RefuseBegin) => {
                    return Err(Error::Failed { drive, reason: "as ordered".to_owned() });
                }
                Some(WriteFault::Full) => return Err(Error::Full { drive }),
                _ => {}
            }
            let known = d.epochs.get(&place.placement_group).copied();
            if let Some(seen) = known.filter(|seen| place.group_epoch < *seen) {
                return Err(Error::StaleEpoch { drive, seen });
            }
            d.open_writers += 1;
            Ok(())
        });
        begun.ok_or(Error::NoSuchDrive { drive })??;
        Ok(Box::new(MemWrite::new(self.clone(), drive, shard, place)))
    }

    async fn read(
        &self,
        drive: DriveId,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Answer> {
        self.with(drive, |d| {
            d.counters.reads += 1;
            d.counters.blocks += u64::from(n_blocks);
        });
        self.answer(drive, shard, |d, shard, fault| {
            let mut blocks = d.read(shard, first_block, n_blocks)?;
            if fault == Some(ReadFault::FlippedByte) {
                // Another bit in each shard: the same one in two of them cancels out in what is rebuilt.
                let middle = blocks.data.len() / 2;
                blocks.data[middle] ^= 1 << (shard.index % 8);
            }
            if fault == Some(ReadFault::FlippedHash) {
                blocks.hashes[0][0] ^= 1;
            }
            Ok(blocks)
        })
        .await
    }

    async fn trailer(&self, drive: DriveId, shard: ShardId) -> Result<Trailer, Answer> {
        self.with(drive, |d| d.counters.trailers += 1);
        self.answer(drive, shard, |d, shard, fault| {
            let mut trailer = d.find(shard)?.trailer.clone();
            if matches!(fault, Some(ReadFault::FlippedByte | ReadFault::FlippedHash)) {
                trailer.roots[0][0] ^= 1;
            }
            Ok(trailer)
        })
        .await
    }

    async fn stat(&self, drive: DriveId, shard: ShardId) -> Result<ShardStat, Answer> {
        self.answer(drive, shard, |d, shard, _| d.stat(shard)).await
    }

    async fn verify(&self, drive: DriveId, shard: ShardId) -> Result<(), Answer> {
        self.answer(drive, shard, |d, shard, fault| match fault {
            Some(ReadFault::FlippedByte | ReadFault::FlippedHash) => {
                Err(Answer::corrupt(Damage::Root))
            }
            _ => d.verify(shard),
        })
        .await
    }

    async fn delete(&self, drive: DriveId, shards: &[ShardId]) -> Result<(), Error> {
        let deleted = self.with(drive, |d| {
            if matches!(d.read_fault, Some(ReadFault::Unknown | ReadFault::Failed)) {
                return Err(Error::Failed { drive, reason: "as ordered".to_owned() });
            }
            for shard in shards {
                if d.shards.remove(shard).is_some() {
                    d.deleted.insert(*shard);
                    d.counters.deletes += 1;
                }
            }
            Ok(())
        });
        deleted.ok_or(Error::NoSuchDrive { drive })?
    }

    async fn shards_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> Result<Vec<(ShardId, ShardStat)>, Answer> {
        let listed = self.with(drive, |d| {
            if matches!(d.read_fault, Some(ReadFault::Unknown | ReadFault::Failed)) {
                return Err(Answer::unknown("as ordered"));
            }
            let behind = d.shards.keys().filter(|s| after.is_none_or(|after| s.write > after));
            let stats = behind.filter_map(|s| Some((*s, d.stat(*s).ok()?)));
            let mut of_group =
                stats.filter(|(_, stat)| stat.place.placement_group == group).peekable();
            let mut listed: Vec<(ShardId, ShardStat)> = of_group.by_ref().take(max).collect();
            while let (Some(last), Some(next)) = (listed.last(), of_group.peek())
                && last.0.write == next.0.write
            {
                listed.extend(of_group.next());
            }
            Ok(listed)
        });
        listed.ok_or_else(no_such_drive)?
    }

    async fn set_epochs(
        &self,
        drive: DriveId,
        epochs: &[(PlacementGroupId, u64)],
    ) -> Result<(), Error> {
        let told = self.with(drive, |d| {
            for (group, epoch) in epochs {
                let latest = d.epochs.entry(*group).or_default();
                *latest = (*latest).max(*epoch);
            }
        });
        told.ok_or(Error::NoSuchDrive { drive })
    }

    fn is_here(&self, drive: DriveId) -> bool {
        self.with(drive, |d| !d.is_far).unwrap_or_default()
    }

    fn drives(&self) -> Vec<DriveStatus> {
        let drives = self.drives.lock();
        drives.iter().map(|(id, drive)| status(*id, drive)).collect()
    }

    fn status(&self, drive: DriveId) -> Option<DriveStatus> {
        self.drives.lock().get(&drive).map(|found| status(drive, found))
    }
}
