//! A few threads over one queue, and waiting for threads to end.

use crate::DriveLock;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

/// How long a drop waits for the operations under way: longer than any that a working drive does,
/// and short enough for one that hangs not to stop the node.
pub(crate) const END_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 5000 });

/// Threads that take items from one queue, first come, first served.
///
/// The queue has no limit of its own: whoever hands in items holds permits for them.
pub(crate) struct WorkerPool<T> {
    queue: Arc<Queue<T>>,
    threads: Threads,
}

struct Queue<T> {
    state: Mutex<QueueState<T>>,
    changed: Condvar,
}

struct QueueState<T> {
    items: VecDeque<T>,
    open: bool,
}

impl<T: Send + 'static> WorkerPool<T> {
    /// Starts the threads; each keeps a clone of the lock.
    pub(crate) fn start(
        name: &str,
        n_threads: usize,
        lock: &DriveLock,
        handle: fn(T),
    ) -> io::Result<Self> {
        let pool = Self {
            queue: Arc::new(Queue {
                state: Mutex::new(QueueState { items: VecDeque::new(), open: true }),
                changed: Condvar::new(),
            }),
            threads: Threads::default(),
        };
        for _ in 0..n_threads {
            let queue = Arc::clone(&pool.queue);
            pool.threads.spawn(name, lock.clone(), move || queue.work(handle))?;
        }
        Ok(pool)
    }

    /// Hands in an item; gives it back when the pool is shut down.
    pub(crate) fn submit(&self, item: T) -> Result<(), T> {
        let mut state = self.queue.state.lock();
        if !state.open {
            return Err(item);
        }
        state.items.push_back(item);
        drop(state);
        self.queue.changed.notify_one();
        Ok(())
    }

    /// Takes no more items, and waits until those handed in are done and the threads have ended,
    /// or [`END_TIMEOUT`].
    pub(crate) fn shut_down(&self) {
        self.end();
    }
}

impl<T> WorkerPool<T> {
    fn end(&self) {
        self.queue.state.lock().open = false;
        self.queue.changed.notify_all();
        self.threads.wait_for_end();
    }
}

impl<T> Drop for WorkerPool<T> {
    fn drop(&mut self) {
        self.end();
    }
}

impl<T> Queue<T> {
    fn work(&self, handle: fn(T)) {
        while let Some(item) = self.next() {
            // An item that panics takes its own answer with it, not the thread.
            if catch_unwind(AssertUnwindSafe(|| handle(item))).is_err() {
                tracing::error!("a drive operation panicked");
            }
        }
    }

    fn next(&self) -> Option<T> {
        let mut state = self.state.lock();
        loop {
            if let Some(item) = state.items.pop_front() {
                return Some(item);
            }
            if !state.open {
                return None;
            }
            self.changed.wait(&mut state);
        }
    }
}

/// Threads of one drive, to wait for.
#[derive(Default)]
pub(crate) struct Threads {
    live: Arc<Live>,
    ids: Mutex<Vec<ThreadId>>,
}

#[derive(Default)]
struct Live {
    count: Mutex<usize>,
    ended: Condvar,
}

struct CountOut(Arc<Live>);

impl Drop for CountOut {
    fn drop(&mut self) {
        *self.0.count.lock() -= 1;
        self.0.ended.notify_all();
    }
}

impl Threads {
    /// Starts a thread that keeps the drive's lock until it ends.
    pub(crate) fn spawn(
        &self,
        name: &str,
        lock: DriveLock,
        run: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        *self.live.count.lock() += 1;
        let out = CountOut(Arc::clone(&self.live));
        // Dropped without being run when the thread can't be started, which counts it out again.
        let body = move || {
            let _out = out;
            let _lock = lock;
            run();
        };
        let handle = thread::Builder::new().name(name.to_owned()).spawn(body)?;
        self.ids.lock().push(handle.thread().id());
        Ok(())
    }

    /// Waits until all threads have ended, at most [`END_TIMEOUT`]. Doesn't wait when called from
    /// one of them.
    pub(crate) fn wait_for_end(&self) {
        if self.ids.lock().contains(&thread::current().id()) {
            return;
        }
        let mut live = self.live.count.lock();
        while *live > 0 {
            if self.live.ended.wait_for(&mut live, END_TIMEOUT).timed_out() {
                tracing::warn!(
                    threads = *live,
                    "drive operations are hung; closing the drive without waiting for them"
                );
                return;
            }
        }
    }
}
