//! RocksDB as a [`lakeport_kv::Kv`], with what it needs to be trusted after a power cut.
//!
//! A store lives in a directory of its own under a small pointer file, so that a lost `CURRENT`
//! or an unmounted drive never turns into an empty store. The log is replayed up to the first
//! record that does not fit (the only mode that never leaves a hole and never refuses a torn
//! tail); every record carries a mark of what was known to be flushed before it, and an open that
//! recovers less than the highest mark found is refused. A store whose write or background work
//! failed refuses every later write until it is reopened, unless it only ran out of space. The bytes
//! are in `docs/internals/formats/metadata-store.md`.

mod columns;
mod errors;
mod file_swap;
mod file_system;
mod full_start;
mod home;
mod manifest_seal;
mod mirror;
mod open_databases;
mod options;
mod pointer;
mod reclaim;
mod reserve;
mod rocks_kv;
mod rows;
mod space;
mod store;
mod suspension;
mod ticker;
mod wal_mark;

#[cfg(test)]
mod tests;

pub(crate) use file_swap::{read_small_file, swap_file};
pub(crate) use home::{Home, Occupancy};
pub use mirror::{RocksMirrorOptions, open_mirror};
pub use open_databases::wait_until_closed;
pub use options::{RocksMemory, RocksOptions};
pub use rocks_kv::RocksKv;
