//! APIs to the world: clock, randomness, block device; also retries and atomic file replacement.
//!
//! Everything that is not a pure function of its input enters through one of these, so that a test
//! can hand in a clock that jumps and a drive that tears, lies and forgets.
//!
//! **Invariant:** the traits here are the only way in which the lower crates learn the time, draw a
//! random number or touch a drive.

mod aligned;
mod backoff;
mod clock;
mod drive_call;
mod drive_io;
mod mutant;
mod priority;
mod random;
mod replace_file;
mod shutdown;
pub mod sim;
mod spare;
pub mod suite;

pub use aligned::{ALIGN, AlignedBuf, round_up};
pub use backoff::{Backoff, Retries, retry};
pub use clock::{Clock, ManualClock, SystemClock};
pub use drive_call::{DriveCall, has_hung_drive, wait_for_drives};
pub use drive_io::{DriveIo, FileId, IoFuture, MAX_NAME_BYTES, Space};
pub use mutant::Mutant;
pub use priority::Priority;
pub use random::{Randomness, SeededRandom, SystemRandom};
pub use replace_file::{DEFAULT_MODE, replace_file, replace_file_via};
pub use shutdown::{expect_runtime_shutdown, is_runtime_shutdown};
