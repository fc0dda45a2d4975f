//! A token bucket whose rate may change at any time.

use std::time::Duration;
use tokio::time::Instant;

/// Holds one second's worth, and at least one unit. It may be overdrawn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bucket {
    level: f64,
    rate: f64,
    /// `None` before the first use, when it is full.
    filled: Option<Instant>,
}

impl Bucket {
    /// The time until `cost` is available at `rate` per second. A rate of 0 is unlimited.
    pub(super) fn wait(&mut self, cost: f64, rate: f64, now: Instant) -> Duration {
        if rate == 0.0 {
            *self = Self::default();
            return Duration::ZERO;
        }
        let level = self.filled.map_or(f64::INFINITY, |filled| {
            // A deficit keeps its duration when the rate changes.
            let level = if self.level < 0.0 { self.level * rate / self.rate } else { self.level };
            level + now.saturating_duration_since(filled).as_secs_f64() * rate
        });
        *self = Self { level: level.min(rate.max(1.0)), rate, filled: Some(now) };
        Duration::try_from_secs_f64((cost - self.level) / rate).unwrap_or_default()
    }

    /// Takes `cost`, after [`Self::wait`].
    pub(super) fn take(&mut self, cost: f64) {
        self.level -= cost;
    }
}
