use lakeport_env::IoFuture;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The right to have one operation under way; held by the operation, not by its future.
pub(crate) type Permit = OwnedSemaphorePermit;

/// Limits the operations under way, so that a slow drive holds back its callers instead of
/// gathering their buffers.
pub(crate) struct Gate {
    permits: Arc<Semaphore>,
}

impl Gate {
    pub(crate) fn new(n_permits: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(n_permits)) }
    }

    /// Starts an operation: now when there is room, else when the future is polled and its turn
    /// has come. `submit` must see to it that the operation answers; when its answer is lost
    /// (a panicked thread), the future gives `lost`.
    ///
    /// Cancel safety: dropping the future before the start drops the operation; after it, only the
    /// answer.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        submit: impl FnOnce(Permit, oneshot::Sender<T>) + Send + 'static,
        lost: impl FnOnce() -> T + Send + 'static,
    ) -> IoFuture<T> {
        let (answer, answered) = oneshot::channel();
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            submit(permit, answer);
            return Box::pin(async move { answered.await.unwrap_or_else(|_| lost()) });
        }
        let permits = Arc::clone(&self.permits);
        Box::pin(async move {
            let permit = permits.acquire_owned().await.expect("the semaphore is never closed");
            submit(permit, answer);
            answered.await.unwrap_or_else(|_| lost())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::future::poll_fn;
    use std::task::Poll;

    /// Operations as the drive sees them: each its number, permit and answer.
    type Started = Arc<Mutex<Vec<(u32, Permit, oneshot::Sender<u32>)>>>;

    fn start(gate: &Gate, started: &Started, number: u32) -> IoFuture<u32> {
        let started = Arc::clone(started);
        gate.start(move |permit, answer| started.lock().push((number, permit, answer)), || 0)
    }

    fn numbers(started: &Started) -> Vec<u32> {
        started.lock().iter().map(|&(number, ..)| number).collect()
    }

    async fn poll_once(future: &mut IoFuture<u32>) {
        poll_fn(|cx| {
            assert!(future.as_mut().poll(cx).is_pending());
            Poll::Ready(())
        })
        .await;
    }

    #[tokio::test]
    async fn a_dropped_future_keeps_its_place_until_the_operation_ends() {
        let (gate, started) = (Gate::new(1), Started::default());
        drop(start(&gate, &started, 1));
        let mut second = start(&gate, &started, 2);
        poll_once(&mut second).await;
        assert_eq!(numbers(&started), [1], "the drive is still at work on it");
        let (_, permit, answer) = started.lock().pop().unwrap();
        answer.send(1).unwrap_err();
        drop(permit);
        poll_once(&mut second).await;
        assert_eq!(numbers(&started), [2]);
        let (_, _permit, answer) = started.lock().pop().unwrap();
        answer.send(22).unwrap();
        assert_eq!(second.await, 22);
    }

    #[tokio::test]
    async fn one_that_waits_and_is_dropped_never_starts() {
        let (gate, started) = (Gate::new(1), Started::default());
        let _first = start(&gate, &started, 1);
        let mut second = start(&gate, &started, 2);
        poll_once(&mut second).await;
        drop(second);
        let mut third = start(&gate, &started, 3);
        poll_once(&mut third).await;
        started.lock().clear();
        poll_once(&mut third).await;
        assert_eq!(numbers(&started), [3]);
    }

    #[tokio::test]
    async fn a_lost_answer_is_an_answer() {
        let (gate, started) = (Gate::new(1), Started::default());
        let future = start(&gate, &started, 1);
        started.lock().clear();
        assert_eq!(future.await, 0);
    }
}
