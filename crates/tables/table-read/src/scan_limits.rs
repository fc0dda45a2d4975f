//! Limits on concurrent scans, whose holders can see that others are waiting.

use crate::error::Error;
use crate::limits::KERNEL_WAIT;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::timeout;
use uuid::Uuid;

/// A fair queue of single slots that counts its waiters. It serves them as the current [`Party`].
pub(crate) struct Slots {
    queue: FairQueue,
    waiters: AtomicUsize,
}

/// One of the [`Slots`], until it is dropped.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    permit: Permit,
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Slots {
    pub(crate) fn new(queue: FairQueue) -> Arc<Self> {
        Arc::new(Self { queue, waiters: AtomicUsize::new(0) })
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters.load(Ordering::Relaxed)
    }

    /// Counts the waiters of the current party.
    pub(crate) fn own_waiters(&self) -> usize {
        self.queue.n_waiting(&Party::current())
    }

    /// Waits for a slot, without a time limit. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>) -> Slot {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiters);
        let permit = self.queue.acquire(&Party::current(), 1).await;
        Slot { slots: Arc::clone(self), permit }
    }

    /// Waits for a slot for as long as a new query may. Cancel safe.
    pub(crate) async fn take_soon(self: &Arc<Self>) -> Result<Slot, Error> {
        timeout(KERNEL_WAIT, self.take()).await.map_err(|_| Error::Busy)
    }
}

impl Slot {
    pub(crate) fn slots(&self) -> Arc<Slots> {
        Arc::clone(&self.slots)
    }

    pub(crate) fn party(&self) -> &Party {
        self.permit.party()
    }
}

/// Gives each client so many scans at once, so that the queries of one token can't take all threads.
pub(crate) struct ScanLimits {
    for_each: usize,
    /// The clients that scan or wait.
    clients: Mutex<HashMap<Uuid, Arc<Slots>>>,
}

impl ScanLimits {
    pub(crate) fn new(for_each: usize) -> Self {
        Self { for_each, clients: Mutex::default() }
    }

    pub(crate) fn of(&self, client: Uuid) -> Arc<Slots> {
        let mut clients = self.clients.lock();
        // Holders and waiters have a reference too.
        clients.retain(|_, slots| Arc::strong_count(slots) > 1);
        let new = || Slots::new(FairQueue::with_reserve("token_scans", self.for_each, 0));
        Arc::clone(clients.entry(client).or_insert_with(new))
    }

    /// Waits until a scan of this client may begin; it is over when the slot is dropped. Cancel safe.
    pub(crate) async fn take(&self, client: Uuid) -> Result<Slot, Error> {
        self.of(client).take_soon().await
    }
}
