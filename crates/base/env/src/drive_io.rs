use crate::AlignedBuf;
use std::future::Future;
use std::io;
use std::pin::Pin;

/// Longest name of a file on a drive: what every file system takes, less room for a prefix.
pub const MAX_NAME_BYTES: usize = 200;

/// What a drive's I/O returns: owned, so that it can be awaited anywhere.
pub type IoFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// An open file of a drive's directory. Valid until closed, and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FileId(pub u64);

/// Space of the file system a drive lives on, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    pub total: u64,
    /// What an unprivileged writer may still take.
    pub free: u64,
}

/// The block device API: one flat directory of preallocated files on one drive.
///
/// Implementations: `lakeport_uring::{UringIo, ThreadIo}`, and [`crate::sim::SimDrive`] for tests.
///
/// # Contract
/// - Offsets and lengths of reads and writes are multiples of 4 KiB ([`crate::ALIGN`]); the buffer's
///   *capacity* is what is written or read, at `offset`.
/// - The future owns the buffer and gives it back. Dropping the future does not cancel the
///   operation: the implementation keeps the buffer alive until the kernel is done with it.
/// - Operations may complete in any order. Nothing is durable until a [`DriveIo::sync`] that was
///   *called after* the write completed has returned success.
/// - A write that fails or was never synced leaves any mixture of old and new sectors.
/// - After a failed sync the state of all unsynced writes of that file is unknown for ever; the
///   caller must never take a later success for a proof.
/// - A name is 1 to [`MAX_NAME_BYTES`] bytes, holds neither `/` nor NUL and does not start with a
///   dot; a length is a multiple of 4 KiB, and a file keeps the one it was created with. Whatever
///   breaks these rules, a write past the end, an unaligned offset and an id that is not open
///   included, is an `InvalidInput` and changes nothing.
/// - An operation starts when it is called, or when the future is polled if the drive has no room
///   for it before. Only a started one outlives its future.
///
/// [`crate::suite`] holds all of this against an implementation.
pub trait DriveIo: Send + Sync + 'static {
    /// `io_uring`, `threads` or `sim`: for logs and metrics.
    fn backend(&self) -> &'static str;

    /// Creates a file of `len` bytes, preallocated; it reads as zeroes. The name is durable when
    /// the future resolves. Fails with `AlreadyExists` for a name in use, and with
    /// `StorageFull` when the space can't be reserved.
    fn create(&self, name: &str, len: u64) -> IoFuture<io::Result<FileId>>;

    /// Opens an existing file; returns its length in bytes.
    fn open(&self, name: &str) -> IoFuture<io::Result<(FileId, u64)>>;

    /// Closes a file. Operations called before finish first, so don't hold one back unpolled.
    fn close(&self, file: FileId) -> IoFuture<io::Result<()>>;

    /// Names and lengths of all files, in no order.
    fn list(&self) -> IoFuture<io::Result<Vec<(String, u64)>>>;

    /// Names of all files, in no order. Cheaper than [`DriveIo::list`] on a real disk, where each
    /// length costs a seek.
    fn names(&self) -> IoFuture<io::Result<Vec<String>>> {
        let listing = self.list();
        Box::pin(async move { Ok(listing.await?.into_iter().map(|(name, _)| name).collect()) })
    }

    /// How many files the caller may keep open while it isn't using them. May change over time. The
    /// default is small, so that tests close and reopen files all the time.
    fn idle_file_limit(&self) -> usize {
        2
    }

    /// Removes a name; durable when the future resolves.
    fn remove(&self, name: &str) -> IoFuture<io::Result<()>>;

    /// Writes the buffer's whole capacity at `offset`.
    fn write_at(
        &self,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> IoFuture<(io::Result<()>, AlignedBuf)>;

    /// Fills the buffer's whole capacity from `offset`. A read past the end of the file is an
    /// `UnexpectedEof`, never a short buffer.
    fn read_at(
        &self,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> IoFuture<(io::Result<()>, AlignedBuf)>;

    /// Flushes the file's data (`fdatasync`). A file whose name is gone may be refused
    /// (`NotFound`): nobody would find what was flushed.
    fn sync(&self, file: FileId) -> IoFuture<io::Result<()>>;

    /// Gives the space of a range back; it reads as zeroes from then on. `Unsupported` where the
    /// file system can't.
    fn punch(&self, file: FileId, offset: u64, len: u64) -> IoFuture<io::Result<()>>;

    /// Space of the underlying file system. `NotFound` when the drive's directory was removed.
    fn space(&self) -> IoFuture<io::Result<Space>>;
}
