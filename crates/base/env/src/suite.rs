//! The conformance suite of [`DriveIo`]: one set of functions that every implementation passes.
//!
//! Each function takes a factory of empty drives and panics with the broken rule. Together they
//! state the contract of the trait in code: names, bytes, flights of operations and futures that
//! nobody waits for. What a power cut leaves is not tested here; only a simulated drive can show it.
//!
//! [`drive_io_suite!`](crate::drive_io_suite) turns them into one test each.

mod bytes;
mod flights;
mod names;
mod pattern;

pub use bytes::{
    buffer_comes_back_as_it_was, empty_transfer_is_a_success, new_file_reads_as_zeroes,
    punched_range_reads_as_zeroes, read_past_end_is_unexpected_eof, reads_what_was_written,
    two_handles_see_one_file, unaligned_is_refused, write_past_end_is_refused,
};
pub use flights::{
    close_waits_for_operations, dropped_open_leaves_nothing_behind,
    dropped_reads_keep_their_memory, dropped_writes_still_happen, many_operations_at_once,
    many_syncs_at_once,
};
pub use names::{
    bad_length_is_refused, bad_name_is_refused, closed_file_is_refused, name_in_use_is_refused,
    names_come_and_go, racing_creates_have_one_winner, space_is_sane, too_large_is_storage_full,
};

use crate::{AlignedBuf, DriveIo, FileId};
use std::any::Any;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long one function may take before the drive counts as hanging: far above what a loaded
/// machine needs, so that only a lost completion gets there.
const HANGING_AFTER: Duration = Duration::from_secs(120);

/// An empty drive under test.
pub struct Subject {
    pub io: Arc<dyn DriveIo>,
    // After `io`, so that a directory goes after its drive.
    _keep: Box<dyn Any + Send>,
}

impl Subject {
    pub fn new(io: Arc<dyn DriveIo>) -> Self {
        Self::keeping(io, ())
    }

    /// A drive, and what must live as long (a temporary directory).
    pub fn keeping(io: Arc<dyn DriveIo>, keep: impl Any + Send) -> Self {
        Self { io, _keep: Box::new(keep) }
    }
}

/// Runs one function of the suite, and panics when it hangs.
pub async fn within_limit(test: impl Future<Output = ()>) {
    tokio::time::timeout(HANGING_AFTER, test).await.expect("an operation never completed");
}

/// One `#[tokio::test]` for each function of the suite and each backend.
///
/// Takes backends: a name, and a factory `fn() -> Subject` that gives an empty drive each time. Each
/// function gets a module with a test for each backend, so that its code is compiled once for all of
/// them. The calling crate needs tokio with macros.
#[macro_export]
macro_rules! drive_io_suite {
    (@function $name:ident { $($backend:ident: $make:expr),* }) => {
        mod $name {
            $(
                #[tokio::test]
                async fn $backend() {
                    $crate::suite::within_limit($crate::suite::$name(&$make)).await;
                }
            )*
        }
    };
    (@functions $backends:tt $($name:ident)*) => {
        $( $crate::drive_io_suite!(@function $name $backends); )*
    };
    ($($backend:ident: $make:expr),* $(,)?) => {
        $crate::drive_io_suite!(@functions { $($backend: $make),* }
            names_come_and_go
            name_in_use_is_refused
            racing_creates_have_one_winner
            bad_name_is_refused
            bad_length_is_refused
            closed_file_is_refused
            too_large_is_storage_full
            space_is_sane
            new_file_reads_as_zeroes
            reads_what_was_written
            two_handles_see_one_file
            buffer_comes_back_as_it_was
            empty_transfer_is_a_success
            read_past_end_is_unexpected_eof
            write_past_end_is_refused
            unaligned_is_refused
            punched_range_reads_as_zeroes
            many_operations_at_once
            many_syncs_at_once
            close_waits_for_operations
            dropped_writes_still_happen
            dropped_reads_keep_their_memory
            dropped_open_leaves_nothing_behind
        );
    };
}

fn kind<T>(result: io::Result<T>) -> io::ErrorKind {
    result.err().expect("must be refused").kind()
}

async fn write(io: &Arc<dyn DriveIo>, file: FileId, offset: u64, buf: AlignedBuf) {
    io.write_at(file, offset, buf).await.0.expect("write");
}

async fn read(io: &Arc<dyn DriveIo>, file: FileId, offset: u64, len: usize) -> AlignedBuf {
    let (result, buf) = io.read_at(file, offset, AlignedBuf::zeroed(len)).await;
    result.expect("read");
    buf
}
