//! The crate from outside: the suite of the block device API on every backend and file system at
//! hand, and opening drives.
#![expect(clippy::unwrap_used, reason = "a test that can't go on has failed")]

mod opening;
mod removed;
mod seccomp;
mod suite;
