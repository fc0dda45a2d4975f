use super::faults::WriteFault;
use super::mem_drive::{MemDrive, MemShard};
use super::mem_shards::MemShards;
use crate::error::Error;
use crate::store::ShardWrite;
use async_trait::async_trait;
use lakeport_checksum::{BLOCK, Hash};
use lakeport_drive::{ShardPlacement, Trailer};
use lakeport_env::AlignedBuf;
use lakeport_types::{DriveId, ShardId};

const MAX_APPEND: usize = 1024 * 1024;

/// A shard being written into memory. Holds its caller to the rules of [`ShardWrite`].
pub(super) struct MemWrite {
    store: MemShards,
    drive: DriveId,
    shard: ShardId,
    place: ShardPlacement,
    data: Vec<u8>,
    hashes: Vec<Hash>,
    n_appends: usize,
}

impl MemWrite {
    pub(super) fn new(
        store: MemShards,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
    ) -> Self {
        Self { store, drive, shard, place, data: Vec::new(), hashes: Vec::new(), n_appends: 0 }
    }

    fn fault(&self) -> Option<WriteFault> {
        self.store.with(self.drive, |d| d.write_fault).flatten()
    }

    fn failed(&self) -> Error {
        Error::Failed { drive: self.drive, reason: "as ordered".to_owned() }
    }

    fn check(&self, data: &AlignedBuf, blocks: &[Hash]) -> Result<(), Error> {
        let rule = if !self.data.len().is_multiple_of(BLOCK) {
            "only the last append ends in a shorter block"
        } else if data.is_empty() || data.len() > MAX_APPEND {
            "an append has 1 byte to 1 MiB"
        } else if blocks.len() != data.len().div_ceil(BLOCK) {
            "an append comes with a hash for each block"
        } else {
            return Ok(());
        };
        Err(Error::Misuse { rule })
    }
}

#[async_trait]
impl ShardWrite for MemWrite {
    async fn append(&mut self, data: AlignedBuf, blocks: Vec<Hash>) -> Result<(), Error> {
        self.check(&data, &blocks)?;
        match self.fault() {
            Some(WriteFault::FailAppend(n)) if n == self.n_appends => return Err(self.failed()),
            Some(WriteFault::SlowAppend(time)) => tokio::time::sleep(time).await,
            Some(WriteFault::HangAppend) => std::future::pending().await,
            Some(WriteFault::Full) => return Err(Error::Full { drive: self.drive }),
            _ => {}
        }
        self.n_appends += 1;
        self.data.extend_from_slice(&data);
        self.hashes.extend_from_slice(&blocks);
        self.store.with(self.drive, |d| d.counters.appends += 1);
        Ok(())
    }

    async fn finish(mut self: Box<Self>, trailer: Trailer) -> Result<(), Error> {
        let n_lists = trailer.all_blocks.len();
        if trailer.shard_len != self.data.len() as u64 {
            return Err(Error::Misuse { rule: "the trailer states the length of the shard" });
        }
        if n_lists != 0 && n_lists != trailer.roots.len() {
            return Err(Error::Misuse {
                rule: "the trailer has the block hashes of all shards or of none",
            });
        }
        match self.fault() {
            Some(WriteFault::FailFinish) => return Err(self.failed()),
            Some(WriteFault::HangFinish) => std::future::pending().await,
            Some(WriteFault::SlowFinish(time)) => tokio::time::sleep(time).await,
            _ => {}
        }
        let shard = MemShard {
            data: std::mem::take(&mut self.data),
            hashes: std::mem::take(&mut self.hashes),
            place: self.place,
            trailer,
        };
        let finish = |d: &mut MemDrive| {
            d.counters.finishes += 1;
            d.deleted.remove(&self.shard);
            d.shards.insert(self.shard, shard);
        };
        let finished = self.store.with(self.drive, finish);
        finished.ok_or(Error::NoSuchDrive { drive: self.drive })?;
        match self.fault() {
            Some(WriteFault::FinishUnreported) => Err(self.failed()),
            _ => Ok(()),
        }
    }

    async fn abort(self: Box<Self>) {}
}

impl Drop for MemWrite {
    fn drop(&mut self) {
        self.store.with(self.drive, |d| {
            d.open_writers = d.open_writers.saturating_sub(1);
        });
    }
}
