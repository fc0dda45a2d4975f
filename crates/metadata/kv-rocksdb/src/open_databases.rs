//! Counts the databases that are open in this process, so that its end can wait for them, and so
//! that each has background threads to itself.
//!
//! RocksDB keeps a few things in variables of the process (a timer and its lock, among others), which
//! the C library takes down when `main` has returned. A database that closes on another thread after
//! that locks what is gone, and RocksDB aborts the process.

use parking_lot::{Condvar, Mutex};
use rocksdb::Env;
use std::time::{Duration, Instant};

static OPEN: Mutex<usize> = Mutex::new(0);
static CLOSED: Condvar = Condvar::new();
/// The most databases that were open at once.
static MOST_OPEN: Mutex<usize> = Mutex::new(0);

/// RocksDB has one pool for flushes and one for compactions per process, by default of one thread
/// each, which a hung drive would occupy for all. A database runs at most one flush, one automatic
/// compaction and one manual compaction, so with that many threads for each none waits for another.
fn grow_thread_pools(n_open: usize) {
    let mut most = MOST_OPEN.lock();
    if n_open > *most
        && let (Ok(mut env), Ok(n)) = (Env::new(), i32::try_from(n_open))
    {
        env.set_high_priority_background_threads(n);
        env.set_low_priority_background_threads(2 * n);
        *most = n_open;
    }
}

/// Stands for one open database. Dropped behind it.
pub(crate) struct OpenDatabase(());

impl OpenDatabase {
    pub(crate) fn count_in() -> Self {
        let mut open = OPEN.lock();
        *open += 1;
        grow_thread_pools(*open);
        Self(())
    }
}

impl Drop for OpenDatabase {
    fn drop(&mut self) {
        *OPEN.lock() -= 1;
        CLOSED.notify_all();
    }
}

/// Waits until every database of this process is closed, `limit` at most, and tells how many are not:
/// a drive may hang. Call it at the end of the process, when every handle was given up: threads that
/// hold the last one close it a moment later.
pub fn wait_until_closed(limit: Duration) -> usize {
    let until = Instant::now() + limit;
    let mut open = OPEN.lock();
    while *open > 0 {
        if CLOSED.wait_until(&mut open, until).timed_out() {
            break;
        }
    }
    *open
}
