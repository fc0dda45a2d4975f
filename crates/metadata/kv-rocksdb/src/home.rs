use crate::file_swap::{read_small_file, swap_file, sync_dir};
use crate::manifest_seal::ManifestSeal;
use crate::pointer::{POINTER_FILE, Pointer};
use crate::wal_mark::MarkKey;
use lakeport_env::Randomness;
use lakeport_kv::Error;
use parking_lot::Mutex;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

const LOCK_FILE: &str = "lock";
const STORE_PREFIX: &str = "store-";

/// A directory that holds at most one store, and one more while that is being built to replace
/// it. Held exclusively: a second process, or a second open, is refused.
pub(crate) struct Home {
    dir: PathBuf,
    pointer: Mutex<Option<Pointer>>,
    /// Held for as long as this lives.
    _lock: File,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occupancy {
    /// No store, and none that was ever finished.
    Blank,
    /// A finished store.
    Store,
}

/// One store of a home, to be opened.
pub(crate) struct Site {
    pub(crate) number: u64,
    pub(crate) database: PathBuf,
    pub(crate) mark_key: MarkKey,
    pub(crate) evidence: Evidence,
}

/// What is known of a store from outside RocksDB, and must be found again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Evidence {
    /// The sequence number that recovery must reach.
    pub(crate) reach: u64,
    pub(crate) manifest: ManifestSeal,
}

impl Home {
    /// Takes hold of an existing directory. Fails with [`Error::Open`] if it isn't there or is in
    /// use, and with [`Error::Corrupt`] if the pointer file is damaged or missing beside a store.
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        let lock = lock(dir)?;
        let pointer = match read_small_file(dir, POINTER_FILE)? {
            Some(bytes) => Some(Pointer::decode(&dir.display().to_string(), &bytes)?),
            None => None,
        };
        let home = Self { dir: dir.to_owned(), pointer: Mutex::new(pointer), _lock: lock };
        home.clear_unfinished()?;
        Ok(home)
    }

    /// Removes every store of a directory and its pointer file, damaged as they may be.
    pub(crate) fn clear(dir: &Path) -> Result<(), Error> {
        let _lock = lock(dir)?;
        let clear = || -> io::Result<()> {
            for entry in fs::read_dir(dir)? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(STORE_PREFIX) {
                    fs::remove_dir_all(entry.path())?;
                }
            }
            match fs::remove_file(dir.join(POINTER_FILE)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => sync_dir(dir),
            }
        };
        clear().map_err(|error| Error::Open {
            store: dir.display().to_string(),
            reason: error.to_string(),
        })
    }

    pub(crate) fn name(&self) -> String {
        self.dir.display().to_string()
    }

    pub(crate) fn occupancy(&self) -> Occupancy {
        match &*self.pointer.lock() {
            Some(pointer) if pointer.active != 0 => Occupancy::Store,
            _ => Occupancy::Blank,
        }
    }

    pub(crate) fn active(&self) -> Option<Site> {
        let pointer = self.pointer.lock();
        let pointer = pointer.as_ref().filter(|p| p.active != 0)?;
        let evidence = Evidence { reach: pointer.reach, manifest: pointer.manifest };
        Some(self.site(pointer, pointer.active, evidence))
    }

    /// Names a new store to build, and removes what an earlier attempt left.
    ///
    /// # Durability
    /// The intention is durable, so that a half-built store is never mistaken for one that lost
    /// its pointer.
    pub(crate) fn begin_building(&self, random: &dyn Randomness) -> Result<Site, Error> {
        let mut slot = self.pointer.lock();
        let mut pointer = slot.clone().unwrap_or_else(|| {
            let mut secret = [0; 32];
            random.fill(&mut secret);
            Pointer { secret, active: 0, building: 0, reach: 0, manifest: ManifestSeal::default() }
        });
        let left = pointer.building;
        pointer.building = pointer.active.max(pointer.building) + 1;
        self.save(&mut slot, &pointer)?;
        if left != 0 {
            self.remove_store(left)?;
        }
        let site = self.site(&pointer, pointer.building, Evidence::default());
        let database = &site.database;
        fs::create_dir(self.store_dir(pointer.building))
            .and_then(|()| fs::create_dir(database))
            .map_err(|error| self.io_error(&error))?;
        Ok(site)
    }

    /// Makes the store built last the one in use, and removes the one before.
    ///
    /// # Durability
    /// Durable when `Ok`. The caller has made the new store's content durable.
    pub(crate) fn activate(&self) -> Result<(), Error> {
        let mut slot = self.pointer.lock();
        let old = slot.clone().filter(|p| p.building != 0);
        let old = old.ok_or_else(|| Error::Open {
            store: self.name(),
            reason: "no store is being built".into(),
        })?;
        let names = [self.store_dir(old.building), self.dir.clone()];
        for dir in &names {
            sync_dir(dir).map_err(|error| self.io_error(&error))?;
        }
        let pointer = Pointer {
            active: old.building,
            building: 0,
            reach: 0,
            manifest: ManifestSeal::default(),
            ..old
        };
        self.save(&mut slot, &pointer)?;
        if old.active != 0
            && let Err(error) = self.remove_store(old.active)
        {
            // It is out of use; the next open removes it.
            tracing::warn!(dir = %self.dir.display(), %error, "failed to remove a replaced store");
        }
        Ok(())
    }

    /// Records evidence about store `number`, if that is still in use. The sequence number to
    /// reach never goes back; a seal replaces the one before.
    pub(crate) fn record(&self, number: u64, evidence: Evidence) -> Result<(), Error> {
        let mut slot = self.pointer.lock();
        let Some(old) = slot.clone().filter(|p| p.active == number) else {
            return Ok(());
        };
        let new = Pointer {
            reach: old.reach.max(evidence.reach),
            manifest: evidence.manifest,
            ..old.clone()
        };
        if new == old {
            return Ok(());
        }
        self.save(&mut slot, &new)
    }

    /// Whether the directory that this holds is still the one under its path: a drive that was
    /// unmounted or replaced is not.
    pub(crate) fn is_in_place(&self) -> bool {
        use std::os::unix::fs::MetadataExt;
        let held = self._lock.metadata();
        let named = fs::metadata(self.dir.join(LOCK_FILE));
        matches!((held, named), (Ok(a), Ok(b)) if a.dev() == b.dev() && a.ino() == b.ino())
    }

    fn site(&self, pointer: &Pointer, number: u64, evidence: Evidence) -> Site {
        Site {
            number,
            database: self.store_dir(number).join("rocksdb"),
            mark_key: MarkKey::derive(&pointer.secret, number),
            evidence,
        }
    }

    fn store_dir(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{STORE_PREFIX}{number:016x}"))
    }

    fn save(&self, slot: &mut Option<Pointer>, pointer: &Pointer) -> Result<(), Error> {
        swap_file(&self.dir, POINTER_FILE, &pointer.encode())
            .map_err(|error| self.io_error(&error))?;
        *slot = Some(pointer.clone());
        Ok(())
    }

    /// Removes stores that the pointer doesn't name. Without a pointer they are evidence of its
    /// loss, and stay.
    fn clear_unfinished(&self) -> Result<(), Error> {
        let stores = self.stores().map_err(|error| self.io_error(&error))?;
        let Some(pointer) = self.pointer.lock().clone() else {
            if stores.is_empty() {
                return Ok(());
            }
            return Err(Error::Corrupt {
                store: self.name(),
                reason: "the store exists, but its pointer file is missing".into(),
            });
        };
        for number in stores.into_iter().filter(|n| *n != pointer.active) {
            self.remove_store(number)?;
        }
        Ok(())
    }

    fn stores(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|n| n.strip_prefix(STORE_PREFIX));
            numbers.extend(number.and_then(|n| u64::from_str_radix(n, 16).ok()));
        }
        Ok(numbers)
    }

    fn remove_store(&self, number: u64) -> Result<(), Error> {
        match fs::remove_dir_all(self.store_dir(number)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.io_error(&error)),
            _ => Ok(()),
        }
    }

    fn io_error(&self, error: &io::Error) -> Error {
        Error::Open { store: self.name(), reason: error.to_string() }
    }
}

fn lock(dir: &Path) -> Result<File, Error> {
    let refused = |reason: String| Error::Open { store: dir.display().to_string(), reason };
    let path = dir.join(LOCK_FILE);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)
        .map_err(|error| refused(error.to_string()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::InUse { store: dir.display().to_string() }),
        Err(TryLockError::Error(error)) => Err(refused(error.to_string())),
    }
}
