use crate::device::Device;
use crate::error::Error;
use lakeport_env::{FileId, Mutant};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// Group flush of one file: one sync serves all who wait for it.
///
/// A sync covers only writes that completed before it was called. So a caller, whose writes have
/// completed, needs a sync that *starts* after its own call; whoever comes while one is running
/// waits for the next, and of all who wait one starts it.
#[derive(Default)]
pub(crate) struct GroupFlush {
    /// Syncs started so far. The n-th has number n.
    started: AtomicU64,
    /// Number of the last one that succeeded; held while one is running.
    succeeded: Mutex<u64>,
}

impl GroupFlush {
    /// Returns once a sync that started after this call has succeeded.
    ///
    /// # Durability
    /// When `Ok`, writes to the file that completed before this call are durable.
    pub(crate) async fn flush(&self, device: &Device, file: FileId) -> Result<(), Error> {
        if Mutant::UnflushedShards.is_on() {
            return Ok(());
        }
        let before = self.started.load(Ordering::SeqCst);
        let mut succeeded = self.succeeded.lock().await;
        if *succeeded > before {
            return Ok(());
        }
        let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
        device.sync(file).await?;
        *succeeded = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::tests::device_over;
    use lakeport_env::DriveIo;
    use lakeport_env::sim::SimDrive;
    use std::sync::Arc;

    #[tokio::test]
    async fn one_sync_serves_all_who_wait() {
        let sim = SimDrive::new(1 << 20);
        sim.shuffle(1, 8);
        let device = device_over(sim.clone());
        let file = sim.create("a", 4096).await.unwrap();
        let group = Arc::new(GroupFlush::default());
        let mut waiting = tokio::task::JoinSet::new();
        for _ in 0..50 {
            let group = group.clone();
            let device = device.clone();
            waiting.spawn(async move { group.flush(&device, file).await });
        }
        for result in waiting.join_all().await {
            result.unwrap();
        }
        assert!(sim.syncs() <= 2, "{} syncs", sim.syncs());
    }

    /// A failed sync must fail everyone who waits and everyone after: a second sync that succeeds
    /// proves nothing for the writes that the first one lost.
    #[tokio::test]
    async fn a_failed_sync_is_final() {
        let sim = SimDrive::new(1 << 20);
        sim.fail_sync(0);
        let device = device_over(sim.clone());
        let file = sim.create("a", 4096).await.unwrap();
        let group = GroupFlush::default();
        assert!(group.flush(&device, file).await.is_err());
        assert!(group.flush(&device, file).await.is_err());
        assert_eq!(sim.syncs(), 1, "not tried again");
        assert!(device.health().failure().is_some());
    }
}
