//! The directory of local copies on one drive, and the threads that may block on it.

use super::WAIT_MAX;
use super::chunk::Chunk;
use crate::memory::Budget;
use lakeport_types::DriveId;
use parking_lot::Mutex;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

/// Eight large reads saturate an NVMe drive.
const READ_THREADS: usize = 8;
/// Few, so that fills leave most of a drive's queue to shards.
const WRITE_THREADS: usize = 2;
/// How long a drive gets no new blocks after an I/O error.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(30);

pub(super) struct Directory {
    pub(super) drive: Option<DriveId>,
    pub(super) path: PathBuf,
    pub(super) readers: Threads,
    pub(super) writers: Threads,
    pub(super) maintenance: Threads,
    /// For blocks on their way to this drive. It is not shared, so a hung drive can't use up that of the others.
    pub(super) fill_memory: Budget,
    /// Locked after the index, if both are.
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// Whether the files of an earlier run are in the index.
    pub(super) is_loaded: bool,
    /// Of its chunks in the index.
    pub(super) used_bytes: u64,
    /// An estimate of what new chunks may take. The file system is asked again before each is created.
    pub(super) room_bytes: u64,
    /// Free space that a new chunk must leave.
    pub(super) keep_free_bytes: u64,
    /// Chunks that have left the index, and whose files are still to be removed.
    pub(super) trash: Vec<Chunk>,
    failed_at: Option<Instant>,
}

impl State {
    fn has_failed(&self) -> bool {
        self.failed_at.is_some_and(|at| at.elapsed() < PAUSE_AFTER_ERROR)
    }
}

impl Directory {
    pub(super) fn new(
        drive: Option<DriveId>,
        path: PathBuf,
        fill_bytes: usize,
    ) -> io::Result<Self> {
        Ok(Self {
            drive,
            path,
            readers: Threads::new("copy-read", READ_THREADS)?,
            writers: Threads::new("copy-write", WRITE_THREADS)?,
            maintenance: Threads::new("copy-evict", 1)?,
            fill_memory: Budget::new("memory for local copies", fill_bytes),
            state: Mutex::default(),
        })
    }

    pub(super) fn is_writable(&self) -> bool {
        !self.readers.is_stalled() && !self.writers.is_stalled() && !self.state.lock().has_failed()
    }

    pub(super) fn record_error(&self, error: &io::Error) {
        let mut state = self.state.lock();
        if error.kind() == io::ErrorKind::StorageFull {
            state.room_bytes = 0;
            return;
        }
        super::count_error("io");
        if !state.has_failed() {
            state.failed_at = Some(Instant::now());
            drop(state);
            tracing::warn!(path = %self.path.display(), %error, "can't use the local copies on this drive; reading shards instead");
        }
    }
}

/// Threads that start on demand and end when idle. A hung drive blocks only these, and none of the process's shared pool.
pub(super) struct Threads {
    /// Only its blocking pool is used. `None` while it is dropped.
    runtime: Option<Runtime>,
    /// When each call in progress began.
    running: Arc<Mutex<Vec<Instant>>>,
}

struct Running(Arc<Mutex<Vec<Instant>>>, Instant);

impl Threads {
    fn new(name: &'static str, n: usize) -> io::Result<Self> {
        let runtime =
            Builder::new_current_thread().max_blocking_threads(n).thread_name(name).build()?;
        Ok(Self { runtime: Some(runtime), running: Arc::default() })
    }

    /// Queues work, which runs whether or not anybody waits for it.
    pub(super) fn submit(&self, work: impl FnOnce() + Send + 'static) {
        let calls = Arc::clone(&self.running);
        if let Some(runtime) = &self.runtime {
            runtime.spawn_blocking(move || {
                let running = Running(calls, Instant::now());
                running.0.lock().push(running.1);
                work();
            });
        }
    }

    /// `None` after [`WAIT_MAX`]. Work that has not started by then, or when the future is dropped, is skipped.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (done, result) = oneshot::channel();
        self.submit(move || {
            if !done.is_closed() {
                let _ = done.send(work());
            }
        });
        tokio::time::timeout(WAIT_MAX, result).await.ok()?.ok()
    }

    /// Callers queue nothing while this holds, which bounds the queue of a hung drive.
    pub(super) fn is_stalled(&self) -> bool {
        self.running.lock().first().is_some_and(|began| began.elapsed() > WAIT_MAX / 4 * 3)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut calls = self.0.lock();
        if let Some(at) = calls.iter().position(|began| *began == self.1) {
            calls.remove(at);
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
