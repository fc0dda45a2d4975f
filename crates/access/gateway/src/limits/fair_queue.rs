//! Fair scheduling. The requests of a flooding recipient queue up, and each permit is followed by a pause as long as it
//! took. That leaves idle cores for other recipients, whose requests then never queue behind the flood.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

/// Shorter pauses add up until they reach the resolution of timers.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// What is left unpaid of an earlier flood delays no request by more than this.
const PAUSE_MAX: Duration = Duration::from_millis(250);

pub(super) struct FairQueue {
    permits: Arc<Semaphore>,
    pause_ns: AtomicU64,
}

/// The right to work, until it is dropped.
pub(super) struct Permit {
    fair_queue: Arc<FairQueue>,
    began: Instant,
    _permit: OwnedSemaphorePermit,
}

impl FairQueue {
    pub(super) fn new(n: usize) -> Arc<Self> {
        Arc::new(Self { permits: Arc::new(Semaphore::new(n)), pause_ns: AtomicU64::new(0) })
    }

    /// Waits for a permit, in the order of arrival.
    pub(super) async fn take(self: Arc<Self>) -> Option<Permit> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        if Duration::from_nanos(self.pause_ns.load(Ordering::Relaxed)) >= PAUSE_MIN {
            let pause = Duration::from_nanos(self.pause_ns.swap(0, Ordering::Relaxed));
            sleep(pause.min(PAUSE_MAX)).await;
        }
        Some(Permit { fair_queue: self, began: Instant::now(), _permit: permit })
    }

    /// Adds the work of sending bytes, which happens after a permit: about a nanosecond each.
    pub(super) fn sent(&self, bytes: usize) {
        self.pause_ns.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let took = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or_default();
        self.fair_queue.pause_ns.fetch_add(took, Ordering::Relaxed);
    }
}

/// Runs `work`, and ends the permit when that is done or has taken `lease`.
pub(super) async fn in_turn<F: Future>(
    permit: Option<Permit>,
    lease: Duration,
    work: F,
) -> F::Output {
    let mut work = pin!(work);
    if let Some(_permit) = permit
        && let Ok(output) = timeout(lease, work.as_mut()).await
    {
        return output;
    }
    work.await
}
