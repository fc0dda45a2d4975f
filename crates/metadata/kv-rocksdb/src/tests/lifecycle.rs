use super::on_disk::{files, image, newest_log};
use super::store_image::{F, G, batches_found, open, options, write};
use crate::{RocksKv, RocksMemory, RocksOptions};
use lakeport_kv::suite::{self, FAMILIES, Restart};
use lakeport_kv::{Direction, Durability, Error, Family, Kv, WriteBatch};
use parking_lot::Mutex;
use std::fs;
use std::ops::Bound;
use std::sync::Arc;
use tempfile::TempDir;

/// Keeps the directories of a suite's stores until all is done: a store may outlive its check.
#[derive(Default)]
struct Dirs(Mutex<Vec<TempDir>>);

impl Dirs {
    fn fresh(&self) -> RocksKv {
        let dir = tempfile::tempdir().unwrap();
        let kv = RocksKv::open(dir.path(), &FAMILIES, options()).unwrap();
        self.0.lock().push(dir);
        kv
    }
}

#[test]
fn passes_the_suite() {
    let dirs = Dirs::default();
    suite::run(&|| Arc::new(dirs.fresh()));
}

/// A store whose process is killed: what the page cache held is there.
struct Killed {
    kv: Option<RocksKv>,
    dir: TempDir,
}

impl Restart for Killed {
    fn kv(&self) -> Arc<dyn Kv> {
        Arc::new(self.kv.clone().unwrap())
    }

    fn restart(&mut self) {
        let left = image(self.dir.path());
        self.kv = None;
        let kv = RocksKv::open(left.path(), &FAMILIES, options()).unwrap();
        self.dir = left;
        self.kv = Some(kv);
    }
}

#[test]
fn passes_the_durability_suite_when_killed() {
    suite::run_durability(&|| {
        let dir = tempfile::tempdir().unwrap();
        let kv = RocksKv::open(dir.path(), &FAMILIES, options()).unwrap();
        Box::new(Killed { kv: Some(kv), dir })
    });
}

#[test]
fn is_made_once_and_found_again() {
    let dir = tempfile::tempdir().unwrap();
    let sub = dir.path().join("made by open");
    let strict = RocksOptions { create_if_missing: false, ..options() };
    let refused = RocksKv::open(&sub, &[F, G], strict.clone());
    assert!(matches!(refused, Err(Error::Open { .. })));
    assert!(!sub.exists());
    assert!(open(&sub).unwrap().was_created());
    let kv = open(&sub).unwrap();
    assert!(!kv.was_created());
    write(&kv, 0, Durability::Synced);
    drop(kv);
    let kv = RocksKv::open(&sub, &[F, G], strict).unwrap();
    assert_eq!(batches_found(&kv), Ok(1));
}

/// A start writes what it finds in the log into tables: they are in memory once they were read.
#[test]
fn rows_in_memory_do_not_come_from_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    // A cache that no other test fills up.
    let own = RocksOptions { memory: RocksMemory::new(8 << 20, 8 << 20), ..options() };
    let open = || RocksKv::open(dir.path(), &[F, G], own.clone()).unwrap();
    let key = 0_u32.to_be_bytes();
    let kv = open();
    write(&kv, 0, Durability::Synced);
    let written = kv.rows(F).get(&key).unwrap();
    assert!(written.is_some());
    let in_memory = |kv: &RocksKv| kv.rows_in_memory(F).unwrap();
    assert_eq!(in_memory(&kv).get(&key), Ok(written.clone()));
    drop(kv);
    let kv = open();
    assert!(in_memory(&kv).get(&key).is_err());
    let rows = in_memory(&kv);
    let mut scan = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Reverse);
    assert!(scan.next().unwrap().is_err());
    drop(scan);
    assert_eq!(kv.rows(F).get(&key), Ok(written.clone()));
    assert_eq!(rows.get(&key), Ok(written));
}

#[test]
fn a_second_open_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path()).unwrap();
    assert!(matches!(open(dir.path()), Err(Error::InUse { .. })));
    let rows = first.rows(F);
    drop(first);
    assert!(open(dir.path()).is_err(), "a view holds the store open");
    drop(rows);
    open(dir.path()).unwrap();
}

#[test]
fn families_may_be_added_and_not_forgotten() {
    const LATER: Family = Family("later");
    let dir = tempfile::tempdir().unwrap();
    let kv = RocksKv::open(dir.path(), &[F], options()).unwrap();
    let mut batch = WriteBatch::new();
    batch.put(F, "k", "v");
    batch.put(LATER, "k", "v");
    let refused = kv.write(batch, Durability::Synced);
    assert_eq!(refused, Err(Error::UnknownFamily { family: "later" }));
    assert_eq!(kv.rows(F).get(b"k"), Ok(None), "applied in part");
    assert!(kv.rows(LATER).get(b"k").is_err());
    assert!(kv.snapshot(LATER).is_err());
    drop(kv);
    let kv = RocksKv::open(dir.path(), &[F, LATER], options()).unwrap();
    let mut batch = WriteBatch::new();
    batch.put(LATER, "k", "v");
    kv.write(batch, Durability::Synced).unwrap();
    drop(kv);
    let refused = RocksKv::open(dir.path(), &[F], options());
    assert!(matches!(refused, Err(Error::Open { .. })));
}

#[test]
fn a_half_made_store_is_made_again() {
    let dir = tempfile::tempdir().unwrap();
    let home = Arc::new(super::super::Home::open(dir.path()).unwrap());
    let kv = RocksKv::build(&home, &[F, G], &options()).unwrap();
    write(&kv, 0, Durability::Synced);
    drop((kv, home));
    let kv = open(dir.path()).unwrap();
    assert!(kv.was_created());
    assert_eq!(batches_found(&kv), Ok(0));
}

#[test]
fn a_replaced_store_goes_and_its_successor_stays() {
    let dir = tempfile::tempdir().unwrap();
    write(&open(dir.path()).unwrap(), 0, Durability::Synced);
    let home = Arc::new(super::super::Home::open(dir.path()).unwrap());
    let old = RocksKv::open_active(&home, &[F, G], &options()).unwrap();
    let new = RocksKv::build(&home, &[F, G], &options()).unwrap();
    write(&new, 0, Durability::Buffered);
    write(&new, 1, Durability::Synced);
    home.activate().unwrap();
    assert_eq!(batches_found(&old), Ok(1), "open files outlive their names");
    drop((old, new, home));
    assert_eq!(batches_found(&open(dir.path()).unwrap()), Ok(2));
    let stores = fs::read_dir(dir.path()).unwrap();
    let stores = stores.filter(|e| e.as_ref().unwrap().path().is_dir());
    assert_eq!(stores.count(), 1);
}

#[test]
fn writes_are_refused_under_the_floor_and_go_on_above_it() {
    let dir = tempfile::tempdir().unwrap();
    let no_room = RocksOptions { free_floor_bytes: Some(u64::MAX), ..options() };
    let kv = RocksKv::open(dir.path(), &[F, G], no_room).unwrap();
    let mut batch = WriteBatch::new();
    batch.put(F, "k", "v");
    let refused = kv.write(batch, Durability::Synced);
    assert!(matches!(refused, Err(Error::OutOfSpace { .. })));
    assert!(matches!(kv.check_space(), Err(Error::OutOfSpace { .. })));
    assert_eq!(kv.rows(F).get(b"k"), Ok(None));
    drop(kv);
    let kv = open(dir.path()).unwrap();
    kv.check_space().unwrap();
    write(&kv, 0, Durability::Synced);
}

#[test]
fn a_store_without_room_is_read_and_left_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    write(&kv, 0, Durability::Synced);
    drop(kv);
    let no_room = RocksOptions { free_floor_bytes: Some(u64::MAX), ..options() };
    let kv = RocksKv::open_or_defer(dir.path(), &[F, G], no_room).unwrap();
    let n_rows = || kv.rows(F).scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward).count();
    assert!(n_rows() > 0);
    let mut batch = WriteBatch::new();
    batch.delete_range(F, [], [0xff]);
    kv.write(batch, Durability::Synced).unwrap();
    assert_eq!(n_rows(), 0);
    assert!(matches!(kv.write_deferred(), Err(Error::OutOfSpace { .. })));
    drop(kv);
    assert_eq!(batches_found(&open(dir.path()).unwrap()), Ok(1));
}

/// The directory goes away under the open store, so that the next log can't be made. Writes after
/// the first error are refused for ever, and what was acknowledged is still read.
#[test]
fn a_failed_write_is_final() {
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    write(&kv, 0, Durability::Synced);
    for entry in fs::read_dir(dir.path()).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap();
        }
    }
    let large = || {
        let mut batch = WriteBatch::new();
        batch.put(F, b"\xff large", vec![1; 1 << 20]);
        batch
    };
    let failed = (0..200).find_map(|_| kv.write(large(), Durability::Buffered).err());
    assert!(failed.unwrap().is_final());
    let again = kv.write(WriteBatch::new(), Durability::Buffered);
    assert!(matches!(again, Err(Error::Failed { .. })));
    let again = kv.write(large(), Durability::Synced);
    assert!(matches!(again, Err(Error::Failed { .. })));
    assert!(matches!(kv.flush(), Err(Error::Failed { .. })));
    assert!(kv.snapshot(F).is_err());
    let first = kv.rows(F).get(&0_u32.to_be_bytes()).unwrap();
    assert_eq!(first.unwrap().len(), 100, "what is there can be read");
}

#[test]
fn logs_are_recycled() {
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    let first = newest_log(dir.path());
    for n in 0..64 {
        let mut batch = WriteBatch::new();
        batch.put(F, "k", vec![n; 1 << 20]);
        kv.write(batch, Durability::Buffered).unwrap();
    }
    kv.flush().unwrap();
    assert_ne!(newest_log(dir.path()), first, "several logs were written");
    let text = files(dir.path()).into_iter().find(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("OPTIONS"))
    });
    let text = fs::read_to_string(text.unwrap()).unwrap();
    for line in [
        "recycle_log_file_num=4",
        "wal_recovery_mode=kPointInTimeRecovery",
        "max_bgerror_resume_count=0",
        "track_and_verify_wals=true",
        "track_and_verify_wals_in_manifest=true",
        "enable_pipelined_write=false",
        "manual_wal_flush=false",
        "avoid_flush_during_recovery=false",
    ] {
        assert!(text.contains(line), "{line}");
    }
}

#[test]
fn a_purge_leaves_no_deleted_value_in_any_file_and_loses_no_write() {
    const SECRET: &[u8] = b"qx7-Zm4_kW9+vB2";
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    let has_secret = || {
        let mut contents = files(dir.path()).into_iter().filter_map(|file| fs::read(file).ok());
        contents.any(|bytes| memchr::memmem::find(&bytes, SECRET).is_some())
    };
    for n in 0..4 {
        let mut put = WriteBatch::new();
        let mut delete = WriteBatch::new();
        put.put(F, &b"secret"[..], [&vec![0; 50_000][..], SECRET].concat());
        delete.delete(F, &b"secret"[..]);
        kv.write(put, Durability::Synced).unwrap();
        // In every other round it reaches a table, and not only a log.
        if n % 2 == 1 {
            kv.purge(&|| true).unwrap();
        }
        kv.write(delete, Durability::Synced).unwrap();
        assert!(has_secret());
        kv.purge(&|| true).unwrap();
        assert!(!has_secret());
        write(&kv, n, Durability::Synced);
        assert_eq!(batches_found(&open(image(dir.path()).path()).unwrap()).unwrap(), n + 1);
    }
}
