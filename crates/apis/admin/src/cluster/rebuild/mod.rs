//! Automatic rebuilds: which drives are given up after an outage, and which are readmitted when they return.
//!
//! Giving up is the state change of `lakeport admin drive lost`, and readmitting that of `drive keep`. The move planner does
//! the rest. A node is never declared lost: its drives are given up, and it stays a member, so it can return unattended.

mod decide;
mod feasible;
mod holds;
mod routes;
mod step;
#[cfg(test)]
mod tests;
mod timers;

pub use decide::{Decision, Facts, Rules, Wait, decide, given_up_notices};
pub(super) use routes::routes;
pub use step::{Step, Target};
pub use timers::{Probes, Timers};

use std::time::Duration;

/// A duration for messages, rounded up.
fn print_duration(duration: Duration) -> String {
    match duration.as_millis().div_ceil(1_000) {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3_600)),
    }
}
