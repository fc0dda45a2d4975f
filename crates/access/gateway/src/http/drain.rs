//! The end of a listener: open requests may finish as long as something moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The interval of the progress check, which is short compared to the timeout of half a minute.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Counts what moves on the connections of a listener.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic(Arc<AtomicU64>);

impl Traffic {
    /// Bytes were sent or received.
    pub(crate) fn moved(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns when nothing has moved for so long. Cancel safe.
    pub(crate) async fn stands_still(&self, timeout: Duration) {
        let mut before = self.0.load(Ordering::Relaxed);
        let mut since = Instant::now();
        while since.elapsed() < timeout {
            tokio::time::sleep(LOOK_EVERY).await;
            let now = self.0.load(Ordering::Relaxed);
            if now != before {
                (before, since) = (now, Instant::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_download_is_waited_for_and_a_dead_client_is_not() {
        let traffic = Traffic::default();
        let download = traffic.clone();
        tokio::spawn(async move {
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_secs(20)).await;
                download.moved();
            }
        });
        let started = Instant::now();
        traffic.stands_still(Duration::from_secs(30)).await;
        let took = started.elapsed();
        assert!(took >= Duration::from_secs(230), "{took:?}");
        assert!(took < Duration::from_secs(235), "{took:?}");
    }
}
