//! Keeps a group's commands in their queue for a moment, so that a backup finds all groups at rest.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};

/// Entries of one group that were handed to Raft and are not yet applied. With one, the drive rests
/// while outcomes are handed out; with more, entries get smaller and flushes more.
const ENTRIES_IN_FLIGHT: u32 = 2;

/// Hands out the slots for entries in flight. A pause is only a deadline in memory, so nobody has to end it.
pub(crate) struct WriteBarrier {
    paused_until: watch::Sender<Option<Instant>>,
    slots: Arc<Semaphore>,
}

impl WriteBarrier {
    pub(crate) fn new() -> Self {
        Self {
            paused_until: watch::Sender::new(None),
            slots: Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT as usize)),
        }
    }

    /// Waits until an entry may be handed to Raft. The caller keeps the slot until the entry is applied.
    pub(super) async fn slot(&self) -> Option<OwnedSemaphorePermit> {
        loop {
            // The slot is taken first, so that a pause which this check misses waits for the entry.
            let slot = self.slots.clone().acquire_owned().await.ok()?;
            let paused_until = *self.paused_until.borrow();
            let Some(until) = paused_until.filter(|until| Instant::now() < *until) else {
                return Some(slot);
            };
            drop(slot);
            let mut changes = self.paused_until.subscribe();
            let _ = timeout_at(until, changes.wait_for(|now| *now != paused_until)).await;
        }
    }

    /// Holds back new entries until the deadline, and waits for those in flight, but not beyond it.
    pub(crate) async fn pause(&self, until: Instant) {
        self.paused_until.send_replace(Some(until));
        let mut changes = self.paused_until.subscribe();
        // The batcher queues behind this wait, so it must end with the pause.
        tokio::select! {
            biased;
            _ = timeout_at(until, self.slots.acquire_many(ENTRIES_IN_FLIGHT)) => {}
            _ = changes.changed() => {}
        }
    }

    pub(crate) fn resume(&self) {
        self.paused_until.send_replace(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::pin::pin;
    use std::time::Duration;

    const LIMIT: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_pause_waits_for_entries_in_flight_and_holds_back_new_ones() {
        let barrier = WriteBarrier::new();
        let in_flight = barrier.slot().await;
        let mut pause = pin!(barrier.pause(Instant::now() + LIMIT));
        assert!(pause.as_mut().now_or_never().is_none());
        drop(in_flight);
        assert!(pause.now_or_never().is_some());
        let mut next = pin!(barrier.slot());
        assert!(next.as_mut().now_or_never().is_none());
        barrier.resume();
        assert!(next.now_or_never().flatten().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_by_itself_even_if_an_entry_is_stuck() {
        for is_stuck in [false, true] {
            let barrier = WriteBarrier::new();
            let started = Instant::now();
            let _in_flight = barrier.slot().await.filter(|_| is_stuck);
            barrier.pause(started + LIMIT).await;
            assert!(barrier.slot().await.is_some());
            assert!((LIMIT..2 * LIMIT).contains(&started.elapsed()));
        }
    }
}
