//! The free space that a store on disk keeps for its own flushes and compactions.

/// The default floor: room for the memtables of a process and one compaction.
const DEFAULT_FLOOR_BYTES: u64 = 512 * 1024 * 1024;
/// On small file systems the floor is this part of them.
const DEFAULT_FLOOR_PART: u64 = 16;

/// The free space below which a store refuses writes by default, on a file system of this size.
/// Whatever fills the rest of the file system must stop above it.
pub fn default_free_floor(total_bytes: u64) -> u64 {
    DEFAULT_FLOOR_BYTES.min(total_bytes / DEFAULT_FLOOR_PART)
}
