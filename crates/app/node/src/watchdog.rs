//! Ends a process whose threads hang, so that it can be started again: meanwhile the others wait for what this node
//! leads, and nobody gets an answer from it.

use crate::leave::BROKEN;
use crate::notify;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;
use tokio::runtime::Handle;

/// How often the threads are asked.
const EVERY: Duration = Duration::from_secs(1);
/// How often in a row they may owe the answer. It is counted and not timed: a process that was stopped did not hang.
const BACKLOG_MAX: u32 = 60;
/// How long the end waits for its own words: a thread that hangs may hold the log.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Watches until it is dropped.
pub(crate) struct Watchdog {
    _over: Sender<()>,
}

impl Watchdog {
    /// Watches the threads of some runtimes, each with a name for the log.
    pub(crate) fn start(runtimes: [(&'static str, Handle); 2]) -> io::Result<Self> {
        Self::watch(runtimes, EVERY, end)
    }

    fn watch(
        runtimes: impl IntoIterator<Item = (&'static str, Handle)>,
        every: Duration,
        hangs: impl FnOnce(&'static str) + Send + 'static,
    ) -> io::Result<Self> {
        let mut watched: Vec<_> =
            runtimes.into_iter().map(|(name, runtime)| Watched::new(name, runtime)).collect();
        let (over, is_over) = channel();
        let look = move || {
            while is_over.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                if let Some(hung) = watched.iter_mut().find_map(Watched::ask) {
                    return hangs(hung);
                }
                notify::alive();
            }
        };
        thread::Builder::new().name("watchdog".into()).spawn(look)?;
        Ok(Self { _over: over })
    }
}

struct Watched {
    name: &'static str,
    runtime: Handle,
    answered: Arc<AtomicBool>,
    backlogged: u32,
}

impl Watched {
    fn new(name: &'static str, runtime: Handle) -> Self {
        Self { name, runtime, answered: Arc::default(), backlogged: 0 }
    }

    /// Asks for a sign of life. Returns the name of threads that have owed one for too long.
    fn ask(&mut self) -> Option<&'static str> {
        self.backlogged =
            if self.answered.swap(false, Ordering::Relaxed) { 0 } else { self.backlogged + 1 };
        let answered = Arc::clone(&self.answered);
        // Each time, whatever is owed: a thread that waits for tasks alone is woken by that, and takes over when the one
        // that waited for timers and connections is held up.
        self.runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            answered.store(true, Ordering::Relaxed);
        });
        (self.backlogged > BACKLOG_MAX).then_some(self.name)
    }
}

fn end(threads: &'static str) {
    let (logged_tx, logged_rx) = channel();
    let log = move || {
        tracing::error!(
            threads,
            "this thread pool has been stalled for a minute; exiting so that the process can be restarted"
        );
        let _ = logged_tx.send(());
    };
    if thread::Builder::new().spawn(log).is_ok() {
        let _ = logged_rx.recv_timeout(LAST_WORDS);
    }
    signal_hook::low_level::exit(BROKEN);
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime::{Builder, Runtime};

    /// So that threads which work are not held up for `BACKLOG_MAX` times that.
    const OFTEN: Duration = Duration::from_millis(20);

    fn runtime() -> Runtime {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).enable_all().build().unwrap()
    }

    #[test]
    fn threads_that_hang_are_told_from_those_that_work() {
        let works = runtime();
        let hangs = runtime();
        let (release, held) = channel::<()>();
        let (found, finds) = channel();
        let both = [("works", &works), ("hangs", &hangs)];
        let both = both.map(|(name, runtime)| (name, runtime.handle().clone()));
        let tell = move |name| found.send(name).unwrap();
        let _watchdog = Watchdog::watch(both, OFTEN, tell).unwrap();
        hangs.spawn(async move { held.recv() });
        assert_eq!(finds.recv(), Ok("hangs"));
        drop(release);
    }

    #[test]
    fn nobody_watches_the_end() {
        let runtime = runtime();
        let (found, finds) = channel();
        let tell = move |name| found.send(name).unwrap();
        let watched = [("ended", runtime.handle().clone())];
        let watchdog = Watchdog::watch(watched, OFTEN, tell).unwrap();
        drop(watchdog);
        runtime.shutdown_background();
        assert!(finds.recv().is_err(), "the thread has ended");
    }
}
