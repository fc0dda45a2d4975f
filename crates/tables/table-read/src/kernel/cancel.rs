use delta_kernel::{CancellationToken, CancelledFuture};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::Handle;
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

    /// Blocks this thread for `work`. Returns `None` once the query is cancelled.
    pub(crate) fn wait<T>(&self, runtime: &Handle, work: impl Future<Output = T>) -> Option<T> {
        runtime.block_on(async {
            tokio::select! {
                // A runtime that shuts down cancels its queries first, and polling their timers afterwards would panic.
                biased;
                () = self.cancelled_future() => None,
                result = work => Some(result),
            }
        })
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_query_ends_without_a_panic_when_its_runtime_shuts_down() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let cancel = Cancel::default();
        let handle = runtime.handle().clone();
        let guard = CancelOnDrop(cancel.clone());
        let pause = || async { tokio::time::sleep(Duration::from_millis(1)).await };
        assert_eq!(cancel.wait(&handle, pause()), Some(()));
        runtime.spawn(async move {
            let _guard = guard;
            std::future::pending::<()>().await;
        });
        drop(runtime);
        // Without a bias, each attempt would poll the timer with a chance of one half.
        assert!((0..32).all(|_| cancel.wait(&handle, pause()).is_none()));
    }
}
