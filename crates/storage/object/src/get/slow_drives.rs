use super::breaker::{Breaker, Outcome};
use lakeport_types::DriveId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Reads of drives on trial that are under way together: a megabyte each, and no load to speak of for a drive that has
/// recovered. Writes go there anyway.
const TRIALS_AT_ONCE: usize = 8;

/// Weight of one read in the share of late ones: about the last two hundred count.
const WEIGHT: f32 = 1.0 / 128.0;

/// Drives that this node reads around, because others have rebuilt the bytes before they answer, or writes
/// around, because others have flushed theirs long before. What is slow may also be the way there, or the node.
pub(crate) struct SlowDrives {
    /// What they are slow at, for the log and the metric.
    at: &'static str,
    state: Mutex<State>,
    trials: Arc<Semaphore>,
}

#[derive(Default)]
struct State {
    /// Only drives that were late at some time.
    breakers: HashMap<DriveId, Breaker>,
    /// Share of late reads, those of all drives together.
    usual: f32,
}

impl SlowDrives {
    /// Trusts every drive. `at` is `read` or `write`.
    pub(crate) fn new(at: &'static str) -> Self {
        Self { at, state: Mutex::default(), trials: Arc::new(Semaphore::new(TRIALS_AT_ONCE)) }
    }

    pub(crate) fn is_shunned(&self, drive: DriveId) -> bool {
        let state = self.state.lock();
        state.breakers.get(&drive).is_some_and(Breaker::is_shunned)
    }

    /// The drives that others are to be asked before, and whether it is too early to try them out again.
    pub(crate) fn shunned(&self) -> HashMap<DriveId, bool> {
        let now = Instant::now();
        let state = self.state.lock();
        let shunned = state.breakers.iter().filter(|(_, b)| b.is_shunned());
        shunned.map(|(drive, breaker)| (*drive, breaker.is_left_alone(now))).collect()
    }

    /// The right to try a drive out, when it is time to.
    pub(crate) fn try_out(&self, drive: DriveId) -> Option<OwnedSemaphorePermit> {
        let is_due = {
            let mut state = self.state.lock();
            let breaker = state.breakers.get_mut(&drive)?;
            breaker.is_on_trial(Instant::now())
        };
        let trials = is_due.then(|| Arc::clone(&self.trials))?;
        trials.try_acquire_owned().ok()
    }

    /// Learns from a read or write that began at `began`: whether it was `late`, which means that the others had
    /// the bytes rebuilt first, or had flushed theirs long before. `apart` is how long it may usually take.
    pub(crate) fn learn(&self, drive: DriveId, began: Instant, late: bool, apart: Duration) {
        let mut state = self.state.lock();
        let state = &mut *state;
        state.usual += WEIGHT * (f32::from(u8::from(late)) - state.usual);
        let breaker = if late {
            state.breakers.entry(drive).or_default()
        } else {
            match state.breakers.get_mut(&drive) {
                Some(breaker) => breaker,
                None => return,
            }
        };
        let before = breaker.is_shunned();
        breaker.learn(Outcome { began, late }, state.usual, apart, Instant::now());
        let is_shunned = breaker.is_shunned();
        if before == is_shunned {
            return;
        }
        if is_shunned {
            metrics::counter!("lakeport_object_slow_drives_total", "op" => self.at).increment(1);
            tracing::warn!(%drive, op = self.at, "a drive is much slower than the others; bypassing it");
        } else {
            tracing::info!(%drive, op = self.at, "a slow drive has recovered")
        }
    }
}
