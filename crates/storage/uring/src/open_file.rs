use crate::io_metrics::{IoMetrics, Op};
use crate::sync_health::SyncHealth;
use crate::sync_rounds::SyncRounds;
use crate::worker_pool::WorkerPool;
use lakeport_env::FileId;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::oneshot;

pub(crate) type Job = Box<dyn FnOnce() + Send>;

pub(crate) struct Common {
    pub(crate) metrics: IoMetrics,
    pub(crate) health: Arc<SyncHealth>,
    /// Runs directory operations, one after the other, so that they never hold up bulk data.
    pub(crate) helper: WorkerPool<Job>,
    /// Opens, closes and lists files. Reads wait for opens, which must not queue behind a flush of
    /// the directory. One queue for both, so that opens can't run ahead of closes.
    pub(crate) opener: WorkerPool<Job>,
}

/// An open file. Every operation holds a reference, so the descriptor is closed when the last one
/// is done.
pub(crate) struct OpenFile {
    /// Taken out by the drop alone.
    fd: Option<OwnedFd>,
    /// In bytes; a file keeps the length it was created with.
    pub(crate) len: u64,
    pub(crate) syncs: SyncRounds,
    pub(crate) common: Arc<Common>,
    /// Whom to tell that it is closed.
    on_close: Mutex<Option<oneshot::Sender<()>>>,
}

impl OpenFile {
    pub(crate) fn new(fd: OwnedFd, len: u64, common: Arc<Common>) -> Self {
        Self { fd: Some(fd), len, syncs: SyncRounds::default(), common, on_close: Mutex::new(None) }
    }

    /// Is told when the file is closed, after the last operation.
    pub(crate) fn tell_when_closed(&self) -> oneshot::Receiver<()> {
        let (told, closed) = oneshot::channel();
        *self.on_close.lock() = Some(told);
        closed
    }
}

impl AsFd for OpenFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_ref().expect("taken by the drop alone").as_fd()
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let fd = self.fd.take();
        let on_close = self.on_close.get_mut().take();
        let common = Arc::clone(&self.common);
        // The last close of a removed file frees its extents, which takes long; a ring's thread
        // must not wait for that.
        let close: Job = Box::new(move || {
            let started = Instant::now();
            drop(fd);
            common.metrics.observe(Op::Close, started.elapsed(), &Ok(()));
            // Nobody may wait for it.
            let _ = on_close.map(|told| told.send(()));
        });
        if let Err(close) = self.common.opener.submit(close) {
            close();
        }
    }
}

#[derive(Default)]
pub(crate) struct FileTable {
    files: RwLock<HashMap<FileId, Arc<OpenFile>>>,
}

/// One sequence for all drives of the process: an id of one drive never names a file of another.
static NEXT_FILE_ID: AtomicU64 = AtomicU64::new(1);

impl FileTable {
    pub(crate) fn insert(&self, file: OpenFile) -> FileId {
        let id = FileId(NEXT_FILE_ID.fetch_add(1, Ordering::Relaxed));
        self.files.write().insert(id, Arc::new(file));
        id
    }

    pub(crate) fn get(&self, id: FileId) -> io::Result<Arc<OpenFile>> {
        self.files.read().get(&id).cloned().ok_or_else(not_open)
    }

    pub(crate) fn remove(&self, id: FileId) -> io::Result<Arc<OpenFile>> {
        self.files.write().remove(&id).ok_or_else(not_open)
    }

    /// Lets go of all files; each is closed when its last operation is done.
    pub(crate) fn clear(&self) {
        let files = std::mem::take(&mut *self.files.write());
        drop(files);
    }
}

/// Not `NotFound`: that would say that a name is absent.
fn not_open() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the file is not open")
}
