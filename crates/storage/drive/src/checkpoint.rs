use crate::drive::Drive;
use crate::error::Error;
use crate::map::Mark;
use futures::future::BoxFuture;
use std::sync::atomic::Ordering;

impl Drive {
    /// Counts appended bytes, and wakes maintenance when a mark is due.
    pub(crate) fn count_appended(&self, bytes: u64) {
        let sum = self.appended.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if sum >= self.settings.mark_every_bytes {
            self.maintenance_due.notify_one();
        }
    }

    /// Whether there is something to mark.
    pub(crate) fn is_checkpoint_due(&self, idle: bool) -> bool {
        let appended = self.appended.load(Ordering::Relaxed);
        appended >= self.settings.mark_every_bytes || (idle && appended > 0)
    }

    /// Brings the map on disk up to date, so that a start after a crash has little to scan.
    ///
    /// # Durability
    /// When `Ok`, every shard finished and every delete answered before this call is found by a
    /// start without reading its segment.
    pub fn checkpoint(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.device.check_alive()?;
            self.appended.store(0, Ordering::Relaxed);
            for segment in self.segments.unsealed() {
                let used = (segment.number(), segment.incarnation());
                // In this order: the flush covers what was settled before it.
                let upto = segment.frontier();
                let marked = self.map.segment(used).is_none_or(|row| row.mark >= upto);
                if marked {
                    continue;
                }
                segment.flush(&self.device).await?;
                let mark = Mark { used, upto, end: upto, sealed: false, gaps: 0, trimmed: 0 };
                self.map.change(move |map| map.mark(mark)).await?;
            }
            self.map.change(|map| map.flush()).await
        })
    }
}
