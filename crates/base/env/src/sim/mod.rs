//! A drive in memory that tears, lies and forgets, as real ones do.
//!
//! [`SimDrive`] implements [`crate::DriveIo`] and keeps apart what a running program sees and what
//! would be found after a power cut. A write becomes durable only by a sync that was *called after*
//! the write completed; [`SimDrive::crash`] gives back a drive on which any mixture of the other
//! sectors survived. The power can be cut before the n-th changing operation, so that a test can
//! stand at every point between two operations. Everything is deterministic for a given seed and
//! order of calls.
//!
//! Counted as changing operations: create, remove, write, sync, punch. Offsets and lengths are in
//! bytes; a sector has 512 of them and is never torn.

mod crash;
mod disk;
mod drive;
mod faults;
mod file;
mod pages;

#[cfg(test)]
mod tests;

pub use crash::Survival;
pub use drive::SimDrive;

/// What a device writes whole or not at all, in bytes.
pub const SECTOR: usize = 512;
