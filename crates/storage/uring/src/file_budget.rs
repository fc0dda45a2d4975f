//! Each drive's share of the process's limit of open files.

use rustix::process::{Resource, getrlimit};
use std::sync::atomic::{AtomicU64, Ordering};

/// Idle files of all drives take at most this fraction of the limit. The rest is for connections,
/// RocksDB, and files in use.
const FRACTION: u64 = 8;
/// More would save few opens, and each open file holds kernel memory.
const MOST_PER_DRIVE: u64 = 4096;

static OPEN_DRIVES: AtomicU64 = AtomicU64::new(0);

/// Counts one open drive for as long as it lives.
pub(crate) struct FileBudget(());

impl FileBudget {
    pub(crate) fn join() -> Self {
        OPEN_DRIVES.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    /// Files that this drive may keep open, under the limit and with the drives there are now.
    pub(crate) fn files(&self) -> usize {
        let limit = getrlimit(Resource::Nofile).current;
        share(limit, OPEN_DRIVES.load(Ordering::Relaxed))
    }
}

impl Drop for FileBudget {
    fn drop(&mut self) {
        OPEN_DRIVES.fetch_sub(1, Ordering::Relaxed);
    }
}

fn share(limit: Option<u64>, n_drives: u64) -> usize {
    let share = limit.unwrap_or(u64::MAX) / FRACTION / n_drives.max(1);
    usize::try_from(share.clamp(1, MOST_PER_DRIVE)).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drives_share_an_eighth_of_the_limit() {
        assert_eq!(share(Some(128), 1), 16);
        assert_eq!(share(Some(65_536), 24), 341);
        assert_eq!(share(Some(64), 24), 1);
        assert_eq!(share(None, 24), 4096);
    }
}
