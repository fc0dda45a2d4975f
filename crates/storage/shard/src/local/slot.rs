use super::limits::Limits;
use crate::error::Error;
use crate::status::DriveStatus;
use lakeport_drive::Drive;
use lakeport_types::DriveId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Whole shards that a drive verifies at a time, for all nodes together. Each has one read of up to 1 MiB in flight, which
/// bounds their memory and what a client's read can queue behind.
const VERIFIES_AT_ONCE: usize = 8;

pub(super) struct Slot {
    pub(super) id: DriveId,
    pub(super) drive: Arc<Drive>,
    pub(super) limits: Limits,
    reads: Arc<Semaphore>,
    waiting: AtomicUsize,
    writers: Arc<Semaphore>,
    pub(super) verifies: Semaphore,
    pub(super) disposable_bytes: AtomicU64,
}

impl Slot {
    pub(super) fn new(id: DriveId, drive: Arc<Drive>, limits: Limits) -> Self {
        Self {
            id,
            drive,
            reads: Arc::new(Semaphore::new(limits.reads_at_once)),
            waiting: AtomicUsize::new(0),
            writers: Arc::new(Semaphore::new(limits.open_writers)),
            verifies: Semaphore::new(VERIFIES_AT_ONCE),
            disposable_bytes: AtomicU64::new(0),
            limits,
        }
    }

    pub(super) fn status(&self) -> DriveStatus {
        let space = self.drive.space();
        let disposable = self.disposable_bytes.load(Ordering::Relaxed);
        DriveStatus {
            drive: self.id,
            state: self.drive.state(),
            total_bytes: space.total_bytes + disposable,
            free_bytes: space.free_bytes + disposable,
            unchecked: self.drive.unchecked().is_some(),
            hardware: self.drive.hardware(),
        }
    }

    /// A place among the reads of this drive; `None` at once when too many wait already.
    pub(super) async fn read_permit(&self) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = Arc::clone(&self.reads).try_acquire_owned() {
            return Some(permit);
        }
        let queue = Waiting::join(&self.waiting, self.limits.reads_waiting)?;
        let permit = Arc::clone(&self.reads).acquire_owned().await.ok();
        drop(queue);
        permit
    }

    /// A place among the writers of this drive.
    pub(super) fn writer_permit(&self) -> Result<OwnedSemaphorePermit, Error> {
        Arc::clone(&self.writers)
            .try_acquire_owned()
            .map_err(|_| Error::Busy { drive: self.id, limit: self.limits.open_writers })
    }
}

/// Counts one waiting read for as long as it lives.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn join(count: &'a AtomicUsize, limit: usize) -> Option<Self> {
        let place = Self(count);
        (count.fetch_add(1, Ordering::Relaxed) < limit).then_some(place)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
