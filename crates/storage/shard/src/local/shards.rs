use super::limits::Limits;
use super::slot::Slot;
use super::write::LocalWrite;
use crate::error::Error;
use crate::status::DriveStatus;
use crate::store::{ShardStore, ShardWrite};
use async_trait::async_trait;
use lakeport_drive::{Answer, Blocks, Drive, Purpose, ShardPlacement, ShardStat, Trailer};
use lakeport_types::{DriveId, PlacementGroupId, ShardId, WriteId};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The drives of this node. Clones share them; drives may be added and removed while it runs.
///
/// Every call ends by a deadline and every drive has its own queue, so that a drive that hangs
/// holds up nobody but those who wait for its own bytes, and them not for long.
#[derive(Clone)]
pub struct LocalShards {
    drives: Arc<RwLock<BTreeMap<DriveId, Arc<Slot>>>>,
    limits: Limits,
}

impl LocalShards {
    pub fn new(limits: Limits) -> Self {
        Self { drives: Arc::default(), limits }
    }

    /// Serves a drive. One of the same id that was served before is let go of, not closed.
    pub fn add(&self, drive: Arc<Drive>) {
        let id = drive.identity().drive;
        let slot = Slot::new(id, drive, self.limits.clone());
        self.drives.write().insert(id, Arc::new(slot));
    }

    /// Serves a drive no longer. What is under way on it goes on. Returns the drive, for its owner
    /// to close.
    pub fn remove(&self, drive: DriveId) -> Option<Arc<Drive>> {
        let slot = self.drives.write().remove(&drive)?;
        Some(Arc::clone(&slot.drive))
    }

    pub fn drive(&self, drive: DriveId) -> Option<Arc<Drive>> {
        let drives = self.drives.read();
        drives.get(&drive).map(|slot| Arc::clone(&slot.drive))
    }

    /// Files of this size on a drive are removed when shards need their space, so its status counts them as free.
    pub fn set_disposable_bytes(&self, drive: DriveId, bytes: u64) {
        if let Some(slot) = self.slot(drive) {
            slot.disposable_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// What [`Self::set_disposable_bytes`] has set.
    pub fn disposable_bytes(&self, drive: DriveId) -> u64 {
        self.slot(drive).map_or(0, |slot| slot.disposable_bytes.load(Ordering::Relaxed))
    }

    fn slot(&self, drive: DriveId) -> Option<Arc<Slot>> {
        self.drives.read().get(&drive).cloned()
    }

    fn slot_to_read(&self, drive: DriveId) -> Result<Arc<Slot>, Answer> {
        self.slot(drive).ok_or_else(|| Answer::unknown("the drive is not on this node"))
    }

    /// Runs a read of a drive: in turn, and not longer than its deadline, the wait included.
    async fn read_side<T>(
        &self,
        drive: DriveId,
        operation: &'static str,
        deadline: Duration,
        work: impl AsyncFnOnce(Arc<Slot>) -> Result<T, Answer>,
    ) -> Result<T, Answer> {
        let started = Instant::now();
        let slot = self.slot_to_read(drive)?;
        let in_turn = async {
            let Some(_permit) = slot.read_permit().await else {
                return Err(Answer::unknown("the drive has too many reads waiting"));
            };
            work(Arc::clone(&slot)).await
        };
        let answer = match timeout(deadline, in_turn).await {
            Ok(answer) => answer,
            Err(_) => Err(Answer::unknown("the drive did not respond in time")),
        };
        record(operation, label(&answer), started);
        answer
    }
}

#[async_trait]
impl ShardStore for LocalShards {
    async fn begin(
        &self,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
        purpose: Purpose,
    ) -> Result<Box<dyn ShardWrite>, Error> {
        let slot = self.slot(drive).ok_or(Error::NoSuchDrive { drive })?;
        let permit = slot.writer_permit()?;
        let writer = slot.drive.begin(shard, place, purpose);
        let mut writer = writer.map_err(|e| Error::of_drive(drive, e))?;
        writer.allow_packing();
        Ok(Box::new(LocalWrite::new(slot, permit, writer)))
    }

    async fn read(
        &self,
        drive: DriveId,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Answer> {
        let deadline = self.limits.read_deadline;
        self.read_side(drive, "read", deadline, async |slot| {
            slot.drive.read(shard, first_block, n_blocks).await
        })
        .await
    }

    async fn trailer(&self, drive: DriveId, shard: ShardId) -> Result<Trailer, Answer> {
        let deadline = self.limits.read_deadline;
        self.read_side(drive, "trailer", deadline, async |slot| slot.drive.trailer(shard).await)
            .await
    }

    async fn stat(&self, drive: DriveId, shard: ShardId) -> Result<ShardStat, Answer> {
        let deadline = self.limits.read_deadline;
        self.read_side(drive, "stat", deadline, async |slot| slot.drive.stat(shard).await).await
    }

    async fn verify(&self, drive: DriveId, shard: ShardId) -> Result<(), Answer> {
        // Scrub is throttled by its caller and may take minutes for one shard, so it takes no place
        // among the reads of clients.
        let started = Instant::now();
        let slot = self.slot_to_read(drive)?;
        let verifying = async {
            let _permit = slot.verifies.acquire().await;
            slot.drive.verify(shard).await
        };
        let answer = match timeout(self.limits.verify_deadline, verifying).await {
            Ok(answer) => answer,
            Err(_) => Err(Answer::unknown("the drive did not respond in time")),
        };
        record("verify", label(&answer), started);
        answer
    }

    async fn delete(&self, drive: DriveId, shards: &[ShardId]) -> Result<(), Error> {
        let slot = self.slot(drive).ok_or(Error::NoSuchDrive { drive })?;
        let started = Instant::now();
        let after = self.limits.flush_deadline;
        let work = slot.drive.delete(shards);
        let deleted = within(drive, "delete", after, work).await;
        record("delete", write_label(&deleted), started);
        deleted
    }

    async fn shards_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> Result<Vec<(ShardId, ShardStat)>, Answer> {
        let deadline = self.limits.flush_deadline;
        self.read_side(drive, "list", deadline, async |slot| {
            slot.drive.shards_of(group, after, max).await
        })
        .await
    }

    async fn set_epochs(
        &self,
        drive: DriveId,
        epochs: &[(PlacementGroupId, u64)],
    ) -> Result<(), Error> {
        let slot = self.slot(drive).ok_or(Error::NoSuchDrive { drive })?;
        let after = self.limits.flush_deadline;
        within(drive, "set_epochs", after, slot.drive.set_epochs(epochs)).await
    }

    fn drives(&self) -> Vec<DriveStatus> {
        self.drives.read().values().map(|slot| slot.status()).collect()
    }

    fn status(&self, drive: DriveId) -> Option<DriveStatus> {
        self.slot(drive).map(|slot| slot.status())
    }
}

/// Waits for a drive to do something, but not longer than `after`.
pub(super) async fn within<T>(
    drive: DriveId,
    operation: &'static str,
    after: Duration,
    work: impl Future<Output = Result<T, lakeport_drive::Error>>,
) -> Result<T, Error> {
    match timeout(after, work).await {
        Ok(done) => done.map_err(|e| Error::of_drive(drive, e)),
        Err(_) => Err(Error::Deadline { drive, operation, after }),
    }
}

pub(super) fn record(operation: &'static str, result: &'static str, started: Instant) {
    metrics::counter!("lakeport_shard_requests_total", "op" => operation, "result" => result)
        .increment(1);
    metrics::histogram!("lakeport_shard_request_duration_seconds", "op" => operation)
        .record(started.elapsed());
}

fn label<T>(answer: &Result<T, Answer>) -> &'static str {
    match answer {
        Ok(_) => "ok",
        Err(Answer::Absent) => "absent",
        Err(Answer::Deleted) => "deleted",
        Err(Answer::Corrupt { .. }) => "corrupt",
        Err(Answer::Unknown { .. }) => "unknown",
        Err(Answer::Failed { .. }) => "failed",
        Err(Answer::OutOfBounds { .. }) => "out_of_bounds",
    }
}

pub(super) fn write_label<T>(done: &Result<T, Error>) -> &'static str {
    match done {
        Ok(_) => "ok",
        Err(Error::Deadline { .. }) => "deadline",
        Err(Error::Full { .. }) => "full",
        Err(Error::StaleEpoch { .. }) => "stale_epoch",
        Err(_) => "failed",
    }
}
