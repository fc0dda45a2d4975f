mod purge;

use crate::columns::column;
use crate::errors::open_error;
use crate::home::{Evidence, Home, Site};
use crate::manifest_seal::{ManifestSeal, manifest_len};
use crate::open_databases::OpenDatabase;
use crate::options::RocksOptions;
use crate::reclaim::Reclaimer;
use crate::space::{RESERVE_BYTES_MAX, SpaceWatch};
use crate::suspension::{Suspension, is_resumable};
use crate::ticker::Ticker;
use crate::wal_mark::{MarkKey, highest_mark};
use lakeport_kv::{Error, Family, Headroom, Op, WriteBatch};
use metrics::counter;
use parking_lot::{Mutex, RwLock};
use rocksdb::{ColumnFamilyDescriptor, DB, DEFAULT_COLUMN_FAMILY_NAME, WriteOptions};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How often a write also looks at what background work did, and the store at its free space.
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Create,
    Write,
    /// Writes nothing, so it needs no free space.
    Read,
}

/// An open database and what is known about it. Views hold it alive.
pub(crate) struct Store {
    pub(crate) db: Arc<DB>,
    pub(crate) name: String,
    home: Arc<Home>,
    mode: Mode,
    number: u64,
    database: PathBuf,
    mark_key: MarkKey,
    condition: Arc<Condition>,
    reclaimer: Option<Arc<Reclaimer>>,
    families: Vec<Family>,
    /// Held exclusively while obsolete logs are emptied.
    writing: RwLock<()>,
    tickers: Vec<Ticker>,
    /// Every sequence number up to this one is known to be flushed.
    flushed_through: AtomicU64,
    background: Mutex<Background>,
    /// Behind `db`: fields are dropped in their order.
    _open: OpenDatabase,
}

struct Condition {
    name: String,
    space: SpaceWatch,
    suspension: Suspension,
    background_errors: AtomicU64,
    failed: OnceLock<String>,
}

impl Condition {
    fn refresh(&self, db: &DB) {
        self.space.refresh();
        // A writer that waits for a flush which met a full drive gets no error, and waits for room.
        if let Ok(Some(n)) = db.property_int_value("rocksdb.background-errors")
            && self.background_errors.swap(n, Ordering::Relaxed) < n
        {
            self.space.make_room(RESERVE_BYTES_MAX);
        }
        if self.failed.get().is_none()
            && let Err(reason) = self.suspension.probe(db, &self.space, &self.name)
        {
            self.mark_failed(reason);
        }
    }

    fn mark_failed(&self, reason: String) {
        if self.failed.set(reason.clone()).is_ok() {
            counter!("lakeport_kv_store_failures_total").increment(1);
            tracing::error!(store = %self.name, %reason, "metadata store failed");
        }
    }
}

struct Background {
    looked: Instant,
    /// Number and length of the MANIFEST that is sealed.
    sealed: (u64, u64),
}

impl Store {
    /// Opens or creates the store at a site. Fails with [`Error::Corrupt`] if less
    /// was recovered than was flushed, and so do later opens.
    pub(crate) fn open(
        home: Arc<Home>,
        site: Site,
        families: &[Family],
        options: &RocksOptions,
        mode: Mode,
    ) -> Result<Self, Error> {
        let name = home.name();
        // First, because everything below needs space.
        let space = SpaceWatch::new(site.database.parent().unwrap_or(&site.database), options);
        let reach = if mode == Mode::Create { 0 } else { find_reach(&home, &site)? };
        if mode == Mode::Write {
            // Opening consumes the log that shows it.
            home.record(site.number, Evidence { reach, ..site.evidence })?;
        }
        let open = OpenDatabase::count_in();
        let db = open_database(&name, &site, families, options, mode)?;
        let recovered = db.latest_sequence_number();
        if recovered < reach {
            return Err(Error::Corrupt {
                store: name,
                reason: format!(
                    "the write-ahead log was flushed up to sequence {reach}, but only {recovered} could be recovered"
                ),
            });
        }
        let step_bytes = options.sizes(&site.database).compaction as u64;
        let reclaimer = || Arc::new(Reclaimer::new(&db, families, step_bytes));
        let mut store = Self {
            families: families.to_vec(),
            writing: RwLock::default(),
            reclaimer: options.reclaims_space.then(reclaimer),
            db: Arc::new(db),
            condition: Arc::new(Condition {
                name: name.clone(),
                space,
                suspension: Suspension::default(),
                background_errors: AtomicU64::new(0),
                failed: OnceLock::new(),
            }),
            tickers: Vec::new(),
            name,
            home,
            mode,
            number: site.number,
            database: site.database,
            mark_key: site.mark_key,
            // Recovery has written all it found into flushed tables.
            flushed_through: AtomicU64::new(recovered),
            background: Mutex::new(Background { looked: Instant::now(), sealed: (0, 0) }),
            _open: open,
        };
        if mode != Mode::Read {
            store.seal(&mut store.background.lock())?;
            store.start_tickers().map_err(|e| io_error(&store.home, &e))?;
        }
        Ok(store)
    }

    /// A compaction may take long, so it does not share a thread with the watch of free space.
    fn start_tickers(&mut self) -> io::Result<()> {
        let db = self.db.clone();
        let condition = self.condition.clone();
        let refresh = move || condition.refresh(&db);
        self.tickers.push(Ticker::start("kv-space", LOOK_EVERY, refresh)?);
        if let Some(reclaimer) = self.reclaimer.clone() {
            let db = self.db.clone();
            let condition = self.condition.clone();
            let reclaim = move || {
                if condition.failed.get().is_none() && !condition.suspension.is_on() {
                    reclaimer.run(&db, &condition.space);
                }
            };
            self.tickers.push(Ticker::start("kv-reclaim", LOOK_EVERY, reclaim)?);
        }
        Ok(())
    }

    /// Records as evidence what is durable now. To be called when the store was put in use.
    pub(crate) fn seal_now(&self) -> Result<(), Error> {
        self.seal(&mut self.background.lock())
    }

    /// Applies a batch; flushed when `synced`. Whether there is space for it is the caller's to ask.
    pub(crate) fn write(&self, batch: &WriteBatch, synced: bool) -> Result<(), Error> {
        self.check_writable()?;
        let mut raw = self.raw_batch(batch)?;
        self.condition.space.before_write(raw.size_in_bytes());
        self.look_at_background();
        raw.put_log_data(self.mark_key.mark(self.flushed_through.load(Ordering::Acquire)));
        let mut options = WriteOptions::default();
        options.set_sync(synced);
        // The batch gets numbers above every one given out before, so that when it is flushed,
        // at least these are.
        let through = self.db.latest_sequence_number() + batch.len() as u64;
        let _writing = self.writing.read();
        self.db.write_opt(raw, &options).map_err(|error| self.suspend_or_fail(&error))?;
        if let Some(reclaimer) = &self.reclaimer {
            reclaimer.note(batch);
        }
        if synced {
            self.flushed_through.fetch_max(through, Ordering::AcqRel);
        }
        Ok(())
    }

    pub(crate) fn flush(&self) -> Result<(), Error> {
        self.check_writable()?;
        self.look_at_background();
        let through = self.db.latest_sequence_number();
        self.db.flush_wal(true).map_err(|error| self.fail(&error))?;
        self.flushed_through.fetch_max(through, Ordering::AcqRel);
        Ok(())
    }

    /// Returns an error when the store is known to have failed. Never waits for the drive: readers
    /// ask too, on threads that may not.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.condition.failed.get() {
            None => Ok(()),
            Some(reason) => Err(Error::Failed { store: self.name.clone(), reason: reason.clone() }),
        }
    }

    fn check_writable(&self) -> Result<(), Error> {
        self.check()?;
        if self.mode == Mode::Read || self.condition.suspension.is_on() {
            Err(self.condition.space.shortage(Headroom::Reserve))
        } else {
            Ok(())
        }
    }

    /// Never waits for the drive.
    pub(crate) fn headroom(&self) -> Headroom {
        let headroom = self.condition.space.headroom();
        if self.condition.suspension.is_on() { headroom.min(Headroom::Reserve) } else { headroom }
    }

    pub(crate) fn check_headroom(&self, needed: Headroom) -> Result<(), Error> {
        if self.headroom() >= needed { Ok(()) } else { Err(self.condition.space.shortage(needed)) }
    }

    pub(crate) fn spare_bytes(&self) -> u64 {
        self.condition.space.spare_bytes()
    }

    fn raw_batch(&self, batch: &WriteBatch) -> Result<rocksdb::WriteBatch, Error> {
        let mut raw = rocksdb::WriteBatch::with_capacity_bytes(batch.approximate_bytes() + 128);
        let mut last = None;
        for op in batch.ops() {
            let family = op.family();
            let cf = match last.take() {
                Some((held, cf)) if held == family => cf,
                _ => column(&self.db, family)?,
            };
            match op {
                Op::Put { key, value, .. } => raw.put_cf(&cf, key, value),
                Op::Delete { key, .. } => raw.delete_cf(&cf, key),
                Op::DeleteRange { from, to, .. } => raw.delete_range_cf(&cf, from, to),
            }
            last = Some((family, cf));
        }
        Ok(raw)
    }

    /// A flush or compaction changes the MANIFEST, which then needs a new seal. One that failed
    /// needs no look: with paranoid checks RocksDB fails the next write, unless only space was
    /// lacking. Waits for the drive, so only writers look.
    fn look_at_background(&self) {
        let Some(mut background) = self.background.try_lock() else {
            return;
        };
        if background.looked.elapsed() < LOOK_EVERY {
            return;
        }
        background.looked = Instant::now();
        let grown = !manifest_len(&self.database).is_ok_and(|found| found == background.sealed);
        if grown && let Err(error) = self.seal(&mut background) {
            // The seal before stays true; the drive will tell by itself if it has died.
            tracing::warn!(store = %self.name, %error, "failed to record the MANIFEST checksum");
        }
    }

    fn seal(&self, background: &mut Background) -> Result<(), Error> {
        let manifest = ManifestSeal::of(&self.database).map_err(|e| io_error(&self.home, &e))?;
        let evidence = Evidence { reach: self.flushed_through.load(Ordering::Acquire), manifest };
        self.home.record(self.number, evidence)?;
        background.sealed = (manifest.number, manifest.len);
        Ok(())
    }

    fn suspend_or_fail(&self, error: &rocksdb::Error) -> Error {
        if !is_resumable(error.as_ref()) {
            return self.fail(error);
        }
        if self.condition.suspension.begin() {
            counter!("lakeport_kv_write_suspensions_total").increment(1);
            tracing::warn!(store = %self.name, %error, "drive is full; writes resume when there is space");
        }
        self.condition.space.make_room(RESERVE_BYTES_MAX);
        self.condition.space.shortage(Headroom::Reserve)
    }

    /// Every other write error is final: RocksDB's memory and log may differ from now on.
    fn fail(&self, error: &rocksdb::Error) -> Error {
        self.condition.mark_failed(error.to_string());
        Error::WriteUnknown { store: self.name.clone(), reason: error.to_string() }
    }
}

impl Drop for Store {
    /// A clean close is proof for the next open: whatever happens to the files until then, less
    /// than this is not this store.
    fn drop(&mut self) {
        // Ends a compaction that a ticker waits for.
        self.db.cancel_all_background_work(false);
        self.tickers.drain(..).for_each(Ticker::stop);
        if self.flush().is_err() {
            return;
        }
        if let Err(error) = self.seal_now() {
            tracing::warn!(store = %self.name, %error, "failed to record a clean shutdown");
        }
    }
}

/// Checks the MANIFEST against its seal, and finds how far the log was flushed.
fn find_reach(home: &Home, site: &Site) -> Result<u64, Error> {
    let Evidence { reach, manifest } = site.evidence;
    let contradiction = manifest.contradiction(&site.database);
    if let Some(reason) = contradiction.map_err(|e| io_error(home, &e))? {
        return Err(Error::Corrupt { store: home.name(), reason });
    }
    let marked = highest_mark(&site.database, &site.mark_key).map_err(|e| io_error(home, &e))?;
    Ok(marked.unwrap_or(0).max(reach))
}

/// A file that is missing or not what it should be is damage; everything else may pass.
fn io_error(home: &Home, error: &io::Error) -> Error {
    let store = home.name();
    let reason = error.to_string();
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::InvalidData => Error::Corrupt { store, reason },
        _ => Error::Open { store, reason },
    }
}

pub(crate) fn family_names(
    name: &str,
    site: &Site,
    options: &RocksOptions,
) -> Result<Vec<String>, Error> {
    let refused = |error: rocksdb::Error| open_error(name, &error);
    let database = options.database(false, options.sizes(&site.database)).map_err(refused)?;
    DB::list_cf(&database, &site.database).map_err(refused)
}

fn open_database(
    name: &str,
    site: &Site,
    families: &[Family],
    options: &RocksOptions,
    mode: Mode,
) -> Result<DB, Error> {
    let create = mode == Mode::Create;
    let refused = |error: rocksdb::Error| open_error(name, &error);
    let sizes = options.sizes(&site.database);
    let database = options.database(create, sizes).map_err(refused)?;
    if !create {
        let found = family_names(name, site, options)?;
        let unknown = found.iter().find(|name| {
            *name != DEFAULT_COLUMN_FAMILY_NAME && !families.iter().any(|f| f.0 == name.as_str())
        });
        if let Some(unknown) = unknown {
            return Err(Error::Open {
                store: name.to_owned(),
                reason: format!(
                    "has the unknown column family {unknown}; a newer release may have written it"
                ),
            });
        }
    }
    let columns =
        families.iter().map(|family| ColumnFamilyDescriptor::new(family.0, options.family(sizes)));
    let default = ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, options.family(sizes));
    let columns = columns.chain([default]);
    let opened = if mode == Mode::Read {
        DB::open_cf_descriptors_read_only(&database, &site.database, columns, false)
    } else {
        DB::open_cf_descriptors(&database, &site.database, columns)
    };
    opened.map_err(refused)
}

#[cfg(test)]
mod tests {
    use super::super::rows::SnapshotRows;
    use super::*;
    use lakeport_env::SystemRandom;

    const F: Family = Family("f");

    /// Opening a view flushed and hashed a file now and then, on a thread that must not wait.
    #[test]
    fn only_writers_look_at_background_work() {
        let dir = tempfile::tempdir().unwrap();
        let home = Arc::new(Home::open(dir.path()).unwrap());
        let site = home.begin_building(&SystemRandom).unwrap();
        let store = Store::open(home, site, &[F], &RocksOptions::default(), Mode::Create).unwrap();
        let store = Arc::new(store);
        let long_ago = Instant::now().checked_sub(2 * LOOK_EVERY).unwrap();
        store.background.lock().looked = long_ago;
        SnapshotRows::new(store.clone(), F).unwrap();
        assert_eq!(store.background.lock().looked, long_ago);
        store.flush().unwrap();
        assert_ne!(store.background.lock().looked, long_ago);
    }
}
