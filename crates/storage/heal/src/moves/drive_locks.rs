use lakeport_types::DriveId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// Turns at each drive of this node: whoever takes leftovers off a drive has its turn from reading the map
/// until they are gone for certain.
#[derive(Default)]
pub(crate) struct DriveLocks {
    drives: Mutex<HashMap<DriveId, Arc<tokio::sync::Mutex<()>>>>,
}

impl DriveLocks {
    /// Waits for the turn.
    pub(super) async fn take(&self, drive: DriveId) -> OwnedMutexGuard<()> {
        let slot = Arc::clone(self.drives.lock().entry(drive).or_default());
        slot.lock_owned().await
    }

    /// Waits until every turn is over that rests on a map older than this call.
    pub(super) async fn pass(&self, drive: DriveId) {
        drop(self.take(drive).await);
    }
}
