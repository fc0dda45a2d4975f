use lakeport_env::{AlignedBuf, DriveIo, FileId, IoFuture, Space};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// A device with a hand on it: it passes everything on to another one until it is told not to.
#[derive(Clone)]
pub(super) struct Tampered {
    inner: Arc<dyn DriveIo>,
    hand: Hand,
}

/// What is done to a device.
#[derive(Clone)]
pub(super) struct Hand(Arc<Shared>);

struct Shared {
    /// Changing operations that still go through.
    let_through: AtomicU64,
    /// Changing operations that went through.
    changes: AtomicU64,
    holding: watch::Sender<bool>,
    broken: watch::Sender<bool>,
    small: Option<SmallFolder>,
}

/// A folder that passes for a file system of so many bytes.
pub(super) struct SmallFolder {
    pub(super) folder: PathBuf,
    pub(super) capacity: u64,
}

impl SmallFolder {
    pub(super) fn used(&self) -> u64 {
        use std::os::unix::fs::MetadataExt;
        // The folder, and a file between being listed and being looked at, may be gone.
        let files = std::fs::read_dir(&self.folder).into_iter().flatten();
        let blocks = files.filter_map(|file| file.unwrap().metadata().ok());
        blocks.map(|meta| meta.blocks() * 512).sum()
    }

    fn space(&self) -> Space {
        Space { total: self.capacity, free: self.capacity.saturating_sub(self.used()) }
    }
}

impl Hand {
    pub(super) fn new(small: Option<SmallFolder>) -> Self {
        Self(Arc::new(Shared {
            let_through: AtomicU64::new(u64::MAX),
            changes: AtomicU64::new(0),
            holding: watch::Sender::new(false),
            broken: watch::Sender::new(false),
            small,
        }))
    }

    /// Lets so many changing operations through, and none after them: the process is dead.
    pub(super) fn cut_after(&self, n: u64) {
        self.0.let_through.store(n, Ordering::SeqCst);
    }

    /// Changing operations that went through so far.
    pub(super) fn changes(&self) -> u64 {
        self.0.changes.load(Ordering::SeqCst)
    }

    /// Every operation fails with an I/O error from now on.
    pub(super) fn break_device(&self) {
        self.0.broken.send_replace(true);
    }

    /// Holds all answers back, or gives them.
    pub(super) fn hold(&self, hold: bool) {
        self.0.holding.send_replace(hold);
    }

    fn check(&self) -> io::Result<()> {
        if *self.0.broken.borrow() { Err(eio()) } else { Ok(()) }
    }

    fn admit_change(&self) -> io::Result<()> {
        self.check()?;
        let left = |n: u64| n.checked_sub(1);
        let order = Ordering::SeqCst;
        match self.0.let_through.try_update(order, order, left) {
            Ok(_) => {
                self.0.changes.fetch_add(1, order);
                Ok(())
            }
            Err(_) => Err(eio()),
        }
    }

    /// Passes an answer on when answers are given.
    fn pass<T: Send + 'static>(&self, work: IoFuture<T>) -> IoFuture<T> {
        let mut holding = self.0.holding.subscribe();
        Box::pin(async move {
            let answer = work.await;
            holding.wait_for(|held| !held).await.unwrap();
            answer
        })
    }
}

fn eio() -> io::Error {
    io::Error::from_raw_os_error(5)
}

fn refused<T: Send + 'static>(error: io::Error) -> IoFuture<io::Result<T>> {
    Box::pin(std::future::ready(Err(error)))
}

impl Tampered {
    pub(super) fn new(inner: Arc<dyn DriveIo>, hand: Hand) -> Self {
        Self { inner, hand }
    }
}

impl DriveIo for Tampered {
    fn backend(&self) -> &'static str {
        self.inner.backend()
    }

    fn create(&self, name: &str, len: u64) -> IoFuture<io::Result<FileId>> {
        if let Err(error) = self.hand.admit_change() {
            return refused(error);
        }
        let small = self.hand.0.small.as_ref();
        if small.is_some_and(|s| s.space().free < len) {
            return refused(io::ErrorKind::StorageFull.into());
        }
        self.hand.pass(self.inner.create(name, len))
    }

    fn open(&self, name: &str) -> IoFuture<io::Result<(FileId, u64)>> {
        match self.hand.check() {
            Ok(()) => self.hand.pass(self.inner.open(name)),
            Err(error) => refused(error),
        }
    }

    fn close(&self, file: FileId) -> IoFuture<io::Result<()>> {
        self.hand.pass(self.inner.close(file))
    }

    fn list(&self) -> IoFuture<io::Result<Vec<(String, u64)>>> {
        match self.hand.check() {
            Ok(()) => self.hand.pass(self.inner.list()),
            Err(error) => refused(error),
        }
    }

    fn remove(&self, name: &str) -> IoFuture<io::Result<()>> {
        match self.hand.admit_change() {
            Ok(()) => self.hand.pass(self.inner.remove(name)),
            Err(error) => refused(error),
        }
    }

    fn write_at(
        &self,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> IoFuture<(io::Result<()>, AlignedBuf)> {
        match self.hand.admit_change() {
            Ok(()) => self.hand.pass(self.inner.write_at(file, offset, buf)),
            Err(error) => Box::pin(std::future::ready((Err(error), buf))),
        }
    }

    fn read_at(
        &self,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> IoFuture<(io::Result<()>, AlignedBuf)> {
        match self.hand.check() {
            Ok(()) => self.hand.pass(self.inner.read_at(file, offset, buf)),
            Err(error) => Box::pin(std::future::ready((Err(error), buf))),
        }
    }

    fn sync(&self, file: FileId) -> IoFuture<io::Result<()>> {
        match self.hand.admit_change() {
            Ok(()) => self.hand.pass(self.inner.sync(file)),
            Err(error) => refused(error),
        }
    }

    fn punch(&self, file: FileId, offset: u64, len: u64) -> IoFuture<io::Result<()>> {
        match self.hand.admit_change() {
            Ok(()) => self.hand.pass(self.inner.punch(file, offset, len)),
            Err(error) => refused(error),
        }
    }

    fn space(&self) -> IoFuture<io::Result<Space>> {
        if let Err(error) = self.hand.check() {
            return refused(error);
        }
        let requested = self.inner.space();
        let hand = self.hand.clone();
        self.hand.pass(Box::pin(async move {
            let space = requested.await?;
            let small = hand.0.small.as_ref();
            Ok(small.map_or(space, SmallFolder::space))
        }))
    }
}
