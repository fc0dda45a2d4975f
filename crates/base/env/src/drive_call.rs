//! Blocking file operations on drives that may hang.
//!
//! Each call has a thread of its own, which is abandoned when it makes no progress. Progress is a read or write that the
//! thread has completed, as the kernel counts them, so long work on a slow drive is not mistaken for a hang. Without
//! `/proc` the limits are plain timeouts.

use crate::Backoff;
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// A drive hangs after this long without progress, if another one has finished the same work. The kernel gives a disk
/// 30 s for one command.
const STALL_LIMIT: Duration = Duration::from_secs(30);
/// The limit is this many times as long when no other drive has finished: the whole machine may be slow.
const ALONE_FACTOR: u32 = 4;
/// How often the progress of a call is sampled.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);

/// The I/O counters of a thread. It is running for as long as there is a strong reference.
type Counters = OnceLock<File>;

/// Calls that were given up and have not returned.
static ABANDONED: Mutex<Vec<Abandoned>> = Mutex::new(Vec::new());

struct Abandoned {
    path: PathBuf,
    thread: Weak<Counters>,
    at: Instant,
}

/// Blocking work on one drive, under way.
pub struct DriveCall<T> {
    path: PathBuf,
    result: Receiver<io::Result<T>>,
    thread: Weak<Counters>,
    counted: Vec<u8>,
    progressed: Instant,
}

impl<T: Send + 'static> DriveCall<T> {
    /// Starts `work`, which uses what is under `path`. The call fails at once if an earlier one has just hung there.
    pub fn start(path: impl Into<PathBuf>, work: impl FnOnce() -> T + Send + 'static) -> Self {
        let path = path.into();
        let (done, result) = channel();
        let counters = Arc::new(Counters::new());
        let thread = Arc::downgrade(&counters);
        let report = done.clone();
        let started = if is_backing_off(&path) {
            Err(hung(&path))
        } else {
            std::thread::Builder::new().name("drive-call".into()).spawn(move || {
                if let Ok(file) = File::open("/proc/thread-self/io") {
                    let _ = counters.set(file);
                }
                let _ = report.send(Ok(work()));
            })
        };
        if let Err(error) = started {
            let _ = done.send(Err(error));
        }
        Self { path, result, thread, counted: Vec::new(), progressed: Instant::now() }
    }

    /// The result, or `None` while the call is under way. Does not block.
    pub fn poll(&mut self) -> Option<io::Result<T>> {
        self.wait(Duration::ZERO, STALL_LIMIT * ALONE_FACTOR)
    }

    fn wait(&mut self, time: Duration, limit: Duration) -> Option<io::Result<T>> {
        match self.result.recv_timeout(time) {
            Ok(result) => return Some(result),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                let message = format!("an operation on {} panicked", self.path.display());
                return Some(Err(io::Error::other(message)));
            }
        }
        if let Some(counted) = self.count().filter(|counted| *counted != self.counted) {
            (self.counted, self.progressed) = (counted, Instant::now());
        }
        if self.progressed.elapsed() < limit {
            return None;
        }
        ABANDONED.lock().push(Abandoned {
            path: self.path.clone(),
            thread: self.thread.clone(),
            at: Instant::now(),
        });
        Some(Err(hung(&self.path)))
    }

    fn count(&self) -> Option<Vec<u8>> {
        let mut text = [0; 256];
        let n = self.thread.upgrade()?.get()?.read_at(&mut text, 0).ok()?;
        Some(text[..n].to_vec())
    }
}

/// Waits for calls on different drives, and returns their results in order. That of a drive that hangs is an error of
/// kind [`io::ErrorKind::TimedOut`] that names the path. Blocks.
pub fn wait_for_drives<T: Send + 'static>(
    calls: impl IntoIterator<Item = DriveCall<T>>,
) -> Vec<io::Result<T>> {
    wait_within(calls.into_iter().collect(), STALL_LIMIT)
}

fn wait_within<T: Send + 'static>(
    mut calls: Vec<DriveCall<T>>,
    limit: Duration,
) -> Vec<io::Result<T>> {
    let mut results: Vec<Option<io::Result<T>>> = calls.iter().map(|_| None).collect();
    while results.iter().any(Option::is_none) {
        let limit =
            if results.iter().flatten().any(Result::is_ok) { limit } else { limit * ALONE_FACTOR };
        let mut time = SAMPLE_EVERY;
        for (call, result) in calls.iter_mut().zip(&mut results) {
            if result.is_none() {
                *result = call.wait(std::mem::take(&mut time), limit);
            }
        }
    }
    results.into_iter().flatten().collect()
}

/// Whether a call that was given up still has not returned.
pub fn has_hung_drive() -> bool {
    let abandoned = ABANDONED.lock();
    abandoned.iter().any(|call| call.thread.strong_count() > 0)
}

/// A hung drive is waited for once, and then left alone until it responds or a pause is over: it may have been replaced.
/// The pause doubles with each thread that is stuck on it, so these stay few.
fn is_backing_off(path: &Path) -> bool {
    let mut abandoned = ABANDONED.lock();
    abandoned.retain(|call| call.thread.strong_count() > 0);
    let here =
        abandoned.iter().filter(|call| call.path.starts_with(path) || path.starts_with(&call.path));
    let backoff = Backoff::doubling(STALL_LIMIT, Duration::MAX);
    let mut pauses = here.zip(0..);
    pauses.any(|(call, n)| call.at.elapsed() < backoff.pause(n))
}

fn hung(path: &Path) -> io::Error {
    let message = format!("{} does not respond", path.display());
    io::Error::new(io::ErrorKind::TimedOut, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = Duration::from_secs(3600);

    fn result_of(path: &str) -> io::Result<u8> {
        wait_within(vec![DriveCall::start(path, || 7)], NEVER).remove(0)
    }

    #[test]
    fn a_hung_drive_is_named_and_left_alone_until_it_responds() {
        let (release, blocked) = channel::<()>();
        let call = DriveCall::start("/hung/d1/meta", move || blocked.recv().is_ok());
        let error = wait_within(vec![call], Duration::ZERO).remove(0);
        assert_eq!(error.unwrap_err().to_string(), "/hung/d1/meta does not respond");
        assert!(has_hung_drive());
        let refused = result_of("/hung/d1").unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::TimedOut);
        assert_eq!(result_of("/hung/d10").unwrap(), 7);
        drop(release);
        while result_of("/hung/d1").is_err() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn calls_run_in_parallel_and_keep_their_order() {
        let (send, receive) = channel();
        let first = DriveCall::start("/parallel/d1", move || receive.recv().unwrap());
        let second = DriveCall::start("/parallel/d2", move || send.send(1).map_or(0, |()| 2));
        let results = wait_within(vec![first, second], NEVER).into_iter();
        assert_eq!(results.flatten().collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn completed_reads_are_progress() {
        if File::open("/proc/thread-self/io").is_err() {
            return;
        }
        let (orders, ordered) = channel();
        let (done, finished) = channel();
        let mut call = DriveCall::start("/slow/d1", move || {
            for () in ordered {
                std::fs::read("/proc/self/stat").unwrap();
                done.send(()).unwrap();
            }
        });
        let mut before = None;
        for _ in 0..3 {
            orders.send(()).unwrap();
            finished.recv().unwrap();
            assert!(call.poll().is_none());
            let progressed = call.progressed;
            assert_ne!(before.replace(progressed), Some(progressed));
            assert!(call.poll().is_none());
            assert_eq!(call.progressed, progressed);
        }
    }
}
