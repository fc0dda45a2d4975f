//! Automatic rebuilds: decides which drives are given up after an outage, and which are readmitted
//! when they return.
//!
//! Giving up a drive makes the same state change as `lakeport admin drive lost`, and readmitting it
//! the same as `drive keep`. The move planner does the rest. A node is never declared lost: its
//! drives are given up but it stays a member, so that it can return without an operator.

mod decide;
mod feasible;
mod holds;
mod routes;
mod step;
#[cfg(test)]
mod tests;
mod timers;

pub use decide::{Decision, Facts, Rules, Wait, decide, given_up_notices};
pub use feasible::replacement_advice;
pub(super) use routes::routes;
pub use step::{Step, Target};
pub use timers::{Probes, Timers};

use std::time::Duration;

/// Formats a duration for messages, rounding up.
pub(crate) fn print_duration(duration: Duration) -> String {
    match duration.as_millis().div_ceil(1_000) {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3_600)),
    }
}
