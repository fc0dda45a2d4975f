use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The device operations under way, by when they began: how a drive that hangs is noticed while
/// nothing comes back from it.
#[derive(Clone, Default)]
pub(crate) struct UnderWay(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    next: u64,
    begun: BTreeMap<u64, Instant>,
    /// When the oldest operation began that nobody waits for any more. Whoever gave it up, the
    /// device has still not answered; the next answer clears it.
    given_up: Option<Instant>,
}

/// One operation. Dropped without [`IoGuard::answered`] it counts as given up.
pub(crate) struct IoGuard {
    under_way: UnderWay,
    number: u64,
}

impl UnderWay {
    pub(crate) fn begin(&self, now: Instant) -> IoGuard {
        let mut state = self.0.lock();
        let number = state.next;
        state.next += 1;
        state.begun.insert(number, now);
        IoGuard { under_way: self.clone(), number }
    }

    /// For how long the device has owed the oldest answer; `None` when it owes none.
    pub(crate) fn longest(&self, now: Instant) -> Option<Duration> {
        let state = self.0.lock();
        // In order of their numbers, which is that of their beginnings, or nearly.
        let oldest = state.begun.values().next().copied();
        let oldest = [oldest, state.given_up].into_iter().flatten().min();
        oldest.map(|begun| now.saturating_duration_since(begun))
    }
}

impl IoGuard {
    /// The device answered, well or not.
    pub(crate) fn answered(self) {
        let mut state = self.under_way.0.lock();
        state.begun.remove(&self.number);
        state.given_up = None;
    }
}

impl Drop for IoGuard {
    fn drop(&mut self) {
        let mut state = self.under_way.0.lock();
        if let Some(begun) = state.begun.remove(&self.number) {
            let before = state.given_up.unwrap_or(begun);
            state.given_up = Some(before.min(begun));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests have deadlines. A drive that hangs would look well between two of them if what
    /// they gave up were forgotten.
    #[test]
    fn what_is_given_up_still_counts_until_the_device_answers() {
        let second = |n| Duration::from_secs(n);
        let start = Instant::now();
        let under_way = UnderWay::default();
        assert_eq!(under_way.longest(start), None);
        let first = under_way.begin(start);
        let other = under_way.begin(start + second(1));
        assert_eq!(under_way.longest(start + second(3)), Some(second(3)));
        drop(first);
        assert_eq!(under_way.longest(start + second(4)), Some(second(4)));
        drop(other);
        assert_eq!(under_way.longest(start + second(5)), Some(second(5)));
        under_way.begin(start + second(6)).answered();
        assert_eq!(under_way.longest(start + second(7)), None);
    }
}
