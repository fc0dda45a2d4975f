//! Reads that survive a hung drive.
//!
//! A system call on a hung drive can't be interrupted, so uncached data is read on another thread,
//! and the reader stops waiting when the copy is dropped. A reader never drops a copy for being
//! slow, since its read might be slow on any copy. It flushes all copies instead, which drops any
//! that lags behind the others.

use super::shared::Shared;
use crate::owned_scan::OwnedScan;
use crate::{Direction, Durability, Error, RowIter, Rows, WriteBatch};
use bytes::Bytes;
use parking_lot::Mutex;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// How long a read may take before the copies are probed.
const PROBE_AFTER: Duration = Duration::from_millis(500);
/// A scan reads pages that start small and double in size, because many scans need only their first
/// row.
const FIRST_PAGE_BYTES: usize = 4 * 1024;
const PAGE_BYTES_MAX: usize = 256 * 1024;
const IDLE_THREADS_MAX: usize = 32;

type Job = Box<dyn FnOnce() + Send>;

/// The pool of idle reader threads. A thread that hangs is not returned to it.
static IDLE: Mutex<Vec<Sender<Job>>> = Mutex::new(Vec::new());

fn take_thread() -> Option<Sender<Job>> {
    let idle = IDLE.lock().pop();
    idle.or_else(|| {
        let (jobs, queue) = channel::<Job>();
        let thread = std::thread::Builder::new().name("kv-read".into());
        let started = thread.spawn(move || queue.into_iter().for_each(|job| job()));
        started.ok().map(|_| jobs)
    })
}

/// One copy of a mirror, identified by its suspect flag.
#[derive(Clone)]
pub(super) struct CopyRef {
    pub(super) shared: Arc<Shared>,
    pub(super) suspect: Arc<AtomicBool>,
}

impl CopyRef {
    /// Runs a read that may block on the copy's drive. Fails with [`Error::ReadFailed`] if it was
    /// slow and the copy is no longer live.
    pub(super) fn on_disk<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let Some(thread) = take_thread() else {
            return read();
        };
        let (done, result) = channel();
        // If the thread has exited, the job is dropped and the closed channel reports that.
        let _ = thread.send(Box::new(move || drop(done.send(read()))));
        loop {
            match result.recv_timeout(PROBE_AFTER) {
                Ok(result) => {
                    let mut idle = IDLE.lock();
                    if idle.len() < IDLE_THREADS_MAX {
                        idle.push(thread);
                    }
                    return result;
                }
                Err(RecvTimeoutError::Timeout) if self.is_live() && self.survives_flush() => {}
                Err(_) => {
                    return Err(Error::ReadFailed {
                        store: "copy".into(),
                        reason: "its drive does not respond".into(),
                    });
                }
            }
        }
    }

    fn is_live(&self) -> bool {
        let readers = self.shared.readers.read();
        readers.iter().any(|r| Arc::ptr_eq(&r.flag(), &self.suspect))
    }

    fn survives_flush(&self) -> bool {
        let commit = |group: &mut _| self.shared.commit_group(group);
        // Only the flush's effect on the live copies matters, not its result.
        let _ = self.shared.queue.submit(WriteBatch::new(), Durability::Synced, commit);
        self.is_live()
    }

    /// Gets a row from `cached`, and falls back to `rows`, which is the same view with disk access.
    pub(super) fn get(
        &self,
        rows: &Arc<dyn Rows>,
        cached: &dyn Rows,
        key: &[u8],
    ) -> Result<Option<Bytes>, Error> {
        match cached.get(key) {
            Err(Error::ReadFailed { .. }) => {
                let rows = rows.clone();
                let key = key.to_vec();
                self.on_disk(move || rows.get(&key))
            }
            found => found,
        }
    }

    /// Scans a snapshot from memory for as long as possible, and then from disk.
    pub(super) fn scan(
        &self,
        snapshot: Arc<dyn Rows>,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> RowIter<'static> {
        let cached = snapshot.cached();
        Box::new(Scan {
            cached: cached.map(|rows| OwnedScan::new(rows, |rows| rows.scan(from, to, direction))),
            copy: self.clone(),
            snapshot,
            rest: (from.map(Bytes::copy_from_slice), to.map(Bytes::copy_from_slice)),
            direction,
            page: Vec::new().into_iter(),
            page_bytes: Some(FIRST_PAGE_BYTES),
        })
    }
}

type Row = (Bytes, Bytes);

struct Scan {
    cached: Option<OwnedScan>,
    copy: CopyRef,
    snapshot: Arc<dyn Rows>,
    /// The range of keys that have not been returned yet.
    rest: (Bound<Bytes>, Bound<Bytes>),
    direction: Direction,
    page: std::vec::IntoIter<Row>,
    /// The size of the next page, or `None` after the last one.
    page_bytes: Option<usize>,
}

impl Scan {
    fn next_row(&mut self) -> Result<Option<Row>, Error> {
        if let Some(cached) = &mut self.cached {
            match cached.next() {
                Some(Err(_)) => self.cached = None,
                row => return row.transpose(),
            }
        }
        if let Some(row) = self.page.next() {
            return Ok(Some(row));
        }
        let Some(page_bytes) = self.page_bytes.take() else {
            return Ok(None);
        };
        let rows = self.snapshot.clone();
        let rest = self.rest.clone();
        let direction = self.direction;
        let read = move || read_page(&*rows, &rest, direction, page_bytes);
        let (page, is_last) = self.copy.on_disk(read)?;
        self.page = page.into_iter();
        self.page_bytes = (!is_last).then_some(PAGE_BYTES_MAX.min(2 * page_bytes));
        Ok(self.page.next())
    }
}

impl Iterator for Scan {
    type Item = Result<Row, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.next_row().transpose()?;
        if let Ok((key, _)) = &row {
            let passed = Bound::Excluded(key.clone());
            match self.direction {
                Direction::Forward => self.rest.0 = passed,
                Direction::Reverse => self.rest.1 = passed,
            }
        }
        Some(row)
    }
}

/// Returns a page of rows, and whether it is the last. The page is empty only if the range is.
fn read_page(
    rows: &dyn Rows,
    range: &(Bound<Bytes>, Bound<Bytes>),
    direction: Direction,
    page_bytes: usize,
) -> Result<(Vec<Row>, bool), Error> {
    let (from, to) = range;
    let from = from.as_ref().map(|k| &k[..]);
    let to = to.as_ref().map(|k| &k[..]);
    let mut page = Vec::new();
    let mut bytes = 0;
    for row in rows.scan(from, to, direction) {
        let (key, value) = match row {
            Ok(row) => row,
            // The caller may stop before the damaged row. If it doesn't, the next page fails.
            Err(_) if !page.is_empty() => return Ok((page, false)),
            Err(error) => return Err(error),
        };
        bytes += key.len() + value.len();
        page.push((key, value));
        if bytes >= page_bytes {
            return Ok((page, false));
        }
    }
    Ok((page, true))
}
