use crate::bulk_io::{BulkIo, Request};
use crate::directory_drive::{DirectoryDrive, Prepared, delegate_drive_io};
use crate::sync_guard::SyncGuard;
use crate::transfer::{Direction, Step, Transfer};
use crate::worker_pool::WorkerPool;
use crate::{DriveLock, Error, Settings};
use rustix::io::{pread, pwrite};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Threads of one drive. Eight transfers of 64 KiB at once saturate what one drive does; more
/// would only add memory and switches, on a node of 24 drives by the hundred.
const N_THREADS: usize = 8;

/// A drive read and written by a small pool of threads with `pread` and `pwrite`.
///
/// As fast as [`UringIo`](crate::UringIo) on one drive, at several times the CPU time per byte.
pub struct ThreadIo(pub(crate) DirectoryDrive);

impl ThreadIo {
    pub fn open(dir: &Path, settings: Settings) -> Result<Self, Error> {
        Self::start(Prepared::new(dir, settings)?)
    }

    pub(crate) fn start(prepared: Prepared) -> Result<Self, Error> {
        let pool = ThreadPool::start(prepared.lock())?;
        Ok(Self(DirectoryDrive::new(prepared, Arc::new(pool))))
    }
}

delegate_drive_io!(ThreadIo, "threads");

struct ThreadPool {
    workers: WorkerPool<Request>,
}

impl ThreadPool {
    fn start(lock: &DriveLock) -> Result<Self, Error> {
        let workers = WorkerPool::start("drive-io", N_THREADS, lock, handle)
            .map_err(|source| Error::Threads { source })?;
        Ok(Self { workers })
    }
}

impl BulkIo for ThreadPool {
    fn submit(&self, request: Request) -> Result<(), Request> {
        self.workers.submit(request)
    }

    fn shut_down(&self) {
        self.workers.shut_down();
    }
}

fn handle(request: Request) {
    match request {
        Request::Transfer(transfer) => run_transfer(transfer),
        Request::Sync(guard) => run_syncs(guard),
    }
}

fn run_transfer(mut transfer: Transfer) {
    loop {
        if let Step::Done(result) = transfer_piece(&mut transfer) {
            return transfer.finish(result);
        }
    }
}

fn transfer_piece(transfer: &mut Transfer) -> Step {
    let direction = transfer.direction();
    let (file, offset, bytes) = transfer.piece();
    let result = match direction {
        Direction::Read => pread(file, bytes, offset),
        Direction::Write => pwrite(file, bytes, offset),
    };
    transfer.advance(result.map_err(io::Error::from))
}

fn run_syncs(guard: SyncGuard) {
    let mut next = Some(guard);
    while let Some(mut guard) = next {
        let result = sync_round(&mut guard);
        next = guard.end(result);
    }
}

fn sync_round(guard: &mut SyncGuard) -> io::Result<()> {
    guard.begin()?;
    loop {
        let result = rustix::fs::fdatasync(guard.file()).map_err(io::Error::from);
        if !guard.is_to_be_repeated(&result) {
            return result;
        }
    }
}
