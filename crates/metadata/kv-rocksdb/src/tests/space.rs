//! Deletes, full file systems, and stores whose drive hangs.

use super::store_image::{F, G, options};
use crate::file_system::tree_bytes;
use crate::{RocksKv, RocksMemory, RocksMirrorOptions, RocksOptions, open_mirror};
use lakeport_env::{Randomness, SystemRandom};
use lakeport_kv::{Direction, Durability, Error, Kv, MirrorOptions, WriteBatch};
use rustix::fs::{CWD, FileType, Mode, OFlags};
use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const ROW_BYTES: usize = 16_000;

fn small() -> RocksOptions {
    RocksOptions { memory: RocksMemory::new(8 << 20, 1 << 20), ..options() }
}

fn put(kv: &dyn Kv, n: u32) -> Result<(), Error> {
    let mut value = vec![0; ROW_BYTES];
    SystemRandom.fill(&mut value);
    let mut batch = WriteBatch::new();
    batch.put(F, n.to_be_bytes(), value);
    batch.put(G, n.to_be_bytes(), n.to_be_bytes());
    kv.write(batch, Durability::Buffered)
}

fn keys(kv: &dyn Kv, direction: Direction) -> Vec<u32> {
    let rows = kv.rows(F);
    let scan = rows.scan(Bound::Unbounded, Bound::Unbounded, direction);
    scan.map(|row| u32::from_be_bytes(row.unwrap().0[..].try_into().unwrap())).collect()
}

fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_so() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::yield_now();
    }
}

fn database(dir: &Path) -> PathBuf {
    dir.join("store-0000000000000001/rocksdb")
}

#[test]
fn deletes_free_space_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let reclaiming = RocksOptions {
        reclaims_space: true,
        // Always short of space, and so without a reserve file.
        free_floor_bytes: Some(u64::MAX),
        ..small()
    };
    let kv = RocksKv::open(dir.path(), &[F, G], reclaiming).unwrap();
    (0..1000).for_each(|n| put(&kv, n).unwrap());
    assert!(tree_bytes(dir.path()) > 15 << 20);
    let mut batch = WriteBatch::new();
    (1..1000_u32).for_each(|n| batch.delete(F, n.to_be_bytes()));
    kv.write(batch, Durability::Synced).unwrap();
    wait_for("the store shrinks", || tree_bytes(dir.path()) < 4 << 20);
    assert_eq!(keys(&kv, Direction::Forward), [0]);
}

/// The next table files of one store are named pipes, so its flush hangs when it opens one.
#[test]
fn a_flush_that_hangs_does_not_stall_another_store() {
    let hung_dir = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let shared = small();
    let hung = RocksKv::open(hung_dir.path(), &[F, G], shared.clone()).unwrap();
    let kv = RocksKv::open(dir.path(), &[F, G], shared).unwrap();
    let pipe = |n: u32| database(hung_dir.path()).join(format!("{n:06}.sst"));
    let pipes: Vec<PathBuf> = (1..64).map(pipe).collect();
    for pipe in &pipes {
        rustix::fs::mknodat(CWD, pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
    }
    let flushes = || hung.store_property("rocksdb.num-running-flushes");
    // A little more than one memtable.
    (0..40).for_each(|n| put(&hung, n).unwrap());
    wait_for("the flush starts", || flushes() == 1);

    let writing = std::thread::spawn(move || {
        (0..1000).for_each(|n| put(&kv, n).unwrap());
        kv
    });
    wait_for("the other store is written", || writing.is_finished());
    assert!(writing.join().unwrap().stored_bytes(F, None) > Some(10 << 20));
    assert_eq!(flushes(), 1);

    // A reader lets the flush go on, and fail.
    wait_for("the flush ends", || {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK;
        pipes.iter().for_each(|pipe| drop(rustix::fs::open(pipe, flags, Mode::empty())));
        flushes() == 0
    });
}

fn mirror(dirs: &[PathBuf]) -> lakeport_kv::MirroredKv {
    let options = RocksMirrorOptions {
        rocks: small(),
        mirror: MirrorOptions { initialize_if_blank: true, ..MirrorOptions::default() },
        witness_dirs: Vec::new(),
    };
    open_mirror(dirs.to_vec(), &[F, G], options).unwrap().0
}

/// A mirror reads what is in memory itself, and the rest page by page on another thread.
#[test]
fn a_mirror_reads_rows_that_are_partly_in_memory() {
    let roots = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let dirs = roots.each_ref().map(|root| root.path().to_owned());
    let kv = mirror(&dirs);
    (0..300).for_each(|n| put(&kv, n).unwrap());
    let mut batch = WriteBatch::new();
    batch.delete_range(F, 100_u32.to_be_bytes(), 200_u32.to_be_bytes());
    kv.write(batch, Durability::Synced).unwrap();
    let mut expected: Vec<u32> = (0..100).chain(200..300).collect();
    let mut kv = Some(kv);
    for direction in [Direction::Forward, Direction::Reverse] {
        drop(kv.take());
        // With a new cache, of which the rows at both ends are read into memory.
        let kv = kv.insert(mirror(&dirs));
        for n in (0..10_u32).chain(290..300) {
            let value = kv.snapshot(F).unwrap().get(&n.to_be_bytes()).unwrap();
            assert_eq!(value.unwrap().len(), ROW_BYTES);
        }
        assert_eq!(kv.rows(F).get(&150_u32.to_be_bytes()), Ok(None));
        assert_eq!(keys(kv, direction), expected);
        assert_eq!(kv.report().n_live(), 2);
        expected.reverse();
    }
}

/// The next table files are links to `/dev/full`, so a flush meets `ENOSPC`. That used to be final.
#[test]
fn a_store_resumes_after_enospc() {
    let dir = tempfile::tempdir().unwrap();
    let kv = RocksKv::open(dir.path(), &[F, G], small()).unwrap();
    let link = |n: u32| database(dir.path()).join(format!("{n:06}.sst"));
    let links: Vec<PathBuf> = (1..64).map(link).collect();
    for link in &links {
        std::os::unix::fs::symlink("/dev/full", link).unwrap();
    }
    // A little more than one memtable. The flush may fail before the last rows are written.
    let written = (0..40).take_while(|n| put(&kv, *n).is_ok()).count();
    let n = u32::try_from(written).unwrap();
    wait_for("the flush fails", || kv.store_property("rocksdb.background-errors") > 0);
    let refused = put(&kv, 1000);
    assert!(matches!(refused, Err(Error::OutOfSpace { .. })), "{refused:?}");
    assert!(kv.check_room_to_grow().is_err());
    assert_eq!(keys(&kv, Direction::Forward), Vec::from_iter(0..n));

    for link in links.iter().filter(|link| link.is_symlink()) {
        // RocksDB removes them too.
        let _ = fs::remove_file(link);
    }
    wait_for("the store resumes", || kv.check_room_to_grow().is_ok());
    (n..100).for_each(|n| put(&kv, n).unwrap());
    drop(kv);
    let kv = RocksKv::open(dir.path(), &[F, G], small()).unwrap();
    assert_eq!(keys(&kv, Direction::Forward), Vec::from_iter(0..100));
}
