use crate::sync_guard::SyncGuard;
use crate::transfer::Transfer;
use std::io;

/// Most reads and writes under way on one drive: a third each for writes, large reads and small reads. That is far above the 16
/// or so that keep a drive busy with cells of 1 MiB, and enough for small reads on a fast one.
pub(crate) const MAX_TRANSFERS: usize = 192;

/// The way a drive moves bulk data: a ring, or a pool of threads.
pub(crate) trait BulkIo: Send + Sync + 'static {
    /// Takes a request and answers it some time later. Gives it back when shut down.
    fn submit(&self, request: Request) -> Result<(), Request>;

    /// Takes no more requests, and waits for those under way for a while.
    fn shut_down(&self);
}

/// What a drive's caller wants done.
pub(crate) enum Request {
    Transfer(Transfer),
    /// `fdatasync` rounds of a file.
    Sync(SyncGuard),
}

impl Request {
    /// Answers with an error; nothing was done.
    pub(crate) fn refuse(self, error: io::Error) {
        match self {
            Self::Transfer(transfer) => transfer.finish(Err(error)),
            Self::Sync(guard) => guard.refuse(error),
        }
    }
}
