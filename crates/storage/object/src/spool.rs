//! Temporary files for incomplete stripes that don't fit in memory.
//!
//! The files have no name, so nothing is left of them after a crash, and they are never flushed. A full, failed or
//! hung directory is passed over.

use lakeport_checksum::s3::{Algorithm, Hasher};
use lakeport_env::AlignedBuf;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Threads that may block on one directory.
const THREADS: usize = 4;
/// Longest wait for a new file while there are other directories to try.
const CREATE_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait otherwise, including the wait for a thread.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a directory is tried last after a failure.
const AVOID_FOR: Duration = Duration::from_secs(60);
/// Free space that is left to the store: a sixteenth of the file system, up to this.
const FREE_BYTES_KEPT: u64 = 2 << 30;

/// The directories in which uploads may keep temporary files. Cheap to clone.
#[derive(Clone)]
pub struct Spool(Arc<Shared>);

struct Shared {
    paths: Box<dyn Fn() -> Vec<PathBuf> + Send + Sync>,
    directories: Mutex<HashMap<PathBuf, Arc<Directory>>>,
    next: AtomicUsize,
}

struct Directory {
    path: PathBuf,
    threads: Arc<Semaphore>,
    failed_at: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for Spool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Spool").field(&(self.0.paths)()).finish()
    }
}

impl Spool {
    /// A spool in the directories that `paths` returns at the time. It must not block.
    pub fn new(paths: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared {
            paths: Box::new(paths),
            directories: Mutex::default(),
            next: AtomicUsize::new(0),
        }))
    }

    pub(crate) async fn create(&self) -> io::Result<SpoolFile> {
        let mut failure = io::Error::other("no drive is available");
        let mut candidates = self.candidates().into_iter();
        while let Some(directory) = candidates.next() {
            let limit = match candidates.len() {
                0 => IO_TIMEOUT,
                _ => CREATE_TIMEOUT,
            };
            let path = directory.path.clone();
            match directory.run(limit, move || create_in(&path)).await {
                Ok(file) => {
                    return Ok(SpoolFile {
                        file: Some(Arc::new(file)),
                        directory,
                        len: 0,
                        checksum: Hasher::new(Algorithm::Crc64Nvme),
                    });
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// All directories, round robin, with those that failed recently at the end.
    fn candidates(&self) -> Vec<Arc<Directory>> {
        let mut paths = (self.0.paths)();
        let first = self.0.next.fetch_add(1, Ordering::Relaxed) % paths.len().max(1);
        paths.rotate_left(first);
        let mut known = self.0.directories.lock();
        let candidates = paths.into_iter().map(|path| {
            let directory = known.entry(path.clone()).or_insert_with(|| {
                Arc::new(Directory {
                    path,
                    threads: Arc::new(Semaphore::new(THREADS)),
                    failed_at: Mutex::default(),
                })
            });
            Arc::clone(directory)
        });
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_by_cached_key(|directory| {
            let failed_at = *directory.failed_at.lock();
            failed_at.is_some_and(|at| at.elapsed() < AVOID_FOR)
        });
        candidates
    }
}

fn create_in(path: &std::path::Path) -> io::Result<File> {
    let space = rustix::fs::statvfs(path)?;
    let kept = (space.f_blocks.saturating_mul(space.f_frsize) / 16).min(FREE_BYTES_KEPT);
    if space.f_bavail.saturating_mul(space.f_frsize) < kept {
        return Err(io::ErrorKind::StorageFull.into());
    }
    tempfile::tempfile_in(path)
}

impl Directory {
    async fn run<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let done = timeout(limit, on_thread(Arc::clone(&self.threads), work)).await;
        let done = done.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if let Err(error) = &done {
            let before = self.failed_at.lock().replace(Instant::now());
            if before.is_none_or(|at| at.elapsed() >= AVOID_FOR) {
                tracing::warn!(path = %self.path.display(), %error, "can't spool uploads to this directory");
            }
        }
        done
    }
}

async fn on_thread<T: Send + 'static>(
    threads: Arc<Semaphore>,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let thread = threads.acquire_owned().await.map_err(io::Error::other)?;
    let running = tokio::task::spawn_blocking(move || {
        let _thread = thread;
        work()
    });
    running.await?
}

/// A file that is written from start to end, and read once.
pub(crate) struct SpoolFile {
    /// `None` only while it is dropped.
    file: Option<Arc<File>>,
    directory: Arc<Directory>,
    len: u64,
    checksum: Hasher,
}

impl SpoolFile {
    fn file(&self) -> io::Result<Arc<File>> {
        self.file.clone().ok_or(io::ErrorKind::NotFound.into())
    }

    /// Appends `bytes`. After an error the file is of no use.
    pub(crate) async fn append(
        &mut self,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> io::Result<()> {
        let file = self.file()?;
        let offset = self.len;
        let len = bytes.as_ref().len() as u64;
        self.checksum.update(bytes.as_ref());
        self.len += len;
        metrics::counter!("lakeport_object_spooled_bytes_total").increment(len);
        let write = move || file.write_all_at(bytes.as_ref(), offset);
        self.directory.run(IO_TIMEOUT, write).await
    }

    /// Reads everything back, in cells of `cell_bytes`, and verifies it.
    pub(crate) async fn into_cells(mut self, cell_bytes: usize) -> io::Result<Vec<AlignedBuf>> {
        let file = self.file()?;
        let len = usize::try_from(self.len).map_err(io::Error::other)?;
        let new = || Hasher::new(Algorithm::Crc64Nvme);
        let expected = std::mem::replace(&mut self.checksum, new()).finish();
        let read = move || {
            let mut cells = Vec::new();
            let mut checksum = new();
            for offset in (0..len).step_by(cell_bytes) {
                let mut cell = AlignedBuf::unfilled(cell_bytes.min(len - offset));
                file.read_exact_at(&mut cell, offset as u64)?;
                checksum.update(&cell);
                cells.push(cell);
            }
            if checksum.finish() == expected {
                Ok(cells)
            } else {
                Err(io::Error::other("checksum mismatch in a spool file"))
            }
        };
        self.directory.run(IO_TIMEOUT, read).await
    }
}

impl Drop for SpoolFile {
    /// Closing frees the file's blocks, which may wait for the drive.
    fn drop(&mut self) {
        let file = self.file.take();
        let threads = Arc::clone(&self.directory.threads);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(on_thread(threads, move || {
                drop(file);
                Ok(())
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_broken_directory_is_passed_over_and_no_file_has_a_name() {
        let folder = tempfile::tempdir().unwrap();
        let paths = vec![folder.path().join("missing"), folder.path().to_owned()];
        let spool = Spool::new(move || paths.clone());
        for _ in 0..2 {
            let mut file = spool.create().await.unwrap();
            file.append(b"abc").await.unwrap();
            file.append(b"de").await.unwrap();
            assert_eq!(folder.path().read_dir().unwrap().count(), 0);
            let cells = file.into_cells(2).await.unwrap();
            let cells: Vec<&[u8]> = cells.iter().map(|cell| &cell[..]).collect();
            assert_eq!(cells, [&b"ab"[..], b"cd", b"e"]);
        }
    }

    #[tokio::test]
    async fn damage_is_detected() {
        let spool = Spool::new(|| vec![std::env::temp_dir()]);
        let mut file = spool.create().await.unwrap();
        file.append(b"abc").await.unwrap();
        file.file().unwrap().write_all_at(b"x", 1).unwrap();
        assert!(file.into_cells(4_096).await.is_err());
    }
}
