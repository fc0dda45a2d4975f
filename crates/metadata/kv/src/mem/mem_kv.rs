use super::crash_log::CrashLog;
use super::rows::{LiveRows, SnapshotRows};
use super::versions::Versions;
use crate::{Durability, Error, Family, Kv, Rows, WriteBatch};
use parking_lot::Mutex;
use std::sync::Arc;

/// A store in memory. Cloning gives another handle to the same rows. Families need no opening.
///
/// # Durability
/// Nothing outlives the process. A store made by [`MemKv::with_crashes`] knows what would have.
#[derive(Clone, Debug, Default)]
pub struct MemKv {
    pub(super) shared: Arc<Shared>,
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) versions: Versions,
    crash_log: Option<CrashLog>,
    failed: Option<&'static str>,
}

impl MemKv {
    /// Returns an empty store that never crashes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an empty store that can [`MemKv::crash`].
    pub fn with_crashes() -> Self {
        Self::from_durable(Versions::default())
    }

    /// Ends this store as a power cut would, and returns what the next start finds: all that a
    /// `Synced` write or a flush made durable, and none of the later `Buffered` batches. This
    /// store and every view of it fail from now on.
    ///
    /// # Panics
    /// When the store was not made by [`MemKv::with_crashes`] or by a crash.
    pub fn crash(&self) -> MemKv {
        self.crash_keeping(0)
    }

    /// As [`MemKv::crash`], but the first `kept` of the batches that were not yet durable survive:
    /// a power cut may leave any number of them, in order.
    ///
    /// # Panics
    /// As [`MemKv::crash`].
    pub fn crash_keeping(&self, kept: usize) -> MemKv {
        let mut state = self.shared.state.lock();
        let log = state.crash_log.as_mut();
        let durable = log.expect("crashes are switched on").crash(kept);
        state.failed = Some("crashed");
        Self::from_durable(durable)
    }

    /// Returns how many batches a crash now may take.
    pub fn n_buffered(&self) -> usize {
        let state = self.shared.state.lock();
        state.crash_log.as_ref().map_or(0, CrashLog::n_buffered)
    }

    /// Makes this store fail for ever, as if its drive had died.
    pub fn fail(&self) {
        self.shared.state.lock().failed = Some("failed by a test");
    }

    fn from_durable(durable: Versions) -> Self {
        let mut log = CrashLog::default();
        let mut state = State { versions: Versions::default(), crash_log: None, failed: None };
        let rows = durable.into_batch();
        state.versions.apply(&rows);
        log.buffer(&rows);
        log.sync();
        state.crash_log = Some(log);
        let state = Mutex::new(state);
        Self { shared: Arc::new(Shared { state }) }
    }
}

impl Shared {
    /// Runs `read` on the rows, unless the store has failed.
    pub(super) fn with<T>(&self, read: impl FnOnce(&mut Versions) -> T) -> Result<T, Error> {
        let mut state = self.state.lock();
        state.check()?;
        Ok(read(&mut state.versions))
    }

    pub(super) fn release(&self, sequence: u64) {
        self.state.lock().versions.release(sequence);
    }
}

impl State {
    fn check(&self) -> Result<(), Error> {
        match self.failed {
            None => Ok(()),
            Some(reason) => Err(Error::Failed { store: "memory".into(), reason: reason.into() }),
        }
    }
}

impl Kv for MemKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        Arc::new(LiveRows::new(self.shared.clone(), family))
    }

    fn is_in_memory(&self) -> bool {
        true
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        Ok(Arc::new(SnapshotRows::new(self.shared.clone(), family)?))
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        batch.check_size()?;
        let mut state = self.shared.state.lock();
        state.check()?;
        state.versions.apply(&batch);
        if let Some(log) = &mut state.crash_log {
            log.buffer(&batch);
            if durability == Durability::Synced {
                log.sync();
            }
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), Error> {
        let mut state = self.shared.state.lock();
        state.check()?;
        if let Some(log) = &mut state.crash_log {
            log.sync();
        }
        Ok(())
    }
}
