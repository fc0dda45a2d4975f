//! Drives in memory that count what they are asked to delete, and are as full as a test says.

use async_trait::async_trait;
use lakeport_shard::testing::MemShards;
use lakeport_shard::{
    Answer, Blocks, DriveStatus, Error, Purpose, ShardPlacement, ShardStat, ShardStore, ShardWrite,
    Trailer,
};
use lakeport_types::{DriveId, PlacementGroupId, ShardId, WriteId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct Watched {
    shards: MemShards,
    deletes: Arc<AtomicUsize>,
    free_percent: Arc<AtomicU64>,
    /// Whether deletions wait.
    hold: Arc<AtomicBool>,
    held: Arc<AtomicUsize>,
}

impl Watched {
    pub(crate) fn new(shards: MemShards) -> Self {
        Self {
            shards,
            deletes: Arc::default(),
            free_percent: Arc::new(AtomicU64::new(100)),
            hold: Arc::default(),
            held: Arc::default(),
        }
    }

    /// Has deletions wait until they may go on. They go on also when nobody waits for them.
    pub(crate) fn hold_deletes(&self, hold: bool) {
        self.hold.store(hold, Ordering::Relaxed);
    }

    /// Deletions that had to wait.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// Shards that drives were asked to delete, whether they had them or not.
    pub(crate) fn deletes(&self) -> usize {
        self.deletes.load(Ordering::Relaxed)
    }

    /// Says how much of each drive is free.
    pub(crate) fn set_free(&self, percent: u64) {
        self.free_percent.store(percent, Ordering::Relaxed);
    }
}

#[async_trait]
impl ShardStore for Watched {
    async fn begin(
        &self,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
        purpose: Purpose,
    ) -> Result<Box<dyn ShardWrite>, Error> {
        self.shards.begin(drive, shard, place, purpose).await
    }

    async fn read(
        &self,
        drive: DriveId,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Answer> {
        self.shards.read(drive, shard, first_block, n_blocks).await
    }

    async fn trailer(&self, drive: DriveId, shard: ShardId) -> Result<Trailer, Answer> {
        self.shards.trailer(drive, shard).await
    }

    async fn stat(&self, drive: DriveId, shard: ShardId) -> Result<ShardStat, Answer> {
        self.shards.stat(drive, shard).await
    }

    async fn verify(&self, drive: DriveId, shard: ShardId) -> Result<(), Answer> {
        self.shards.verify(drive, shard).await
    }

    async fn delete(&self, drive: DriveId, shards: &[ShardId]) -> Result<(), Error> {
        self.deletes.fetch_add(shards.len(), Ordering::Relaxed);
        if self.hold.load(Ordering::Relaxed) {
            self.held.fetch_add(1, Ordering::Relaxed);
        }
        let hold = self.hold.clone();
        let store = self.shards.clone();
        let shards = shards.to_vec();
        // As on a drive, where it runs to its end.
        let deleting = tokio::spawn(async move {
            while hold.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            store.delete(drive, &shards).await
        });
        deleting.await.unwrap()
    }

    async fn shards_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> Result<Vec<(ShardId, ShardStat)>, Answer> {
        self.shards.shards_of(drive, group, after, max).await
    }

    async fn set_epochs(
        &self,
        drive: DriveId,
        epochs: &[(PlacementGroupId, u64)],
    ) -> Result<(), Error> {
        self.shards.set_epochs(drive, epochs).await
    }

    fn drives(&self) -> Vec<DriveStatus> {
        let percent = self.free_percent.load(Ordering::Relaxed);
        let mut drives = self.shards.drives();
        for status in &mut drives {
            // Rounded up, so that nothing is lost when the share is computed again.
            status.free_bytes = (status.total_bytes * percent).div_ceil(100);
        }
        drives
    }

    fn status(&self, drive: DriveId) -> Option<DriveStatus> {
        let mut drives = self.drives().into_iter();
        drives.find(|status| status.drive == drive)
    }
}
