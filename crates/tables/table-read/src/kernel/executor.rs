use delta_kernel::{KernelError, KernelResult};
use delta_kernel_default_engine::executor::TaskExecutor;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use parking_lot::Mutex;
use std::future::Future;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::mpsc;
use tokio::runtime::{EnterGuard, Handle};

/// Runs on the node's runtime what the kernel waits for.
///
/// In the place of the kernel's own, which has a task and a channel for each type of answer: some twenty,
/// and with them a fifth of all there was to compile in this crate.
#[derive(Debug)]
pub(crate) struct Executor(Handle);

/// The payload with which the kernel is unwound when the runtime has shut down. Its interface has no error for that.
pub(super) struct ShutDown;

impl Executor {
    /// Waiting on the only thread of a single-threaded runtime panics.
    pub(crate) fn new(handle: Handle) -> Self {
        Self(handle)
    }

    /// Waits on this thread for a task. Unwinds if it has panicked or was dropped, which the pool turns into an error.
    fn run(&self, task: BoxFuture<'static, ()>) {
        let (running, ended) = mpsc::channel();
        self.0.spawn(async move {
            let outcome = AssertUnwindSafe(task).catch_unwind().await;
            let _ = running.send(outcome);
        });
        let outcome = if Handle::try_current().is_ok() {
            // The other tasks of this thread go to others meanwhile.
            tokio::task::block_in_place(|| ended.recv())
        } else {
            ended.recv()
        };
        match outcome {
            Ok(Ok(())) => {}
            Ok(Err(panic)) => resume_unwind(panic),
            Err(mpsc::RecvError) => resume_unwind(Box::new(ShutDown)),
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
        output.expect("the task has completed")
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
