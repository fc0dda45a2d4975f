use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The time, as told to the store. Safety never rests on the wall clock.
pub trait Clock: Send + Sync + 'static {
    /// Wall-clock time. May jump.
    fn wall(&self) -> TimestampMs;

    /// Time since some fixed moment; never goes back, and counts while the machine sleeps where
    /// the platform can tell (CLOCK_BOOTTIME).
    fn monotonic(&self) -> Duration;
}

/// The machine's clocks.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock {
    origin: Duration,
}

impl SystemClock {
    /// The machine's clocks; the monotonic one counts from now.
    pub fn new() -> Self {
        Self { origin: since_boot() }
    }
}

/// Counts while the machine sleeps: what was confirmed before is old when it wakes.
fn since_boot() -> Duration {
    let now = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or_default())
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn wall(&self) -> TimestampMs {
        #[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
        let now = std::time::SystemTime::now();
        let since = now.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        TimestampMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }

    fn monotonic(&self) -> Duration {
        since_boot().saturating_sub(self.origin)
    }
}

#[derive(Debug, Default)]
pub struct ManualClock {
    state: Mutex<(TimestampMs, Duration)>,
}

impl ManualClock {
    pub fn at(wall: TimestampMs) -> Self {
        Self { state: Mutex::new((wall, Duration::ZERO)) }
    }

    /// Lets time pass on both clocks.
    pub fn advance(&self, d: Duration) {
        let mut state = self.state.lock();
        state.0 = state.0.plus(d);
        state.1 += d;
    }

    /// Sets the wall clock alone.
    pub fn set_wall(&self, wall: TimestampMs) {
        self.state.lock().0 = wall;
    }
}

impl Clock for ManualClock {
    fn wall(&self) -> TimestampMs {
        self.state.lock().0
    }

    fn monotonic(&self) -> Duration {
        self.state.lock().1
    }
}
