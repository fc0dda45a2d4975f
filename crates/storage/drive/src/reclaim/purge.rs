//! Removes the bytes of all deleted shards from the segment files, however few they are.

use crate::drive::Drive;
use crate::error::Error;
use crate::segment::Phase;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

impl Drive {
    /// When `Ok`, no file has bytes of a shard that was deleted before the call. Maintenance goes on between its steps.
    pub fn purge(self: &Arc<Self>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.seal_all().await?;
            let dead: Vec<_> =
                self.map.with_segments(|rows| rows.deadest(0).map(|(used, _)| used).collect());
            for used in dead {
                self.health.check_writable()?;
                let mut state = self.reclaim.lock().await;
                self.take_up(&mut state).await?;
                let Some(row) = self.map.segment(used) else { continue };
                let rule = "erasing needs intact segments, on a file system that can punch holes";
                let punched = self
                    .punch_dead(&mut state, used, row.punched)
                    .await?
                    .ok_or(Error::BadSettings { rule })?;
                drop(state);
                tokio::time::sleep(Duration::from_millis(
                    punched * 1_000 / self.settings.maintenance_bytes_per_s.max(1),
                ))
                .await;
            }
            // Compaction may have recycled one of them meanwhile, with its old bytes.
            self.seal_all().await
        })
    }

    /// Only sealed segments are punched, and a recycled one has the bytes of its earlier use until it is sealed.
    async fn seal_all(self: &Arc<Self>) -> Result<(), Error> {
        self.health.check_writable()?;
        let mut state = self.reclaim.lock().await;
        self.take_up(&mut state).await?;
        while self.release_interrupted().await? {}
        self.remove_ready().await?;
        for lane in self.lanes.all() {
            if let Some(active) = lane.lock().await.take() {
                active.close();
            }
        }
        // Sealing waits for writes, which may in turn wait for maintenance.
        drop(state);
        for segment in self.segments.unsealed() {
            if segment.phase() == Phase::Closed {
                self.seal(&segment).await?;
            }
        }
        self.space.refresh(&self.device).await
    }
}
