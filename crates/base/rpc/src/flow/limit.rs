//! The number of bytes that may be in flight, adapted to the delay of transfers.

use super::window::Direction;
use std::time::Duration;
use tokio::time::Instant;

/// The time on the link that a limit aims for: many round trips of a data centre, and half of Raft's heartbeat interval.
pub(super) const TARGET: Duration = Duration::from_millis(100);
/// More than [`TARGET`] at 100 Gbit/s.
const BYTES_MAX: u64 = 2 << 30;
/// A limit that was not used for this long says nothing about the link any more.
const IDLE_RESTART: Duration = Duration::from_secs(5);

pub(super) struct Limit {
    pub(super) bytes: u64,
    pub(super) in_flight: u64,
    /// The bytes of all completed transfers.
    pub(super) delivered: u64,
    initial: u64,
    least: u64,
    used: Instant,
}

impl Limit {
    pub(super) fn new(initial: u64, direction: Direction) -> Self {
        let least = match direction {
            // Two blocks, so that the round trips of small reads overlap.
            Direction::Read => 128 * 1024,
            // Busy CPUs delay transfers too, and small writes must still share flushes and pings then.
            Direction::Write => initial / 4,
        };
        Self { bytes: initial, in_flight: 0, delivered: 0, initial, least, used: Instant::now() }
    }

    /// The last transfer may exceed the limit, so one of any size fits.
    pub(super) fn has_room(&self) -> bool {
        self.in_flight < self.bytes
    }

    pub(super) fn take(&mut self, bytes: u64, now: Instant) {
        if self.in_flight == 0 && now - self.used > IDLE_RESTART {
            self.bytes = self.initial;
        }
        self.in_flight += bytes;
        self.used = now;
    }

    pub(super) fn release(&mut self, bytes: u64, now: Instant) {
        self.in_flight -= bytes;
        self.used = now;
    }

    /// Learns from a transfer that is not yet released. `delivered_before` is [`Self::delivered`] at its start.
    ///
    /// The limit never falls below what all transfers together delivered in [`TARGET`], so a few slow ones among many
    /// fast ones cost no throughput. It grows only while it is used.
    pub(super) fn adapt(&mut self, bytes: u64, delivered_before: u64, delay: Duration) {
        if delay > TARGET {
            let delivered = u128::from(self.delivered - delivered_before);
            let fitting = delivered * TARGET.as_micros() / delay.as_micros();
            let fitting = u64::try_from(fitting).unwrap_or(u64::MAX);
            self.bytes = fitting.clamp(self.bytes / 2, self.bytes).max(self.least);
        } else if self.in_flight >= self.bytes / 2 {
            let step = if delay < TARGET / 2 { bytes } else { bytes / 8 };
            self.bytes = (self.bytes + step).min(BYTES_MAX);
        }
    }
}
