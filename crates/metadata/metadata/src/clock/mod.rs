//! The guarded cluster time, which every irreversible action uses (`docs/internals/adr/0020-guarded-time.md`).
//!
//! It advances with the monotonic clock, and follows the wall clock only while the two agree. The control leader
//! records it, so that it outlasts restarts and elections.
//!
//! **Invariants:** without a recorded decision it never advances faster than twice the elapsed time, apart from one step
//! of at most [`STEP_MAX`] at a start. No decision ends the compliance retention of an existing version.

mod guard;
#[cfg(test)]
mod tests;

pub use guard::{ClockGuard, ClockStatus, StampBounds};

use lakeport_proto::index::{ClusterTime, ObjectLock, RetentionMode};
use lakeport_types::TimestampMs;
use std::time::Duration;

/// Clocks that differ by more disagree. Time synchronisation makes smaller steps.
pub const STEP_MAX: Duration = Duration::from_millis(STEP_MAX_MS);
pub(crate) const STEP_MAX_MS: u64 = 5 * 60 * 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockPaused {
    /// The wall clock jumped forward, or the store was off for long.
    #[error(
        "the clock is {} ahead of the cluster time, so expiry and cleanup are paused: correct the clock, or run \
         `lakeport admin clock confirm` if it is right",
        rounded(*.0)
    )]
    Ahead(Duration),
    /// The wall clock jumped back, or the store has run with a clock that was ahead.
    #[error(
        "the clock is {} behind the cluster time, so expiry and cleanup are paused: correct the clock, or run \
         `lakeport admin clock confirm` and `lakeport admin clock repair` if it is right",
        rounded(*.0)
    )]
    Behind(Duration),
    /// Most voters have another time.
    #[error(
        "this node's clock differs from those of most nodes by {}, so its expiry and cleanup are paused: correct the \
         clocks",
        rounded(*.0)
    )]
    Disputed(Duration),
    #[error("the cluster time is not known")]
    Unknown,
}

fn rounded(duration: Duration) -> String {
    let minutes = (duration.as_secs() + 30) / 60;
    match minutes {
        0..120 => format!("{minutes} minutes"),
        120..2_880 => format!("{} hours", (minutes + 30) / 60),
        _ => format!("{} days", (minutes + 720) / 1_440),
    }
}

/// Whether a stored time is further ahead than two clocks that agree with the cluster can differ: a wrong clock wrote it.
pub fn is_future(stored_ms: u64, now: TimestampMs) -> bool {
    stored_ms > now.0.saturating_add(2 * STEP_MAX_MS)
}

/// The time of a log after an entry. It goes back only from the future, when a leader whose clock is trusted says so.
pub fn next_stamp(last: TimestampMs, stamp: TimestampMs) -> TimestampMs {
    if is_future(last.0, stamp) { stamp } else { last.max(stamp) }
}

/// The time by which the retention of a version ends.
pub(crate) fn retention_time(time: &ClusterTime, lock: &ObjectLock, modified_ms: u64) -> u64 {
    if lock.mode() != RetentionMode::Compliance {
        return time.now_ms;
    }
    // A version dated after the end of its own retention has a wrong date, and may be of any age.
    let is_misdated = modified_ms > lock.retain_until_ms;
    let delays = time.delays.iter();
    let delays = delays.filter(|delay| is_misdated || modified_ms < delay.before_ms);
    delays.fold(time.now_ms, |now, delay| now.saturating_sub(delay.delay_ms))
}
