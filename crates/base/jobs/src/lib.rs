//! The runner of a node's background jobs.
//!
//! A job is a named task that lasts as long as its component. A [`JobSet`] starts jobs and stops them together. Each does
//! its work in rounds, through its [`Job`], and the [`Runner`] reports the [`Status`] of all of them, and the [`Gauges`]
//! that they have measured.
//!
//! | Started with | After a panic | When it returns |
//! | --- | --- | --- |
//! | [`JobSet::every`], [`JobSet::spawn`] | restarted | restarted |
//! | [`JobSet::spawn_finite`] | restarted | finished |
//! | [`JobSet::spawn_essential`] | the process exits | finished |
//!
//! A restart calls the job's function again, so its local state is new. State that outlives the function must be valid at
//! every `.await`, or be released by a guard.
//!
//! **Invariant:** no job ends unnoticed, and only a round that ran to its end, or a lack of work, counts as a success.

mod gauges;
mod job;
mod runner;
mod status;

pub use gauges::Gauges;
pub use job::{Failure, Job, Round, catch_panic};
pub use runner::{JobSet, Runner};
pub use status::{State, Status};
