use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A flush that takes longer is slow: many times what a drive needs, and more than a busy one does.
const SLOW_FLUSH: Duration = Duration::from_millis(100);

/// So many of them in a row are no accident.
const SLOW_IN_ROW: u32 = 3;

/// A round that takes this long hangs. Leadership moves before the store gives up on the drive.
const STALLED_AFTER: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct LogPace {
    round_began: Mutex<Option<Instant>>,
    slow_in_row: AtomicU32,
    /// The least that one of these took, in milliseconds.
    least_ms: AtomicU64,
}

impl LogPace {
    pub(super) fn begin_round(&self) {
        *self.round_began.lock() = Some(Instant::now());
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.round_began.lock().is_some_and(|at| at.elapsed() >= STALLED_AFTER)
    }

    /// Learns what a round took, from its first request to the flush. Only the thread that writes does this.
    pub(super) fn record(&self, took: Duration) {
        *self.round_began.lock() = None;
        if took < SLOW_FLUSH {
            self.slow_in_row.store(0, Ordering::Relaxed);
            return;
        }
        let took = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let least = match self.slow_in_row.load(Ordering::Relaxed) {
            0 => took,
            _ => took.min(self.least_ms.load(Ordering::Relaxed)),
        };
        self.least_ms.store(least, Ordering::Relaxed);
        self.slow_in_row.fetch_add(1, Ordering::Relaxed);
    }

    /// What a round takes at least, when the last ones were all slow.
    pub(super) fn slow_flush(&self) -> Option<Duration> {
        let is_slow = self.slow_in_row.load(Ordering::Relaxed) >= SLOW_IN_ROW;
        is_slow.then(|| Duration::from_millis(self.least_ms.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_slow_by_several_flushes_in_a_row() {
        let pace = LogPace::default();
        let check = |ms: u64, least_ms: Option<u64>| {
            pace.record(Duration::from_millis(ms));
            let expected = least_ms.map(Duration::from_millis);
            assert_eq!(pace.slow_flush(), expected, "{ms}");
        };
        check(500, None);
        check(500, None);
        check(5, None);
        check(600, None);
        check(300, None);
        check(2_000, Some(300));
        check(100, Some(100));
        check(5, None);
    }
}
