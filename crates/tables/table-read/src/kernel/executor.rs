use delta_kernel::{KernelError, KernelResult};
use delta_kernel_default_engine::executor::TaskExecutor;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;
use std::sync::mpsc;
use tokio::runtime::{EnterGuard, Handle};

/// Runs on the node's runtime what the kernel waits for.
///
/// In the place of the kernel's own, which has a task and a channel for each type of answer: some twenty,
/// and with them a fifth of all there was to compile in this crate.
#[derive(Debug)]
pub(crate) struct Executor(Handle);

impl Executor {
    /// Waiting on the only thread of a single-threaded runtime panics.
    pub(crate) fn new(handle: Handle) -> Self {
        Self(handle)
    }

    /// Waits on this thread until a task has ended, well or not.
    fn run(&self, task: BoxFuture<'static, ()>) {
        let (running, ended) = mpsc::channel::<()>();
        self.0.spawn(async move {
            task.await;
            drop(running);
        });
        let wait = || {
            // Nothing is ever sent: this returns when the other end is dropped.
            let _ = ended.recv();
        };
        match Handle::try_current().is_ok() {
            // The other tasks of this thread go to others meanwhile.
            true => tokio::task::block_in_place(wait),
            false => wait(),
        }
    }
}

impl TaskExecutor for Executor {
    type Guard<'a> = EnterGuard<'a>;

    fn block_on<T>(&self, task: T) -> T::Output
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        let slot = Arc::new(Mutex::new(None));
        let filled = Arc::clone(&slot);
        self.run(Box::pin(async move {
            let output = task.await;
            *filled.lock() = Some(output);
        }));
        let output = slot.lock().take();
        // The pool turns a panic into an error of the query.
        output.expect("what the kernel waits for does not panic, and ends before the runtime")
    }

    fn spawn<F>(&self, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.spawn(task);
    }

    fn spawn_blocking<T, R>(&self, task: T) -> BoxFuture<'_, KernelResult<R>>
    where
        T: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        let done = self.0.spawn_blocking(task);
        Box::pin(done.map_err(KernelError::join_failure))
    }

    fn enter(&self) -> EnterGuard<'_> {
        self.0.enter()
    }
}
