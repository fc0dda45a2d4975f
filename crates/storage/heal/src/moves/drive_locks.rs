use lakeport_types::DriveId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// One lock for each drive of this node. A task that removes leftovers holds it from reading the
/// map until the deletion is confirmed.
#[derive(Default)]
pub(crate) struct DriveLocks {
    drives: Mutex<HashMap<DriveId, Arc<tokio::sync::Mutex<()>>>>,
}

impl DriveLocks {
    pub(super) async fn take(&self, drive: DriveId) -> OwnedMutexGuard<()> {
        let slot = Arc::clone(self.drives.lock().entry(drive).or_default());
        slot.lock_owned().await
    }

    /// Waits for every removal that may be based on a map older than this call.
    pub(super) async fn pass(&self, drive: DriveId) {
        drop(self.take(drive).await);
    }
}
