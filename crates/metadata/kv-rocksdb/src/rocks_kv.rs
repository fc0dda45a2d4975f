use crate::columns::column;
use crate::home::{Home, Occupancy};
use crate::options::RocksOptions;
use crate::reclaim::table_bytes;
use crate::rows::{LiveRows, SnapshotRows};
use crate::store::{Mode, Store, family_names};
use lakeport_kv::{Durability, Error, Family, Headroom, Kv, Rows, WriteBatch};
use metrics::histogram;
use rocksdb::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

/// One RocksDB store in one directory. Cloning gives another handle; the database closes with the
/// last handle, view and snapshot.
///
/// # Durability
/// A `Synced` write is in a flushed log when it returns; concurrent ones share flushes. After a
/// restart the store holds a prefix of the batches, in order, with every durable one in it, or
/// [`RocksKv::open`] says [`Error::Corrupt`]. One case is left that a single copy can't see: damage
/// to exactly the last durable batch of a log after an unclean end.
#[derive(Clone)]
pub struct RocksKv {
    store: Arc<Store>,
    created: bool,
    /// Whether writes are refused while space is short. Not those of a copy of a mirror: that asks
    /// all copies before it writes to any, and one that refused what the others took would be lost.
    refuses: bool,
}

impl RocksKv {
    /// Opens the store in `dir`, or makes an empty one when there is none and the options allow.
    /// `dir` itself is made when its parent exists. `families` name all families that the store
    /// may hold; new ones are added.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when durable batches are missing or files are damaged; [`Error::Open`]
    /// when there is no store or it holds an unknown
    /// family; [`Error::InUse`] when another process or open holds it.
    pub fn open(dir: &Path, families: &[Family], options: RocksOptions) -> Result<Self, Error> {
        if options.create_if_missing && !dir.exists() {
            std::fs::create_dir(dir).map_err(|error| Error::Open {
                store: dir.display().to_string(),
                reason: error.to_string(),
            })?;
        }
        Self::open_in(&Arc::new(Home::open(dir)?), families, &options)
    }

    pub(crate) fn open_in(
        home: &Arc<Home>,
        families: &[Family],
        options: &RocksOptions,
    ) -> Result<Self, Error> {
        if home.occupancy() == Occupancy::Store {
            let mut kv = Self::open_active(home, families, options)?;
            kv.refuses = true;
            return Ok(kv);
        }
        if !options.create_if_missing {
            return Err(no_store(home));
        }
        let mut kv = Self::build(home, families, options)?;
        home.activate()?;
        kv.seal()?;
        kv.created = true;
        kv.refuses = true;
        Ok(kv)
    }

    /// Whether [`RocksKv::open`] made this store new.
    pub fn was_created(&self) -> bool {
        self.created
    }

    #[cfg(test)]
    pub(crate) fn store_property(&self, name: &str) -> u64 {
        self.store.db.property_int_value(name).unwrap().unwrap()
    }

    /// Records as evidence for the next open what is durable now, after the store was put in use.
    pub(crate) fn seal(&self) -> Result<(), Error> {
        self.store.seal_now()
    }

    /// Whether the store in use of a home has a family. It is not opened.
    pub(crate) fn holds(
        home: &Home,
        family: Family,
        options: &RocksOptions,
    ) -> Result<bool, Error> {
        let site = home.active().ok_or_else(|| no_store(home))?;
        let names = family_names(&home.name(), &site, options)?;
        Ok(names.iter().any(|name| name == family.0))
    }

    /// Opens the store in use of a home, as a copy.
    pub(crate) fn open_active(
        home: &Arc<Home>,
        families: &[Family],
        options: &RocksOptions,
    ) -> Result<Self, Error> {
        let site = home.active().ok_or_else(|| no_store(home))?;
        let store = Store::open(home.clone(), site, families, options, Mode::Write)?;
        let store = Arc::new(store);
        Ok(Self { store, created: false, refuses: false })
    }

    /// Opens the store in use of a home without writing a byte.
    pub(crate) fn open_read_only(
        home: &Arc<Home>,
        families: &[Family],
        options: &RocksOptions,
    ) -> Result<Self, Error> {
        let site = home.active().ok_or_else(|| no_store(home))?;
        let store = Store::open(home.clone(), site, families, options, Mode::Read)?;
        Ok(Self { store: Arc::new(store), created: false, refuses: true })
    }

    /// Makes an empty store beside the one in use, as a copy; [`Home::activate`] puts it in use.
    pub(crate) fn build(
        home: &Arc<Home>,
        families: &[Family],
        options: &RocksOptions,
    ) -> Result<Self, Error> {
        let site = home.begin_building(&*options.random)?;
        let store = Store::open(home.clone(), site, families, options, Mode::Create)?;
        let store = Arc::new(store);
        Ok(Self { store, created: false, refuses: false })
    }
}

impl Kv for RocksKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        Arc::new(LiveRows::new(self.store.clone(), family))
    }

    fn rows_in_memory(&self, family: Family) -> Option<Arc<dyn Rows>> {
        let rows = LiveRows::in_memory(self.store.clone(), family);
        Some(Arc::new(rows))
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        Ok(Arc::new(SnapshotRows::new(self.store.clone(), family)?))
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        batch.check_size()?;
        let began = Instant::now();
        let (synced, label) = match durability {
            Durability::Synced => (true, "synced"),
            Durability::Buffered => (false, "buffered"),
        };
        if batch.is_empty() {
            return if synced { self.flush() } else { self.store.check() };
        }
        if self.refuses {
            self.check_space()?;
        }
        self.store.write(&batch, synced)?;
        histogram!("lakeport_kv_write_duration_seconds", "durability" => label)
            .record(began.elapsed().as_secs_f64());
        Ok(())
    }

    fn flush(&self) -> Result<(), Error> {
        self.store.flush()
    }

    fn purge(&self, wait: &dyn Fn() -> bool) -> Result<(), String> {
        self.store.purge(wait).map_err(|error| format!("metadata in {}: {error}", self.store.name))
    }

    fn check_space(&self) -> Result<(), Error> {
        self.store.check_headroom(Headroom::Reserve)
    }

    fn check_room_to_grow(&self) -> Result<(), Error> {
        self.store.check_headroom(Headroom::Enough)
    }

    fn headroom(&self) -> Headroom {
        self.store.headroom()
    }

    fn spare_bytes(&self) -> Option<u64> {
        Some(self.store.spare_bytes())
    }

    fn stored_bytes(&self, family: Family, range: Option<(&[u8], &[u8])>) -> Option<u64> {
        let db = &self.store.db;
        let Some((from, to)) = range else {
            return table_bytes(db, family);
        };
        let cf = column(db, family).ok()?;
        db.get_approximate_sizes_cf(&cf, &[Range::new(from, to)]).pop()
    }
}

fn no_store(home: &Home) -> Error {
    Error::Open { store: home.name(), reason: "there is no store".into() }
}
