use crate::columns::column;
use crate::errors::read_error;
use crate::store::Store;
use bytes::Bytes;
use lakeport_kv::OwnedRange;
use lakeport_kv::{Direction, Error, Family, RowIter, Rows};
use rocksdb::{
    DB, DBIteratorWithThreadMode, IteratorMode, ReadOptions, ReadTier, SnapshotWithThreadMode,
};
use self_cell::self_cell;
use std::ops::Bound;
use std::sync::Arc;

type SnapshotOf<'a> = SnapshotWithThreadMode<'a, DB>;

self_cell!(
    /// A snapshot that keeps its database open.
    struct Pinned {
        owner: Arc<Store>,
        #[covariant]
        dependent: SnapshotOf,
    }
);

/// The latest state of a family.
pub(crate) struct LiveRows {
    store: Arc<Store>,
    family: Family,
    /// Where a read stops; what lies behind that is an error.
    tier: ReadTier,
}

/// A family as it was.
pub(crate) struct SnapshotRows {
    pinned: Arc<Pinned>,
    family: Family,
    tier: ReadTier,
}

impl LiveRows {
    pub(crate) fn new(store: Arc<Store>, family: Family) -> Self {
        Self { store, family, tier: ReadTier::All }
    }

    /// Only memtables and the block cache.
    pub(crate) fn in_memory(store: Arc<Store>, family: Family) -> Self {
        Self { store, family, tier: ReadTier::BlockCache }
    }
}

impl SnapshotRows {
    pub(crate) fn new(store: Arc<Store>, family: Family) -> Result<Self, Error> {
        store.check()?;
        column(&store.db, family)?;
        let pinned = Pinned::new(store, |store| store.db.snapshot());
        Ok(Self { pinned: Arc::new(pinned), family, tier: ReadTier::All })
    }
}

impl Rows for LiveRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let cf = column(&self.store.db, self.family)?;
        let mut options = ReadOptions::default();
        options.set_read_tier(self.tier);
        let found = self.store.db.get_pinned_cf_opt(&cf, key, &options);
        let found = found.map_err(|error| read_error(&self.store.name, &error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        scan(&self.store, self.family, from, to, dir, |cf, mut options, mode| {
            options.set_read_tier(self.tier);
            self.store.db.iterator_cf_opt(cf, options, mode)
        })
    }
}

impl Rows for SnapshotRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let store = self.pinned.borrow_owner();
        let cf = column(&store.db, self.family)?;
        let mut options = ReadOptions::default();
        options.set_read_tier(self.tier);
        let found = self.pinned.borrow_dependent().get_pinned_cf_opt(&cf, key, options);
        let found = found.map_err(|error| read_error(&store.name, &error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        let store = self.pinned.borrow_owner();
        let snapshot = self.pinned.borrow_dependent();
        scan(store, self.family, from, to, dir, |cf, mut options, mode| {
            options.set_read_tier(self.tier);
            snapshot.iterator_cf_opt(cf, options, mode)
        })
    }

    fn cached(&self) -> Option<Arc<dyn Rows>> {
        Some(Arc::new(Self {
            pinned: self.pinned.clone(),
            family: self.family,
            tier: ReadTier::BlockCache,
        }))
    }
}

fn scan<'a>(
    store: &'a Store,
    family: Family,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    direction: Direction,
    iterate: impl FnOnce(
        &Arc<rocksdb::BoundColumnFamily<'a>>,
        ReadOptions,
        IteratorMode<'static>,
    ) -> DBIteratorWithThreadMode<'a, DB>,
) -> RowIter<'a> {
    let cf = match column(&store.db, family) {
        Ok(cf) => cf,
        Err(error) => return Box::new(std::iter::once(Err(error))),
    };
    if OwnedRange::new(from, to).is_empty() {
        return Box::new(std::iter::empty());
    }
    let mode = match direction {
        Direction::Forward => IteratorMode::Start,
        Direction::Reverse => IteratorMode::End,
    };
    let rows = iterate(&cf, read_options(from, to), mode);
    let mut failed = false;
    Box::new(rows.map_while(move |row| {
        if failed {
            return None;
        }
        failed = row.is_err();
        Some(match row {
            Ok((key, value)) => Ok((Bytes::from(key), Bytes::from(value))),
            Err(error) => Err(read_error(&store.name, &error)),
        })
    }))
}

/// RocksDB's bounds include the lower end and exclude the upper one; the key next after `k` is `k`
/// and a zero byte.
fn read_options(from: Bound<&[u8]>, to: Bound<&[u8]>) -> ReadOptions {
    let after = |key: &[u8]| [key, &[0]].concat();
    let mut options = ReadOptions::default();
    match from {
        Bound::Included(key) => options.set_iterate_lower_bound(key),
        Bound::Excluded(key) => options.set_iterate_lower_bound(after(key)),
        Bound::Unbounded => (),
    }
    match to {
        Bound::Included(key) => options.set_iterate_upper_bound(after(key)),
        Bound::Excluded(key) => options.set_iterate_upper_bound(key),
        Bound::Unbounded => (),
    }
    options
}
