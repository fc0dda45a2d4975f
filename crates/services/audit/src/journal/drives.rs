//! Runs file operations so that a hung drive holds up nothing for long, and takes a bounded number of threads.

use lakeport_env::{DEFAULT_MODE, replace_file_via};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// After this a drive counts as hung until the operation returns. The metadata store waits as long.
pub(crate) const HANG: Duration = Duration::from_secs(5);

/// The metadata store's floor is a 16th of the file system, and at most this.
const FLOOR_BYTES_MAX: u64 = 512 << 20;

/// The operations in progress, with their folders and start times.
#[derive(Clone, Default)]
pub(crate) struct Drives(Arc<Mutex<Running>>);

#[derive(Default)]
struct Running {
    next: u64,
    operations: HashMap<u64, (PathBuf, Instant)>,
}

/// Ends an operation, also if it panics.
struct Ticket(Drives, u64);

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.0.lock().operations.remove(&self.1);
    }
}

impl Drives {
    /// Whether an operation in `dir` has been running for at least this long.
    pub(crate) fn is_slow(&self, dir: &Path, limit: Duration) -> bool {
        let running = self.0.lock();
        let mut operations = running.operations.values();
        operations.any(|(at, began)| at == dir && began.elapsed() >= limit)
    }

    /// Runs `operation` on a blocking thread. `TimedOut` means that it may still take effect.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        dir: &Path,
        operation: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let hung = || io::Error::new(ErrorKind::TimedOut, "the drive does not respond");
        if self.is_slow(dir, HANG) {
            return Err(hung());
        }
        let ticket = self.begin(dir);
        let task = tokio::task::spawn_blocking(move || {
            let _ticket = ticket;
            operation()
        });
        let done = tokio::time::timeout(HANG, task).await.map_err(|_| hung())?;
        done.map_err(io::Error::other)?
    }

    fn begin(&self, dir: &Path) -> Ticket {
        let mut running = self.0.lock();
        running.next += 1;
        let number = running.next;
        running.operations.insert(number, (dir.to_owned(), Instant::now()));
        Ticket(self.clone(), number)
    }
}

/// Fails if writing would take space that deletes and revocations need. The metadata store admits no new objects below
/// 1.25 floors, so records stop a little above that.
pub(crate) fn check_room(dir: &Path) -> io::Result<()> {
    let space = rustix::fs::statvfs(dir)?;
    let floor = (space.f_blocks.saturating_mul(space.f_frsize) / 16).min(FLOOR_BYTES_MAX);
    if space.f_bavail.saturating_mul(space.f_frsize) >= floor + floor / 3 {
        Ok(())
    } else {
        Err(io::Error::new(ErrorKind::StorageFull, "the drive is nearly full"))
    }
}

/// Creates the folder, but never its parent: on an emptied mount point that would look like a drive of the store.
pub(crate) fn make_dir(dir: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    match std::fs::DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => dir.parent().map_or(Ok(()), sync),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Flushes a file or a folder.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    std::fs::File::open(path)?.sync_all()
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    // Recovery removes files with this suffix, also after a rollback.
    replace_file_via(&dir.join(format!("{name}.tmp")), &dir.join(name), bytes, DEFAULT_MODE)
}

/// Deletes a file, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
