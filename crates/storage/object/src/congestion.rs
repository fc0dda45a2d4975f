//! How the engine waits while the links between nodes are saturated.

use crate::engine::Engine;
use crate::error::Error;
use crate::memory::{Budget, Share};
use lakeport_shard::{QueueDelay, Stopwatch};
use std::time::Duration;
use tokio::time::sleep;

/// The shortest pause before a stopwatch is read again. A paused one may stay just short of its limit.
pub(crate) const RECHECK_MIN: Duration = Duration::from_millis(5);
/// On a congested link, the first byte of a response may take this many times the usual delay of a transfer.
const FIRST_BYTE_DELAYS: u32 = 8;

impl Engine {
    /// How long a new request can expect to wait for the links to other nodes. Cheap enough for every request.
    pub fn queue_delay(&self) -> QueueDelay {
        self.shards().queue_delay()
    }

    /// How much longer a read is waited for before it is hedged. On a congested link lost packets delay responses, and
    /// a hedge takes bandwidth from other reads.
    pub(crate) fn until_hedge(&self, read: &Stopwatch, bound: Duration) -> Duration {
        let delay = self.shards().read_congestion();
        // The ceiling gives way only if a usual transfer takes half of it.
        let ceiling = self.settings().hedge_ceiling.max(2 * delay);
        bound.max(ceiling.min(FIRST_BYTE_DELAYS * delay)).saturating_sub(read.elapsed())
    }

    /// Returns when one of the reads is late, and removes it. Waits at least for `bound`, and for ever without reads.
    pub(crate) async fn next_late<K>(&self, reads: &mut Vec<(K, Stopwatch)>, bound: Duration) {
        sleep(bound).await;
        loop {
            let left = reads.iter().map(|(_, read)| self.until_hedge(read, bound));
            let first = left.zip(0usize..).min();
            match first {
                Some((left, at)) if left.is_zero() => {
                    reads.swap_remove(at);
                    return;
                }
                Some((left, _)) => sleep(left.max(RECHECK_MIN)).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Waits for memory for a transfer that has started. It does not give up while the holders wait for a link.
    pub(crate) async fn memory_to_continue(
        &self,
        budget: &Budget,
        bytes: usize,
        max_wait: Duration,
    ) -> Result<Share, Error> {
        let is_congested = || {
            self.queue_delay() != QueueDelay::default()
                || !self.shards().read_congestion().is_zero()
        };
        budget.take_in_turn(bytes, max_wait, is_congested).await
    }
}
