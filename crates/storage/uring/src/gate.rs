use lakeport_env::IoFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// An adaptive limit falls while operations take longer than this, and rises while they take less than half of it. A hard disk
/// then has about ten to sort, and whatever else needs it waits for no more than these.
const LATENCY_MAX: Duration = Duration::from_millis(100);
const DEPTH_MIN: usize = 4;

/// The right to have one operation under way; held by the operation, not by its future.
pub(crate) struct Permit {
    held: Option<OwnedSemaphorePermit>,
    adapts: Option<(Arc<Depth>, Instant)>,
}

/// An adaptive limit.
pub(crate) struct Depth {
    now: AtomicUsize,
    max: usize,
}

impl Permit {
    pub(crate) fn new(held: OwnedSemaphorePermit, depth: Option<Arc<Depth>>) -> Self {
        Self { held: Some(held), adapts: depth.map(|depth| (depth, Instant::now())) }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some((held, (depth, began))) = self.held.take().zip(self.adapts.take()) {
            depth.adapt(held, began.elapsed());
        }
    }
}

impl Depth {
    fn adapt(&self, held: OwnedSemaphorePermit, took: Duration) {
        let step = |by| {
            let next =
                |n: usize| n.checked_add_signed(by).filter(|n| (DEPTH_MIN..=self.max).contains(n));
            self.now.try_update(Relaxed, Relaxed, next).is_ok()
        };
        if took > LATENCY_MAX && step(-1) {
            held.forget();
        } else if took < LATENCY_MAX / 2 && held.semaphore().available_permits() == 0 && step(1) {
            held.semaphore().add_permits(1);
        }
    }
}

/// Limits the operations under way, so that a slow drive holds back its callers instead of
/// gathering their buffers.
pub(crate) struct Gate {
    permits: Arc<Semaphore>,
    depth: Option<Arc<Depth>>,
}

impl Gate {
    pub(crate) fn new(n_permits: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(n_permits)), depth: None }
    }

    /// Admits as many operations as the device completes in time, and at most `max`.
    pub(crate) fn adaptive(max: usize) -> Self {
        let first = 2 * DEPTH_MIN;
        Self { depth: Some(Arc::new(Depth { now: first.into(), max })), ..Self::new(first) }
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
        let depth = self.depth.clone();
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            submit(Permit::new(permit, depth), answer);
            return Box::pin(async move { answered.await.unwrap_or_else(|_| lost()) });
        }
        let permits = Arc::clone(&self.permits);
        Box::pin(async move {
            let permit = permits.acquire_owned().await.expect("the semaphore is never closed");
            submit(Permit::new(permit, depth), answer);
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
        let gate = Gate::new(1);
        let started = Started::default();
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
        let gate = Gate::new(1);
        let started = Started::default();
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
        let gate = Gate::new(1);
        let started = Started::default();
        let future = start(&gate, &started, 1);
        started.lock().clear();
        assert_eq!(future.await, 0);
    }

    #[test]
    fn an_adaptive_limit_follows_the_speed_of_a_saturated_device() {
        let gate = Gate::adaptive(128);
        let mut running = Vec::new();
        for (micros_each, expected) in [(50, 128), (10_000, 10), (1_000_000, 4), (8_000, 7)] {
            for _ in 0..300 {
                running
                    .extend(std::iter::from_fn(|| gate.permits.clone().try_acquire_owned().ok()));
                let took = Duration::from_micros(micros_each * running.len() as u64);
                gate.depth.as_ref().unwrap().adapt(running.pop().unwrap(), took);
            }
            assert_eq!(running.len() + gate.permits.available_permits(), expected);
        }
    }
}
