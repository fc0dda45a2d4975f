use lakeport_kv::{Durability, Error, Family, Kv, MemKv, Rows, WriteBatch};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// A store that refuses single writes for lack of space, as RocksDB does under its floor, and goes
/// on. Clones share the store.
#[derive(Clone)]
pub(crate) struct RefusingKv {
    inner: MemKv,
    /// Writes until one is refused; below zero for never.
    left: Arc<AtomicI64>,
}

impl RefusingKv {
    pub(crate) fn new(inner: MemKv) -> Self {
        let left = Arc::new(AtomicI64::new(-1));
        Self { inner, left }
    }

    /// Refuses one write, after so many more.
    pub(crate) fn refuse_after(&self, writes: u64) {
        let left = i64::try_from(writes).unwrap();
        self.left.store(left, Ordering::SeqCst);
    }
}

impl Kv for RefusingKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        self.inner.rows(family)
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        self.inner.snapshot(family)
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        if self.left.load(Ordering::SeqCst) >= 0 && self.left.fetch_sub(1, Ordering::SeqCst) == 0 {
            return Err(Error::OutOfSpace { store: "test".into(), free_bytes: 0, floor_bytes: 1 });
        }
        self.inner.write(batch, durability)
    }

    fn flush(&self) -> Result<(), Error> {
        self.inner.flush()
    }

    fn is_in_memory(&self) -> bool {
        self.inner.is_in_memory()
    }
}
