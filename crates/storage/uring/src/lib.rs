//! Drive I/O by io_uring, and by threads where the kernel forbids it.
//!
//! [`open_drive_io`] gives the [`DriveIo`](lakeport_env::DriveIo) of one directory of a local file
//! system: [`UringIo`] (one ring and one thread for bulk data) or [`ThreadIo`] (a small pool of
//! threads with `pread` and `pwrite`). Both read and write past the page cache (`O_DIRECT`) where
//! the file system lets them, share everything else, and pass the same suite.
//!
//! Beside it stand what opening a drive needs: [`DriveLock`], so that two processes never open one
//! drive, [`is_mount_point`] and [`device_id`].
//!
//! **Invariants:** memory that the kernel may still read or write is owned by the table of
//! operations in flight, never by a future. Only `ring/kernel_ring.rs` holds `unsafe` code. No path is
//! made from anything but a checked file name. Once a flush has failed, no later one of the same
//! open drive succeeds. Never opens a socket, never knows what the bytes mean.

mod bulk_io;
mod directory;
mod directory_drive;
mod error;
mod file_budget;
mod file_name;
mod gate;
mod io_metrics;
mod lock;
mod mount;
mod no_uring;
mod open;
mod open_file;
mod ring;
mod sync_guard;
mod sync_health;
mod sync_rounds;
mod threads;
mod transfer;
mod worker_pool;

pub use directory::DirectIo;
pub use error::Error;
pub use lock::DriveLock;
pub use mount::{DeviceId, device_id, is_mount_point};
pub use no_uring::{NoUring, probe_uring};
pub use open::{Backend, Choice, Opened, Settings, open_drive_io, open_drive_io_with};
pub use ring::UringIo;
pub use threads::ThreadIo;
