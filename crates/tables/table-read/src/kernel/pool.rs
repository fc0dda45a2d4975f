use super::cancel::{Cancel, CancelOnDrop};
use super::executor::ShutDown;
use crate::error::Error;
use crate::limits::KERNEL_WAITERS_MAX;
use crate::scan_limits::{Slot, Slots};
use crate::store::StoreError;
use lakeport_fair_queue::FairQueue;
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The threads for parties that have few or none are this part of the others, and come on top of them.
const RESERVE_PART: usize = 4;

/// A query, with the permit that promises it a thread.
struct Job {
    work: Box<dyn FnOnce() + Send>,
    permit: Slot,
}

/// Plain threads for the kernel, which blocks its caller. Each query needs a permit, and is refused if it waits too
/// long for one. Its thread works for the party that asked. The threads end when the pool is dropped.
///
/// The thread that became idle last is taken first: each thread's part of the allocator keeps the
/// memory of its largest scan, so the fewer threads ever scan, the less is kept.
pub(crate) struct KernelPool {
    permits: Arc<Slots>,
    threads: Vec<mpsc::Sender<Job>>,
    idle: Arc<Mutex<Vec<usize>>>,
}

impl KernelPool {
    /// Starts a pool of which one party may use `capacity` threads.
    pub(crate) fn start(capacity: usize) -> std::io::Result<Self> {
        let reserve = capacity.div_ceil(RESERVE_PART);
        let threads = capacity + reserve;
        let idle = Arc::new(Mutex::new((0..threads).rev().collect::<Vec<_>>()));
        let mut senders = Vec::with_capacity(threads);
        for n in 0..threads {
            let (sender, jobs) = mpsc::channel::<Job>();
            let idle = Arc::clone(&idle);
            let name = format!("tables-{n}");
            std::thread::Builder::new().name(name).spawn(move || {
                while let Ok(Job { work, permit }) = jobs.recv() {
                    permit.party().clone().enter(work);
                    // In this order: who gets the permit finds an idle thread.
                    idle.lock().push(n);
                    drop(permit);
                }
            })?;
            senders.push(sender);
        }
        let permits = Slots::new(FairQueue::with_reserve("query_threads", capacity, reserve));
        Ok(Self { permits, threads: senders, idle })
    }

    /// The permit for a new query.
    pub(crate) async fn permit(&self) -> Result<Slot, Error> {
        if self.permits.own_waiters() >= KERNEL_WAITERS_MAX {
            return Err(Error::Busy);
        }
        self.permits.take_soon().await
    }

    /// The permit for a query whose response has begun, and that can't be refused any more.
    pub(crate) async fn permit_to_resume(&self) -> Slot {
        self.permits.take().await
    }

    /// Runs a query on a thread of its own and waits for its result. The query is told to stop when
    /// the deadline passes or the caller is dropped; its thread is free when it has stopped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        deadline: Duration,
        work: impl FnOnce(&Cancel) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.permit().await?;
        let cancel = Cancel::default();
        let guard = CancelOnDrop(cancel.clone());
        let (sender, receiver) = oneshot::channel();
        let work = move || {
            let _ = sender.send(guarded(|| work(&cancel)));
        };
        self.submit(Job { work: Box::new(work), permit })?;
        let result = tokio::time::timeout(deadline, receiver).await;
        drop(guard);
        match result {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Error::Internal { what: "a thread of the kernel ended".to_owned() }),
            Err(_) => Err(Error::Deadline),
        }
    }

    /// Starts a query that hands its results out by itself. It must not panic: see [`guarded`].
    pub(crate) fn start_query(
        &self,
        permit: Slot,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<(), Error> {
        self.submit(Job { work: Box::new(work), permit })
    }

    fn submit(&self, job: Job) -> Result<(), Error> {
        let idle = self.idle.lock().pop();
        let thread = idle.and_then(|n| self.threads.get(n));
        let is_taken = thread.is_some_and(|thread| thread.send(job).is_ok());
        let gone = || Error::Internal { what: "no thread for a query".to_owned() };
        is_taken.then_some(()).ok_or_else(gone)
    }
}

/// A panic in the kernel is the end of one query, not of a thread.
pub(crate) fn guarded<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        if panic.is::<ShutDown>() || lakeport_env::is_runtime_shutdown(&*panic) {
            let what = "the node is shutting down".to_owned();
            return Err(Error::Store(StoreError::Unavailable { what }));
        }
        let text = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("no message");
        tracing::error!(panic = text, "reading a table panicked");
        metrics::counter!("lakeport_tables_panics_total").increment(1);
        Err(Error::InvalidLog { what: "it can't be decoded".to_owned() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::Executor;
    use delta_kernel_default_engine::executor::TaskExecutor;
    use futures::FutureExt;
    use lakeport_fair_queue::Party;
    use std::sync::Barrier;

    const SOON: Duration = Duration::from_secs(20);

    fn name() -> String {
        std::thread::current().name().unwrap_or_default().to_owned()
    }

    #[test]
    fn a_shutdown_is_told_apart_from_a_panic() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let executor = Executor::new(runtime.handle().clone());
        let parse = |text: &'static str| {
            guarded(|| Ok(executor.block_on(async move { text.parse::<u8>().unwrap() })))
        };
        assert_eq!(parse("5"), Ok(5));
        assert!(matches!(parse("broken"), Err(Error::InvalidLog { .. })));
        drop(runtime);
        assert!(matches!(parse("5"), Err(Error::Store(StoreError::Unavailable { .. }))));
    }

    /// Six queries of a million files, one after the other, ran on six threads of sixteen, and the
    /// allocator kept the memory of each: the server went from 197 to 485 MB.
    #[tokio::test(flavor = "multi_thread")]
    async fn one_after_the_other_runs_on_one_thread() {
        let pool = KernelPool::start(8).unwrap();
        let mut names = Vec::new();
        for _ in 0..20 {
            names.push(pool.run(SOON, |_: &_| Ok(name())).await.unwrap());
            // The thread is idle once its permit is back, a moment behind the result.
            let all = futures::future::try_join_all((0..8).map(|_| pool.permit())).await;
            assert!(all.is_ok());
        }
        names.dedup();
        assert_eq!(names.len(), 1, "{names:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn as_many_at_once_as_there_are_threads() {
        let pool = Arc::new(KernelPool::start(3).unwrap());
        for _ in 0..50 {
            let barrier = Arc::new(Barrier::new(3));
            let meet = || {
                let pool = Arc::clone(&pool);
                let barrier = Arc::clone(&barrier);
                let work = move |_: &Cancel| {
                    barrier.wait();
                    Ok(name())
                };
                tokio::spawn(async move { pool.run(SOON, work).await.unwrap() })
            };
            let mut names = Vec::new();
            for met in [meet(), meet(), meet()] {
                names.push(met.await.unwrap());
            }
            names.sort();
            assert_eq!(names, ["tables-0", "tables-1", "tables-2"]);
        }
    }

    #[tokio::test]
    async fn a_party_that_fills_the_pool_and_its_queue_does_not_keep_another_out() {
        let pool = KernelPool::start(1).unwrap();
        let _held = pool.permit().await.unwrap();
        let mut waiting: Vec<_> = (0..KERNEL_WAITERS_MAX).map(|_| pool.permit().boxed()).collect();
        assert!(waiting.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        assert!(matches!(pool.permit().await, Err(Error::Busy)));
        let other = Party::user("other");
        let served = other.clone().scope(pool.run(SOON, |_: &_| Ok(Party::current())));
        assert_eq!(served.await, Ok(other));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_is_the_end_of_one_query() {
        let pool = KernelPool::start(1).unwrap();
        for _ in 0..3 {
            let broken = pool.run(SOON, |_: &_| -> Result<(), Error> { panic!("broken footer") });
            assert!(matches!(broken.await, Err(Error::InvalidLog { .. })));
            assert_eq!(pool.run(SOON, |_: &_| Ok(5)).await, Ok(5));
        }
    }
}
