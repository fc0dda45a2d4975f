//! Limits on concurrent scans, whose holders can see that others are waiting.

use crate::error::Error;
use crate::limits::KERNEL_WAIT;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use uuid::Uuid;

/// A fair semaphore that counts its waiters.
pub(crate) struct Slots {
    permits: Arc<Semaphore>,
    waiters: AtomicUsize,
}

/// One of the [`Slots`], until it is dropped.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    _permit: OwnedSemaphorePermit,
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Slots {
    pub(crate) fn new(n: usize) -> Arc<Self> {
        Arc::new(Self { permits: Arc::new(Semaphore::new(n)), waiters: AtomicUsize::new(0) })
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters.load(Ordering::Relaxed)
    }

    /// Waits for a slot, without a time limit. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>) -> Result<Slot, Error> {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiters);
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        Ok(Slot { slots: Arc::clone(self), _permit: permit.map_err(|_| Error::Busy)? })
    }

    /// Waits for a slot for as long as a new query may. Cancel safe.
    pub(crate) async fn take_soon(self: &Arc<Self>) -> Result<Slot, Error> {
        let slot = timeout(KERNEL_WAIT, self.take()).await;
        slot.map_err(|_| Error::Busy)?
    }
}

impl Slot {
    pub(crate) fn slots(&self) -> Arc<Slots> {
        Arc::clone(&self.slots)
    }
}

/// Gives each client so many scans at once, so that the queries of one token can't take all threads.
pub(crate) struct ScanLimits {
    for_each: usize,
    /// Those who scan or wait.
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
        let slots = clients.entry(client);
        Arc::clone(slots.or_insert_with(|| Slots::new(self.for_each)))
    }

    /// Waits until a scan of this client may begin; it is over when the slot is dropped. Cancel safe.
    pub(crate) async fn take(&self, client: Uuid) -> Result<Slot, Error> {
        self.of(client).take_soon().await
    }
}
