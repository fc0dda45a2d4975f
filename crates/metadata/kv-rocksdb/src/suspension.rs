//! A database whose write met `ENOSPC`.
//!
//! RocksDB then refuses all writes, and tries every five seconds to resume: it flushes the
//! memtables and starts a new log, so that the torn record is never read.

use crate::space::SpaceWatch;
use lakeport_kv::Headroom;
use parking_lot::Mutex;
use rocksdb::{DB, WriteBatch};

/// A database that refuses this many probes although it has room will not resume: RocksDB gives up
/// when it could not create a log file.
const PROBES_MAX: u32 = 60;

/// Whether RocksDB resumes after this error, and has certainly not applied the write. Not so after
/// a failed sync of the log, which holds the record, nor after an error in the MANIFEST, which may
/// come when the batch is in the memtable.
pub(crate) fn is_resumable(error: &str) -> bool {
    const NO_SPACE: &str = ": No space left on device";
    let Some(what) = error.strip_suffix(NO_SPACE) else {
        return false;
    };
    let is_append = |verb| what.contains(&format!("{NO_SPACE}: {verb}: "));
    let extension = what.rsplit('.').next();
    extension == Some("sst") || extension == Some("log") && is_append("While appending to file")
}

#[derive(Default)]
pub(crate) struct Suspension {
    /// While suspended: the probes that failed although there was room.
    probes: Mutex<Option<u32>>,
}

impl Suspension {
    pub(crate) fn is_on(&self) -> bool {
        self.probes.lock().is_some()
    }

    /// Returns whether it is news.
    pub(crate) fn begin(&self) -> bool {
        let mut probes = self.probes.lock();
        let is_new = probes.is_none();
        probes.get_or_insert(0);
        is_new
    }

    /// Ends the suspension if the database takes writes again. Fails if it never will.
    pub(crate) fn probe(&self, db: &DB, space: &SpaceWatch, store: &str) -> Result<(), String> {
        if !self.is_on() {
            return Ok(());
        }
        let Err(error) = db.write(WriteBatch::default()) else {
            *self.probes.lock() = None;
            tracing::info!(%store, "the store has space again and accepts writes");
            return Ok(());
        };
        let mut probes = self.probes.lock();
        let failed = if space.headroom() >= Headroom::Low { probes.unwrap_or(0) + 1 } else { 0 };
        *probes = Some(failed);
        if is_resumable(error.as_ref()) && failed < PROBES_MAX {
            Ok(())
        } else {
            Err(error.into_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_left_the_batch_out_are_resumable() {
        let full = "No space left on device";
        for (what, expected) in [
            ("While appending to file: /d.1/000004.log", true),
            ("While appending to file: /d/000009.sst", true),
            ("While open a file for appending: /d/000009.sst", true),
            ("While open a file for appending: /d/000010.log", false),
            ("While fdatasync: /d/000004.log", false),
            ("While appending to file: /d.log/MANIFEST-000005", false),
        ] {
            let error = format!("IO error: {full}: {what}: {full}");
            assert_eq!(is_resumable(&error), expected, "{what}");
        }
        let broken = "IO error: While appending to file: /d/000004.log: Input/output error";
        assert!(!is_resumable(broken));
    }
}
