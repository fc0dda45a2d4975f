//! Drives that fail or hang, by files that no file system would give: pipes and `/dev/full`.

use super::*;
use crate::{ThreadIo, UringIo};
use lakeport_env::round_up;
use std::future::poll_fn;
use std::io::{PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::task::Poll;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Far more than anything here takes.
const DEADLINE: Duration = Duration::from_secs(60);

fn both() -> [(TempDir, DirectoryDrive); 2] {
    let (dir, drive) = uring();
    let other_dir = tempfile::tempdir().unwrap();
    let other = ThreadIo::open(other_dir.path(), Settings::default()).unwrap();
    [(dir, drive), (other_dir, other.0)]
}

fn uring() -> (TempDir, DirectoryDrive) {
    let dir = tempfile::tempdir().unwrap();
    let io = UringIo::open(dir.path(), Settings::default()).unwrap();
    (dir, io.0)
}

impl DirectoryDrive {
    /// An open file of any kind.
    fn adopt(&self, fd: impl Into<OwnedFd>, n_pages: usize) -> FileId {
        let len = (n_pages * ALIGN) as u64;
        let file = OpenFile::new(fd.into(), len, Arc::clone(&self.common));
        self.files.insert(file)
    }

    /// A file whose reads hang until somebody writes to the pipe.
    fn adopt_pipe(&self, n_pages: usize) -> (FileId, PipeWriter) {
        let (reader, writer) = io::pipe().unwrap();
        (self.adopt(reader, n_pages), writer)
    }

    fn read(&self, file: FileId, n_pages: usize) -> IoFuture<Transferred> {
        let buf = AlignedBuf::zeroed(n_pages * ALIGN);
        self.transfer(Direction::Read, file, 0, buf)
    }

    fn write(&self, file: FileId, n_pages: usize) -> IoFuture<Transferred> {
        let buf = AlignedBuf::zeroed(n_pages * ALIGN);
        self.transfer(Direction::Write, file, 0, buf)
    }
}

/// A pipe can't be flushed, so its fdatasync fails; nothing of this drive is ever durable again, in
/// whatever file.
#[tokio::test]
async fn a_failed_sync_is_final() {
    for (_dir, drive) in both() {
        let good = drive.create("a", 4096).await.unwrap();
        drive.write(good, 1).await.0.unwrap();
        drive.sync(good).await.unwrap();
        let (bad, _writer) = drive.adopt_pipe(1);
        let several = [drive.sync(bad), drive.sync(bad), drive.sync(bad)];
        for sync in several {
            sync.await.unwrap_err();
        }
        let later = drive.sync(good).await.unwrap_err();
        assert!(later.to_string().contains("earlier flush"), "{later}");
        drive.create("b", 4096).await.unwrap_err();
        drive.remove("a").await.unwrap_err();
        assert_eq!(drive.list().await.unwrap(), [("a".to_owned(), 4096)]);
        // Bytes can still be read, to save what can be saved.
        drive.read(good, 1).await.0.unwrap();
    }
}

#[tokio::test]
async fn a_failed_write_comes_back_with_its_buffer() {
    for (_dir, drive) in both() {
        let full = std::fs::File::options().write(true).open("/dev/full");
        let full = drive.adopt(full.unwrap(), 4);
        let (result, buf) = drive.write(full, 2).await;
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(buf.capacity(), 2 * ALIGN);
        let good = drive.create("a", 4096).await.unwrap();
        drive.write(good, 1).await.0.unwrap();
    }
}

/// A pipe hands out what it has, so one read of three pages ends in several pieces, one of them
/// within a page.
#[tokio::test]
async fn a_short_read_goes_on() {
    let (_dir, drive) = uring();
    let (file, mut writer) = drive.adopt_pipe(3);
    let read = drive.read(file, 3);
    for page in [1, 2, 3] {
        writer.write_all(&[page; ALIGN]).unwrap();
    }
    let (result, buf) = read.await;
    result.unwrap();
    for (page, bytes) in (1..).zip(buf.chunks(ALIGN)) {
        assert!(bytes.iter().all(|&byte| byte == page), "page {page}");
    }
}

/// Dropping the future of a read must not free the memory that the kernel will write to: here it
/// writes after other owners took whatever was free.
#[tokio::test]
async fn a_dropped_read_keeps_its_memory() {
    let (_dir, drive) = uring();
    let (file, mut writer) = drive.adopt_pipe(1);
    drop(drive.read(file, 1));
    let others: Vec<_> = (0..64).map(|_| AlignedBuf::zeroed(ALIGN)).collect();
    let closed = drive.close(file);
    writer.write_all(&[0xff; ALIGN]).unwrap();
    closed.await.unwrap();
    assert!(others.iter().all(|buf| buf.iter().all(|&byte| byte == 0)));
}

#[tokio::test]
async fn close_waits_for_what_hangs() {
    let (_dir, drive) = uring();
    let (file, mut writer) = drive.adopt_pipe(1);
    let read = drive.read(file, 1);
    let mut closed = drive.close(file);
    // The helper has nothing before this, so a close that didn't wait would be done.
    drive.list().await.unwrap();
    poll_fn(|cx| {
        assert!(closed.as_mut().poll(cx).is_pending());
        Poll::Ready(())
    })
    .await;
    writer.write_all(&[1; ALIGN]).unwrap();
    closed.await.unwrap();
    read.await.0.unwrap();
}

/// A drive whose device hangs can be given up, and still nobody opens it a second time before the
/// device has answered.
#[tokio::test]
async fn a_hanging_drive_can_be_dropped_but_stays_locked() {
    let (dir, drive) = uring();
    let (file, mut writer) = drive.adopt_pipe(1);
    let read = drive.read(file, 1);
    drop(drive);
    let locked = DriveLock::acquire(dir.path());
    assert!(matches!(locked, Err(Error::InUse { .. })));
    writer.write_all(&[1; ALIGN]).unwrap();
    let (result, buf) = read.await;
    result.unwrap();
    assert!(buf.iter().all(|&byte| byte == 1));
    let since = Instant::now();
    while let Err(error) = DriveLock::acquire(dir.path()) {
        assert!(since.elapsed() < DEADLINE, "still locked: {error}");
        std::thread::yield_now();
    }
}

/// With every place taken by operations that hang, a further one waits and starts as soon as there
/// is room; writes and syncs don't wait for reads.
#[tokio::test]
async fn a_full_drive_holds_its_callers_back() {
    let (_dir, drive) = uring();
    let (hanging, mut writer) = drive.adopt_pipe(1);
    let hung: Vec<_> = (0..MAX_TRANSFERS).map(|_| drive.read(hanging, 1)).collect();
    let file = drive.create("a", 4096).await.unwrap();
    drive.write(file, 1).await.0.unwrap();
    let mut last = drive.read(file, 1);
    drive.sync(file).await.unwrap();
    poll_fn(|cx| {
        assert!(last.as_mut().poll(cx).is_pending());
        Poll::Ready(())
    })
    .await;
    let feeder = std::thread::spawn(move || {
        for _ in 0..MAX_TRANSFERS {
            writer.write_all(&[1; ALIGN]).unwrap();
        }
    });
    let (result, buf) = last.await;
    result.unwrap();
    assert_eq!(buf.capacity(), round_up(1));
    for read in hung {
        read.await.0.unwrap();
    }
    feeder.join().unwrap();
}
