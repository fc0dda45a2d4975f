use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// The snapshots of a group that are being sent. The log after each is kept, or the follower would
/// need another snapshot as soon as it has this one.
#[derive(Default)]
pub(crate) struct LogHolds(Mutex<Vec<Weak<u64>>>);

impl LogHolds {
    /// Asks to keep the entries after `index` until the result is dropped.
    pub(crate) fn hold(&self, index: u64) -> Arc<u64> {
        let hold = Arc::new(index);
        self.0.lock().push(Arc::downgrade(&hold));
        hold
    }

    pub(crate) fn indexes(&self) -> Vec<u64> {
        let mut holds = self.0.lock();
        holds.retain(|hold| hold.strong_count() > 0);
        holds.iter().filter_map(Weak::upgrade).map(|index| *index).collect()
    }
}
