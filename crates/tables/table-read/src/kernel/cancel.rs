use delta_kernel::{CancellationToken, CancelledFuture};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// Tells a query that nobody waits for it any more.
#[derive(Clone, Default)]
pub struct Cancel(Arc<State>);

#[derive(Default)]
struct State {
    is_cancelled: AtomicBool,
    changed: Notify,
}

impl Cancel {
    pub(crate) fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::SeqCst);
        self.0.changed.notify_waiters();
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::SeqCst)
    }

    pub async fn cancelled(&self) {
        self.cancelled_future().await;
    }

    pub(crate) fn token(&self) -> Arc<dyn CancellationToken> {
        Arc::new(self.clone())
    }
}

impl CancellationToken for Cancel {
    fn is_cancelled(&self) -> bool {
        Cancel::is_cancelled(self)
    }

    fn cancelled_future(&self) -> CancelledFuture<'_> {
        Box::pin(async move {
            // Made before the look at the flag, so that no change falls between the two.
            let changed = self.0.changed.notified();
            if !Cancel::is_cancelled(self) {
                changed.await;
            }
        })
    }
}

pub(crate) struct CancelOnDrop(pub(crate) Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
