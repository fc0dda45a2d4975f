//! A file that holds space for the day when something else fills the file system.

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::File;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "reserve";

/// The file has no content, and may be missing or of any length.
pub(crate) struct Reserve {
    path: PathBuf,
    held: u64,
    /// False where the file system can't allocate space ahead of time.
    is_supported: bool,
}

impl Reserve {
    pub(crate) fn in_dir(dir: &Path) -> Self {
        let path = dir.join(FILE_NAME);
        Self { held: path.metadata().map_or(0, |found| found.len()), path, is_supported: true }
    }

    pub(crate) fn held(&self) -> u64 {
        self.held
    }

    pub(crate) fn missing(&self, target: u64) -> u64 {
        if self.is_supported { target.saturating_sub(self.held) } else { 0 }
    }

    /// Allocates up to `target`. A failure leaves it as it was.
    pub(crate) fn grow_to(&mut self, target: u64) {
        let Ok(file) = self.open() else { return };
        match fallocate(&file, FallocateFlags::empty(), 0, target) {
            Ok(()) => self.held = target,
            Err(error) => {
                self.is_supported = error != Errno::OPNOTSUPP;
                // Gives back what was allocated before the failure.
                let _ = file.set_len(self.held);
            }
        }
    }

    /// Gives up to `bytes` back to the file system.
    pub(crate) fn release(&mut self, bytes: u64) {
        let left = self.held.saturating_sub(bytes);
        if left == self.held {
            return;
        }
        let Ok(file) = self.open() else { return };
        if file.set_len(left).is_ok() {
            self.held = left;
            // A journaling file system frees the blocks at its next commit.
            let _ = file.sync_all();
            metrics::counter!("lakeport_kv_reserve_releases_total").increment(1);
        }
    }

    fn open(&self) -> std::io::Result<File> {
        let mut options = File::options();
        options.create(true).truncate(false).write(true);
        options.open(&self.path)
    }
}
