//! The size and free space of the file system that holds a store.

use std::path::Path;

/// Blocks that ext4 counts as free but gives to nobody: 2% of all, at most 4,096.
const EXT4_RESERVED_PART: u64 = 50;
const EXT4_RESERVED_BLOCKS_MAX: u64 = 4096;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) total: u64,
    /// Free for every user.
    pub(crate) free: u64,
    /// Free for this process: root may also use the blocks reserved for it.
    pub(crate) usable: u64,
}

impl Usage {
    /// Asks the file system, which may hang. One that can't be asked counts as huge and empty: its
    /// writes will tell.
    pub(crate) fn of(dir: &Path) -> Self {
        let Ok(stat) = rustix::fs::statvfs(dir) else {
            return Self { total: u64::MAX, free: u64::MAX, usable: u64::MAX };
        };
        let reserved = (stat.f_blocks / EXT4_RESERVED_PART).min(EXT4_RESERVED_BLOCKS_MAX);
        let usable = if rustix::process::geteuid().is_root() {
            stat.f_bfree.saturating_sub(reserved).max(stat.f_bavail)
        } else {
            stat.f_bavail
        };
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Self { total: bytes(stat.f_blocks), free: bytes(stat.f_bavail), usable: bytes(usable) }
    }
}

/// The size of the files below a directory, as far as they can be read.
pub(crate) fn tree_bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => tree_bytes(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    });
    sizes.sum()
}
