//! Opening, locking and dropping drives.

use lakeport_env::AlignedBuf;
use lakeport_uring::{
    Backend, Choice, DirectIo, DriveLock, Error, Settings, open_drive_io, open_drive_io_with,
};
use std::path::Path;

const BOTH: [Choice; 2] = [Choice::Uring, Choice::Threads];

#[tokio::test]
async fn what_was_written_is_there_after_opening_again() {
    for choice in BOTH {
        let dir = tempfile::tempdir().unwrap();
        let opened = open_drive_io(dir.path(), choice).unwrap();
        let file = opened.io.create("a", 1 << 20).await.unwrap();
        let written = AlignedBuf::from_slice(&[7; 8192]);
        opened.io.write_at(file, 4096, written).await.0.unwrap();
        opened.io.sync(file).await.unwrap();
        drop(opened);

        // The other backend reads the same.
        for again in BOTH {
            let opened = open_drive_io(dir.path(), again).unwrap();
            let listed = opened.io.list().await.unwrap();
            assert_eq!(listed, [("a".to_owned(), 1 << 20)]);
            let (file, _) = opened.io.open("a").await.unwrap();
            let buf = AlignedBuf::zeroed(8192);
            let (result, buf) = opened.io.read_at(file, 4096, buf).await;
            result.unwrap();
            assert!(buf.iter().all(|&byte| byte == 7));
        }
    }
}

#[tokio::test]
async fn one_opener_at_a_time() {
    for choice in BOTH {
        let dir = tempfile::tempdir().unwrap();
        let opened = open_drive_io(dir.path(), choice).unwrap();
        let refused = open_drive_io(dir.path(), Choice::Auto).err().unwrap();
        assert!(matches!(refused, Error::InUse { .. }), "{refused}");
        drop(opened);
        open_drive_io(dir.path(), choice).unwrap();
    }
}

/// A drive's folder holds more than the files of the block device, so the drive layer locks the
/// folder above and hands that lock in.
#[tokio::test]
async fn a_lock_from_above_covers_the_drive() {
    let dir = tempfile::tempdir().unwrap();
    let inside = dir.path().join("segments");
    std::fs::create_dir(&inside).unwrap();
    let lock = DriveLock::acquire(dir.path()).unwrap();
    let settings =
        Settings { label: "d1".to_owned(), lock: Some(lock.clone()), ..Settings::default() };
    let opened = open_drive_io_with(&inside, Choice::Auto, settings).unwrap();
    drop(lock);
    let refused = DriveLock::acquire(dir.path());
    assert!(matches!(refused, Err(Error::InUse { .. })));
    drop(opened);
    DriveLock::acquire(dir.path()).unwrap();
}

/// Whoever drops a drive and opens it again must not meet a write of the old one later on.
#[tokio::test]
async fn dropping_a_drive_waits_for_its_operations() {
    for choice in BOTH {
        for _ in 0..5 {
            let dir = tempfile::tempdir().unwrap();
            let opened = open_drive_io(dir.path(), choice).unwrap();
            let file = opened.io.create("a", 64 << 20).await.unwrap();
            let writes: Vec<_> = (0..64)
                .map(|i| {
                    let buf = AlignedBuf::from_slice(&[9; 1 << 20]);
                    opened.io.write_at(file, i << 20, buf)
                })
                .collect();
            let sync = opened.io.sync(file);
            drop(opened);
            // All of them have ended, so the lock is free and the answers are there.
            let opened = open_drive_io(dir.path(), choice).unwrap();
            for write in writes {
                write.await.0.unwrap();
            }
            sync.await.unwrap();
            let (file, _) = opened.io.open("a").await.unwrap();
            let (result, buf) = opened.io.read_at(file, 0, AlignedBuf::zeroed(64 << 20)).await;
            result.unwrap();
            assert!(buf.iter().all(|&byte| byte == 9));
        }
    }
}

/// Drops a drive right after 512 writes were issued, and returns how many of them it refused.
async fn refused_after_a_drop(choice: Choice) -> usize {
    let dir = tempfile::tempdir().unwrap();
    let opened = open_drive_io(dir.path(), choice).unwrap();
    let file = opened.io.create("a", 512 << 12).await.unwrap();
    let writes: Vec<_> = (0..512)
        .map(|i| {
            let buf = AlignedBuf::from_slice(&[9; 4096]);
            opened.io.write_at(file, i << 12, buf)
        })
        .collect();
    drop(opened);
    let mut done = 0;
    let mut refused = 0;
    for write in writes {
        let (result, buf) = write.await;
        assert_eq!(buf.capacity(), 4096, "the buffer comes back");
        match result {
            Ok(()) => done += 1,
            Err(_) => refused += 1,
        }
    }
    // A drive starts this many writes without waiting. Any more depend on how fast the first ones end.
    assert!(done >= 64, "{choice:?}: those that were started: {done}");
    refused
}

/// An operation that still waits for room when its drive is dropped is answered, not forgotten.
#[tokio::test]
async fn operations_after_the_drop_are_refused() {
    for choice in BOTH {
        // On a busy machine the drive may finish each write before the next is issued.
        let mut n_attempts = 1;
        while refused_after_a_drop(choice).await == 0 {
            n_attempts += 1;
            assert!(n_attempts <= 100, "{choice:?}: no write was refused");
        }
    }
}

#[test]
fn a_folder_must_be_one() {
    let dir = tempfile::tempdir().unwrap();
    let absent = open_drive_io(&dir.path().join("absent"), Choice::Auto);
    assert!(matches!(absent, Err(Error::Directory { .. })));
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    let no_folder = open_drive_io(&file, Choice::Auto);
    assert!(matches!(no_folder, Err(Error::NotADirectory { .. })));
}

#[test]
fn the_backend_is_told() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open_drive_io(dir.path(), Choice::Threads).unwrap();
    assert_eq!(opened.backend, Backend::Threads);
    assert_eq!(opened.io.backend(), "threads");
    assert_eq!(opened.why_not_uring, None, "threads were asked for");
    drop(opened);
    let opened = open_drive_io(dir.path(), Choice::Auto).unwrap();
    assert_eq!(opened.io.backend(), opened.backend.as_str());
    assert_eq!(opened.why_not_uring.is_some(), opened.backend == Backend::Threads);
}

/// io_uring through the page cache is slower than threads, so `Auto` doesn't take it.
#[test]
fn without_direct_io_threads_are_taken() {
    let dir = tempfile::tempdir().unwrap();
    let settings = Settings { direct: DirectIo::Never, ..Settings::default() };
    let opened = open_drive_io_with(dir.path(), Choice::Auto, settings).unwrap();
    assert_eq!(opened.backend, Backend::Threads);
    assert!(!opened.direct);
    assert!(opened.why_not_uring.unwrap().contains("direct I/O"));
}

/// Threads end with their drive; a leak of one per opening would end a long test run, too.
#[test]
fn threads_end_with_the_drive() {
    let dir = tempfile::tempdir().unwrap();
    for choice in BOTH {
        for _ in 0..50 {
            let opened = open_drive_io(dir.path(), choice).unwrap();
            drop(opened);
        }
    }
    drop(DriveLock::acquire(dir.path()).unwrap());
    assert!(Path::new(dir.path()).join(".lock").exists());
}
