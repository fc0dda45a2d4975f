//! Everything of a drive that doesn't depend on the way its bulk data moves.

use crate::bulk_io::{BulkIo, MAX_TRANSFERS, Request};
use crate::directory::Directory;
use crate::file_budget::FileBudget;
use crate::file_name::FileName;
use crate::gate::Gate;
use crate::io_metrics::{IoMetrics, Op};
use crate::open_file::{Common, FileTable, Job, OpenFile};
use crate::sync_guard::SyncGuard;
use crate::sync_health::SyncHealth;
use crate::transfer::{Direction, Transfer, Transferred, lost, shut};
use crate::worker_pool::WorkerPool;
use crate::{DriveLock, Error, Settings};
use lakeport_env::{ALIGN, AlignedBuf, FileId, IoFuture, Space};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use std::future::ready;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// Most directory operations and punches queued on one drive: one thread runs them, each takes
/// milliseconds, and the drive layer needs a handful.
const MAX_DIRECTORY_OPERATIONS: usize = 64;

/// Shorter reads, such as those of footers and table logs, have a queue of their own, so that they don't wait for scans.
const LARGE_READ_BYTES: usize = 256 << 10;

/// Threads that open and close files: one may be busy for seconds with a listing.
const OPENERS: usize = 2;

/// A drive's directory, locked and open, before its way of moving data is chosen.
pub(crate) struct Prepared {
    label: String,
    directory: Directory,
    common: Arc<Common>,
    lock: DriveLock,
}

impl Prepared {
    pub(crate) fn new(dir: &Path, settings: Settings) -> Result<Self, Error> {
        let failed = |source: io::Error| Error::Directory { path: dir.to_owned(), source };
        if !std::fs::metadata(dir).map_err(failed)?.is_dir() {
            let path = dir.to_owned();
            return Err(Error::NotADirectory { path });
        }
        let lock = match settings.lock {
            Some(lock) => lock,
            None => DriveLock::acquire(dir)?,
        };
        let health = Arc::new(SyncHealth::default());
        let directory =
            Directory::open(dir, settings.direct, Arc::clone(&health)).map_err(failed)?;
        let helper = WorkerPool::<Job>::start("drive-help", 1, &lock, |job| job())
            .map_err(|source| Error::Threads { source })?;
        let opener = WorkerPool::<Job>::start("drive-open", OPENERS, &lock, |job| job())
            .map_err(|source| Error::Threads { source })?;
        let common =
            Arc::new(Common { metrics: IoMetrics::new(&settings.label), health, helper, opener });
        Ok(Self { label: settings.label, directory, common, lock })
    }

    pub(crate) fn lock(&self) -> &DriveLock {
        &self.lock
    }

    pub(crate) fn label(&self) -> &str {
        &self.label
    }

    pub(crate) fn is_direct(&self) -> bool {
        self.directory.is_direct()
    }
}

/// A drive in a directory of a local file system. Dropping it waits a while for what is under way;
/// the lock is held until all of it has ended.
pub(crate) struct DirectoryDrive {
    directory: Arc<Directory>,
    files: Arc<FileTable>,
    common: Arc<Common>,
    bulk: Arc<dyn BulkIo>,
    writes: Gate,
    large_reads: Gate,
    small_reads: Gate,
    directory_operations: Gate,
    opens: Gate,
    pub(crate) budget: FileBudget,
    _lock: DriveLock,
}

impl DirectoryDrive {
    pub(crate) fn new(prepared: Prepared, bulk: Arc<dyn BulkIo>) -> Self {
        Self {
            directory: Arc::new(prepared.directory),
            files: Arc::default(),
            common: prepared.common,
            bulk,
            writes: Gate::new(MAX_TRANSFERS / 3),
            large_reads: Gate::adaptive(MAX_TRANSFERS / 3),
            small_reads: Gate::adaptive(MAX_TRANSFERS / 3),
            directory_operations: Gate::new(MAX_DIRECTORY_OPERATIONS),
            opens: Gate::new(MAX_DIRECTORY_OPERATIONS),
            budget: FileBudget::join(),
            _lock: prepared.lock,
        }
    }

    pub(crate) fn create(&self, name: &str, len: u64) -> IoFuture<io::Result<FileId>> {
        let name = match FileName::parse(name) {
            Ok(name) => name,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        let common = Arc::clone(&self.common);
        let created = self.in_directory(Op::Create, move |directory| {
            let fd = directory.create(&name, len)?;
            Ok(OpenFile::new(fd, len, common))
        });
        let files = Arc::clone(&self.files);
        Box::pin(async move { Ok(files.insert(created.await?)) })
    }

    pub(crate) fn open(&self, name: &str) -> IoFuture<io::Result<(FileId, u64)>> {
        let name = match FileName::parse(name) {
            Ok(name) => name,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        let common = Arc::clone(&self.common);
        let opened = self.in_directory(Op::Open, move |directory| {
            let (fd, len) = directory.open_file(&name)?;
            Ok(OpenFile::new(fd, len, common))
        });
        let files = Arc::clone(&self.files);
        Box::pin(async move {
            let file = opened.await?;
            let len = file.len;
            Ok((files.insert(file), len))
        })
    }

    pub(crate) fn close(&self, file: FileId) -> IoFuture<io::Result<()>> {
        let closed = match self.files.remove(file) {
            Ok(file) => file.tell_when_closed(),
            Err(error) => return Box::pin(ready(Err(error))),
        };
        Box::pin(async move { closed.await.map_err(|_| lost()) })
    }

    pub(crate) fn list(&self) -> IoFuture<io::Result<Vec<(String, u64)>>> {
        self.in_directory(Op::List, Directory::list)
    }

    pub(crate) fn names(&self) -> IoFuture<io::Result<Vec<String>>> {
        self.in_directory(Op::List, Directory::names)
    }

    pub(crate) fn remove(&self, name: &str) -> IoFuture<io::Result<()>> {
        match FileName::parse(name) {
            Ok(name) => self.in_directory(Op::Remove, move |directory| directory.remove(&name)),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    pub(crate) fn space(&self) -> IoFuture<io::Result<Space>> {
        self.in_directory(Op::Space, Directory::space)
    }

    pub(crate) fn punch(&self, file: FileId, offset: u64, len: u64) -> IoFuture<io::Result<()>> {
        let file = match self.file_for(file, offset, len) {
            Ok((file, true)) => file,
            Ok((_, false)) => return Box::pin(ready(Err(past_end()))),
            Err(error) => return Box::pin(ready(Err(error))),
        };
        if len == 0 {
            return Box::pin(ready(Ok(())));
        }
        self.in_directory(Op::Punch, move |_| punch(&file, offset, len))
    }

    pub(crate) fn sync(&self, file: FileId) -> IoFuture<io::Result<()>> {
        let file = match self.files.get(file) {
            Ok(file) => file,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        let (waiter, answered) = oneshot::channel();
        if let Some(guard) = SyncGuard::join(file, waiter)
            && let Err(request) = self.bulk.submit(Request::Sync(guard))
        {
            request.refuse(shut());
        }
        Box::pin(async move { answered.await.unwrap_or_else(|_| Err(lost())) })
    }

    pub(crate) fn transfer(
        &self,
        direction: Direction,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> IoFuture<Transferred> {
        let file = match self.file_for(file, offset, buf.capacity() as u64) {
            Ok((file, true)) => file,
            Ok((_, false)) if direction == Direction::Read => {
                return Box::pin(ready((Err(io::ErrorKind::UnexpectedEof.into()), buf)));
            }
            Ok((_, false)) => return Box::pin(ready((Err(past_end()), buf))),
            Err(error) => return Box::pin(ready((Err(error), buf))),
        };
        if buf.capacity() == 0 {
            return Box::pin(ready((Ok(()), buf)));
        }
        let capacity = buf.capacity();
        let bulk = Arc::clone(&self.bulk);
        let gate = match direction {
            Direction::Write => &self.writes,
            Direction::Read if capacity < LARGE_READ_BYTES => &self.small_reads,
            Direction::Read => &self.large_reads,
        };
        gate.start(
            move |permit, answer| {
                let transfer = Transfer::new(file, direction, offset, buf, permit, answer);
                if let Err(request) = bulk.submit(Request::Transfer(transfer)) {
                    request.refuse(shut());
                }
            },
            move || (Err(lost()), AlignedBuf::zeroed(capacity)),
        )
    }

    /// An open file, and whether a range lies within it.
    fn file_for(&self, file: FileId, offset: u64, len: u64) -> io::Result<(Arc<OpenFile>, bool)> {
        let file = self.files.get(file)?;
        let align = ALIGN as u64;
        if !offset.is_multiple_of(align) || !len.is_multiple_of(align) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "offset and length must be multiples of 4 KiB",
            ));
        }
        let end = offset.checked_add(len);
        let within = end.is_some_and(|end| end <= file.len);
        Ok((file, within))
    }

    /// Runs a blocking operation on the helper thread or, if it changes nothing, an opener.
    fn in_directory<T: Send + 'static>(
        &self,
        op: Op,
        run: impl FnOnce(&Directory) -> io::Result<T> + Send + 'static,
    ) -> IoFuture<io::Result<T>> {
        let directory = Arc::clone(&self.directory);
        let common = Arc::clone(&self.common);
        let only_reads = matches!(op, Op::Open | Op::List);
        let gate = if only_reads { &self.opens } else { &self.directory_operations };
        gate.start(
            move |permit, answer: oneshot::Sender<io::Result<T>>| {
                let metrics_of = Arc::clone(&common);
                let job: Job = Box::new(move || {
                    let started = Instant::now();
                    let result = run(&directory);
                    let took = started.elapsed();
                    metrics_of.metrics.observe(op, took, &result);
                    drop(permit);
                    // Nobody may wait for it; an opened file is then closed again.
                    let _ = answer.send(result);
                });
                // Dropped when the drive is closed, and its answer with it.
                let _ =
                    if only_reads { common.opener.submit(job) } else { common.helper.submit(job) };
            },
            || Err(lost()),
        )
    }
}

impl Drop for DirectoryDrive {
    fn drop(&mut self) {
        self.files.clear();
        self.bulk.shut_down();
        self.common.helper.shut_down();
        self.common.opener.shut_down();
    }
}

fn punch(file: &OpenFile, offset: u64, len: u64) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    match rustix::io::retry_on_intr(|| rustix::fs::fallocate(file, flags, offset, len)) {
        Err(Errno::OPNOTSUPP) => {
            Err(io::Error::new(io::ErrorKind::Unsupported, "the file system can't punch holes"))
        }
        result => Ok(result?),
    }
}

fn past_end() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the range ends past the end of the file")
}

/// `DriveIo` for a newtype around [`DirectoryDrive`].
macro_rules! delegate_drive_io {
    ($type:ident, $backend:literal) => {
        impl lakeport_env::DriveIo for $type {
            fn backend(&self) -> &'static str {
                $backend
            }

            fn create(
                &self,
                name: &str,
                len: u64,
            ) -> lakeport_env::IoFuture<std::io::Result<lakeport_env::FileId>> {
                self.0.create(name, len)
            }

            fn open(
                &self,
                name: &str,
            ) -> lakeport_env::IoFuture<std::io::Result<(lakeport_env::FileId, u64)>> {
                self.0.open(name)
            }

            fn close(
                &self,
                file: lakeport_env::FileId,
            ) -> lakeport_env::IoFuture<std::io::Result<()>> {
                self.0.close(file)
            }

            fn list(&self) -> lakeport_env::IoFuture<std::io::Result<Vec<(String, u64)>>> {
                self.0.list()
            }

            fn names(&self) -> lakeport_env::IoFuture<std::io::Result<Vec<String>>> {
                self.0.names()
            }

            fn idle_file_limit(&self) -> usize {
                self.0.budget.files()
            }

            fn remove(&self, name: &str) -> lakeport_env::IoFuture<std::io::Result<()>> {
                self.0.remove(name)
            }

            fn write_at(
                &self,
                file: lakeport_env::FileId,
                offset: u64,
                buf: lakeport_env::AlignedBuf,
            ) -> lakeport_env::IoFuture<(std::io::Result<()>, lakeport_env::AlignedBuf)> {
                self.0.transfer(crate::transfer::Direction::Write, file, offset, buf)
            }

            fn read_at(
                &self,
                file: lakeport_env::FileId,
                offset: u64,
                buf: lakeport_env::AlignedBuf,
            ) -> lakeport_env::IoFuture<(std::io::Result<()>, lakeport_env::AlignedBuf)> {
                self.0.transfer(crate::transfer::Direction::Read, file, offset, buf)
            }

            fn sync(
                &self,
                file: lakeport_env::FileId,
            ) -> lakeport_env::IoFuture<std::io::Result<()>> {
                self.0.sync(file)
            }

            fn punch(
                &self,
                file: lakeport_env::FileId,
                offset: u64,
                len: u64,
            ) -> lakeport_env::IoFuture<std::io::Result<()>> {
                self.0.punch(file, offset, len)
            }

            fn space(&self) -> lakeport_env::IoFuture<std::io::Result<lakeport_env::Space>> {
                self.0.space()
            }
        }
    };
}
pub(crate) use delegate_drive_io;

#[cfg(test)]
mod tests;
