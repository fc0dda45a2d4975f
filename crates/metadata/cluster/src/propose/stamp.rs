use lakeport_env::Clock;
use lakeport_metadata::{ClockGuard, is_future};
use lakeport_types::TimestampMs;
use std::sync::Arc;
use std::time::Duration;

/// How far a stamp may run ahead of the time that has passed since the stamp before it. It is used
/// up by running ahead and comes back as time passes, so that a clock that jumps forward pulls the
/// stamps along at twice the speed of time at most, whatever the number of entries.
const SLACK: Duration = Duration::from_secs(1);

/// Stamps entries for one leadership: never before the cluster time, not much faster than time passes unless the guard
/// says so, and backwards only from the future.
///
/// Stamps of several entries may be equal: entries are ordered by index. (A step of 1 ms for each
/// entry, as first drawn, would let 5,000 entries a second pull the committed time five times too
/// fast, and with it every expiry.)
pub(crate) struct Stamper {
    clock: Arc<dyn Clock>,
    guard: Arc<ClockGuard>,
    last: TimestampMs,
    /// Monotonic time of the last stamp.
    at: Duration,
    slack: Duration,
}

impl Stamper {
    /// Begins a leadership. `applied` is the last stamp of the log; a node that has not seen control state yet has
    /// only its wall clock, which a leader compares with a majority before it begins.
    pub(crate) fn begin(
        clock: Arc<dyn Clock>,
        guard: Arc<ClockGuard>,
        applied: TimestampMs,
    ) -> Self {
        let now = guard.stamp_bounds().map_or(clock.wall(), |bounds| bounds.min);
        let last = applied.max(now);
        let at = clock.monotonic();
        Self { clock, guard, last, at, slack: SLACK }
    }

    pub(crate) fn next(&mut self) -> TimestampMs {
        let now = self.clock.monotonic();
        let elapsed = now.saturating_sub(self.at);
        self.slack = SLACK.min(self.slack + elapsed);
        let expected = self.last.plus(elapsed);
        let limit = expected.plus(self.slack);
        let stamp = self.last.max(self.clock.wall().min(limit));
        let ahead = stamp.0.saturating_sub(expected.0);
        self.slack = self.slack.saturating_sub(Duration::from_millis(ahead));
        self.last = match self.guard.stamp_bounds() {
            Some(bounds) if bounds.may_rewind && is_future(stamp.0, bounds.min) => bounds.min,
            Some(bounds) => stamp.max(bounds.min),
            None => stamp,
        };
        self.at = now;
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::ManualClock;
    use proptest::prelude::*;

    const START: u64 = 1_700_000_000_000;

    fn clock() -> Arc<ManualClock> {
        Arc::new(ManualClock::at(TimestampMs(START)))
    }

    /// A leadership on a node that has not seen control state.
    fn begin(clock: &Arc<ManualClock>, applied: TimestampMs) -> Stamper {
        Stamper::begin(clock.clone(), ClockGuard::new(clock.clone(), applied), applied)
    }

    /// The guard of a node that runs with a recorded time.
    fn recorded(clock: &Arc<ManualClock>) -> Arc<ClockGuard> {
        let guard = ClockGuard::new(clock.clone(), TimestampMs(0));
        guard.observe(Some(guard.checkpoint()));
        guard
    }

    #[test]
    fn an_election_adopts_no_jump() {
        for wall in [START + 86_400_000, START - 86_400_000] {
            let clock = clock();
            let guard = recorded(&clock);
            clock.set_wall(TimestampMs(wall));
            let stamp = Stamper::begin(clock.clone(), guard, TimestampMs(5)).next();
            assert!((START..=START + 1_000).contains(&stamp.0), "{stamp:?}");
        }
    }

    #[test]
    fn a_lasting_jump_is_followed_and_taken_back() {
        let clock = clock();
        let mut stamper = Stamper::begin(clock.clone(), recorded(&clock), TimestampMs(0));
        clock.set_wall(TimestampMs(START + 86_400_000));
        stamper.next();
        clock.advance(ms(60_000));
        assert_eq!(stamper.next(), clock.wall());
        clock.set_wall(TimestampMs(START + 60_000));
        assert_eq!(stamper.next(), clock.wall());
    }

    #[test]
    fn stamps_stay_in_the_future_until_the_cluster_time_is_recorded() {
        let clock = clock();
        let future = TimestampMs(START + 86_400_000);
        let guard = ClockGuard::new(clock.clone(), TimestampMs(0));
        guard.observe(None);
        assert_eq!(Stamper::begin(clock, guard, future).next(), future);
    }

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn follows_a_clock_that_runs_well() {
        let clock = clock();
        let mut stamper = begin(&clock, TimestampMs(0));
        for i in 1..1000 {
            clock.advance(ms(7));
            assert_eq!(stamper.next(), TimestampMs(START + 7 * i));
        }
    }

    #[test]
    fn begins_at_the_log_when_the_clock_is_behind_it() {
        let clock = clock();
        let mut stamper = begin(&clock, TimestampMs(START + 5_000));
        clock.advance(ms(10));
        assert_eq!(stamper.next(), TimestampMs(START + 5_000));
    }

    #[test]
    fn a_jump_forward_is_not_followed_by_many_entries() {
        // 10,000 entries within a second after the clock jumped by a day: the stamps gain the
        // slack and what time gives back, not a second for each entry.
        let clock = clock();
        let mut stamper = begin(&clock, TimestampMs(0));
        clock.set_wall(TimestampMs(START + 86_400_000));
        let mut last = TimestampMs(0);
        for _ in 0..10_000 {
            clock.advance(Duration::from_micros(100));
            last = stamper.next();
        }
        assert!(last.0 <= START + 3_001, "{}", last.0 - START);
        assert!(last.0 >= START + 1_000);
    }

    proptest! {
        #[test]
        fn never_backwards_never_faster_than_twice_time(
            steps in prop::collection::vec((0u64..5_000, -10_000_000i64..10_000_000), 1..200),
        ) {
            let clock = clock();
            let mut stamper = begin(&clock, TimestampMs(0));
            let mut last = TimestampMs(START);
            let mut passed = 0;
            for (advance, jump) in steps {
                clock.advance(ms(advance));
                passed += advance;
                let wall = clock.wall().0.saturating_add_signed(jump);
                clock.set_wall(TimestampMs(wall));
                let stamp = stamper.next();
                prop_assert!(stamp >= last);
                prop_assert!(stamp.0 <= START + 2 * passed + 1_000);
                last = stamp;
            }
        }
    }
}
