//! Maintenance over drives in memory: what is replaced is written again, what nobody can tell is never
//! called healthy, and garbage goes in time.

#![allow(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "helpers of a test binary"
)]

mod damage;
mod garbage;
mod hooked;
mod late_commit;
mod looks;
mod moves;
mod planner;
mod refill;
mod replaced;
mod restripe;
mod shared_passes;
mod watched;
mod whole;
mod world;
