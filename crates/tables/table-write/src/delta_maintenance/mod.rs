//! Maintenance of Delta tables, when their owner asks for it: small files become large ones, checkpoints are
//! written, and files that no version needs any more are deleted.
//!
//! [`DeltaMaintenance`] works on one table, as a client of its store: it reads as everybody does, and writes by a
//! [`TableStore`]. A worker task reads old data files in ranges and encodes the new one, which waits for its upload in an
//! encrypted temporary file, so memory does not grow with them. New files take the encryption of their inputs.
//!
//! **Invariant:** a table changes by one conditional put of an entry whose files are all there; what goes
//! wrong before leaves files that nobody needs. No file is deleted that the last version has, that the log
//! remembers within the retention, or that is younger than it; and none that somebody may be about to commit,
//! unless the owner knows that nobody is.

mod blockers;
mod checkpoint;
mod columns;
mod compact;
mod error;
mod merge;
mod needed;
mod plan;
mod read;
mod refusals;
mod rewrite;
mod scheduled;
mod vacuum;

pub use checkpoint::Checkpointed;
pub use compact::{Compacted, SkippedFile};
pub use error::MaintenanceError;
pub(crate) use merge::Merge;
pub use plan::CompactionPlan;
pub use read::FileReader;
pub use scheduled::ScheduledRun;
pub use vacuum::{COMMIT_TIME, Garbage, GarbageFile};

use lakeport_env::{Clock, Randomness, SystemRandom};
use lakeport_table_read::{LocalFile, Settings, TableReader, TableRef, TableStore};
use lakeport_types::TimestampMs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use uuid::Uuid;

/// Files that are written at a time: each takes a row group of memory, and a core when its old ones come
/// fast enough.
const FILES_AT_ONCE: usize = 4;
/// Threads that may wait: one for each of these files, and some to read the log.
const THREADS: usize = FILES_AT_ONCE + 2;
/// Time limit of one step: a scan of the log, a checkpoint, or one new data file.
const STEP_DEADLINE: Duration = Duration::from_secs(3600);

/// The time of maintenance (docs/internals/adr/0020-guarded-time.md). Its wall clock dates commits
/// and records, and never decides that something has expired.
pub trait GuardedClock: Clock {
    /// The time by which files and tombstones expire. It may be early, but must not be late. The
    /// error says why the clock is in doubt, with a remedy.
    fn guarded_time(&self) -> Result<TimestampMs, String>;
}

/// Maintenance of one Delta table.
pub struct DeltaMaintenance {
    reader: Arc<TableReader>,
    store: Arc<dyn TableStore>,
    table: TableRef,
    clock: Arc<dyn GuardedClock>,
    scratch: PathBuf,
    files_at_once: usize,
}

impl DeltaMaintenance {
    /// Nothing is read yet. `scratch` is a folder for anonymous temporary files, as large as the new data files.
    /// Reads run on the runtime of `handle`, a multi-threaded one.
    pub fn new(
        store: Arc<dyn TableStore>,
        table: TableRef,
        clock: Arc<dyn GuardedClock>,
        scratch: PathBuf,
        handle: Handle,
    ) -> io::Result<Self> {
        let settings = Settings { threads: THREADS, ..Settings::default() };
        Ok(Self {
            reader: TableReader::new(Arc::clone(&store), settings, handle)?,
            store,
            table,
            clock,
            scratch,
            files_at_once: FILES_AT_ONCE,
        })
    }

    fn guarded_time(&self) -> Result<TimestampMs, MaintenanceError> {
        self.clock.guarded_time().map_err(|why| MaintenanceError::ClockInDoubt { why })
    }
}

fn temporary_file(scratch: &Path) -> Result<LocalFile, MaintenanceError> {
    LocalFile::anonymous(scratch).map_err(|error| MaintenanceError::local(scratch, error))
}

fn new_id() -> Uuid {
    Uuid::from_bytes(SystemRandom.uuid_bytes())
}
