//! A store that was opened on a full file system: it is read from disk, and its writes wait in memory.

mod changes;
#[cfg(test)]
mod tests;

use crate::owned_scan::OwnedScan;
use crate::{Direction, Durability, Error, Family, Headroom, Kv, RowIter, Rows, WriteBatch};
use bytes::Bytes;
use changes::{Changes, Layered};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

/// The most that may wait in memory. A drive's recovery from a crash needs a few MiB at most.
const DEFERRED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Opens the store for writing, with the same rows. Fails with [`Error::OutOfSpace`] while it can't be.
pub type OpenWritable = Box<dyn Fn() -> Result<Arc<dyn Kv>, Error> + Send + Sync>;

/// A store whose writes are kept in memory until [`Kv::write_deferred`] succeeds. From then on it is the writable store.
///
/// # Durability
/// Until then no write is durable, whatever its [`Durability`], and [`Kv::check_space`] fails. So this suits only rows that
/// can be derived again, and a caller that checks for space before it promises anything. A crash loses all deferred writes.
pub struct DeferredKv {
    shared: Arc<Shared>,
}

struct Shared {
    /// The error that made the store read-only.
    shortage: Error,
    open: OpenWritable,
    /// Held during [`Kv::write_deferred`]. Has the writable store, once that is open.
    opened: Mutex<Option<Arc<dyn Kv>>>,
    /// `None` once `writable` is set.
    deferred: Mutex<Option<Deferred>>,
    writable: OnceLock<Arc<dyn Kv>>,
}

struct Deferred {
    base: Arc<dyn Kv>,
    changes: BTreeMap<Family, Arc<Changes>>,
    bytes: usize,
}

impl DeferredKv {
    /// Reads from `base`, which is never written. `shortage` is the [`Error::OutOfSpace`] that says why.
    pub fn new(base: Arc<dyn Kv>, shortage: Error, open: OpenWritable) -> Self {
        let deferred = Deferred { base, changes: BTreeMap::new(), bytes: 0 };
        let shared = Shared {
            shortage,
            open,
            opened: Mutex::default(),
            deferred: Mutex::new(Some(deferred)),
            writable: OnceLock::new(),
        };
        Self { shared: Arc::new(shared) }
    }

    fn live_rows(&self, family: Family, is_memory_only: bool) -> Arc<dyn Rows> {
        let shared = Arc::clone(&self.shared);
        Arc::new(LiveRows { shared, family, is_memory_only, direct: OnceLock::new() })
    }

    fn writable_or_shortage(&self) -> Result<&Arc<dyn Kv>, Error> {
        self.shared.writable.get().ok_or_else(|| self.shared.shortage.clone())
    }
}

impl Shared {
    fn writable(&self) -> &Arc<dyn Kv> {
        self.writable.get().expect("the writable store is set before deferral ends")
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        let guard = self.deferred.lock();
        let Some(deferred) = &*guard else {
            drop(guard);
            return self.writable().snapshot(family);
        };
        let base = deferred.base.snapshot(family)?;
        let changes = deferred.changes.get(&family).cloned().unwrap_or_default();
        Ok(Arc::new(Layered { base, changes }))
    }
}

impl Kv for DeferredKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        self.live_rows(family, false)
    }

    fn rows_in_memory(&self, family: Family) -> Option<Arc<dyn Rows>> {
        Some(self.live_rows(family, true))
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        self.shared.snapshot(family)
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        batch.check_size()?;
        let mut guard = self.shared.deferred.lock();
        let Some(deferred) = &mut *guard else {
            drop(guard);
            return self.shared.writable().write(batch, durability);
        };
        let bytes = deferred.bytes + batch.approximate_bytes();
        if bytes > DEFERRED_BYTES_MAX {
            return Err(self.shared.shortage.clone());
        }
        deferred.bytes = bytes;
        for op in batch.ops() {
            Arc::make_mut(deferred.changes.entry(op.family()).or_default()).apply(op);
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), Error> {
        self.shared.writable.get().map_or(Ok(()), |kv| kv.flush())
    }

    fn write_deferred(&self) -> Result<(), Error> {
        let shared = &*self.shared;
        let mut opened = shared.opened.lock();
        if shared.writable.get().is_some() {
            return Ok(());
        }
        let kv = match &*opened {
            Some(kv) => Arc::clone(kv),
            None => Arc::clone(opened.insert((shared.open)()?)),
        };
        let mut guard = shared.deferred.lock();
        let Some(deferred) = &mut *guard else { return Ok(()) };
        // The writable store may compact away the files that the read-only one needs.
        deferred.base = Arc::clone(&kv);
        let mut batch = WriteBatch::new();
        for (family, changes) in &deferred.changes {
            changes.add_to(&mut batch, *family);
        }
        kv.write(batch, Durability::Synced)?;
        shared.writable.get_or_init(|| kv);
        *guard = None;
        Ok(())
    }

    fn purge(&self, wait: &dyn Fn() -> bool) -> Result<(), String> {
        self.writable_or_shortage().map_err(|error| error.to_string())?.purge(wait)
    }

    fn check_space(&self) -> Result<(), Error> {
        self.writable_or_shortage()?.check_space()
    }

    fn check_room_to_grow(&self) -> Result<(), Error> {
        self.writable_or_shortage()?.check_room_to_grow()
    }

    fn headroom(&self) -> Headroom {
        self.shared.writable.get().map_or(Headroom::Exhausted, |kv| kv.headroom())
    }

    fn spare_bytes(&self) -> Option<u64> {
        self.shared.writable.get().map_or(Some(0), |kv| kv.spare_bytes())
    }

    fn stored_bytes(&self, family: Family, range: Option<(&[u8], &[u8])>) -> Option<u64> {
        self.shared.writable.get()?.stored_bytes(family, range)
    }
}

/// The latest state of a family, before and after the store becomes writable.
struct LiveRows {
    shared: Arc<Shared>,
    family: Family,
    is_memory_only: bool,
    /// The writable store's view, if it has one of this kind.
    direct: OnceLock<Option<Arc<dyn Rows>>>,
}

impl LiveRows {
    fn direct(&self) -> Option<&Arc<dyn Rows>> {
        let kv = self.shared.writable.get()?;
        let view = || {
            if self.is_memory_only {
                kv.rows_in_memory(self.family)
            } else {
                Some(kv.rows(self.family))
            }
        };
        self.direct.get_or_init(view).as_ref()
    }

    fn snapshot(&self) -> Result<Arc<dyn Rows>, Error> {
        if self.is_memory_only {
            // The lock of the deferred writes is held while they go to disk.
            let reason = "its rows may be on disk".to_owned();
            return Err(Error::ReadFailed { store: "a read-only store".to_owned(), reason });
        }
        self.shared.snapshot(self.family)
    }
}

impl Rows for LiveRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.direct() {
            Some(rows) => rows.get(key),
            None => self.snapshot()?.get(key),
        }
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        if let Some(rows) = self.direct() {
            return rows.scan(from, to, dir);
        }
        match self.snapshot() {
            Ok(rows) => Box::new(OwnedScan::new(rows, |rows| rows.scan(from, to, dir))),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }
}
