//! Flow control for shard data. Design: `docs/internals/adr/0027-flow-control.md`.

mod limit;
mod peer;
mod stopwatch;
#[cfg(test)]
mod tests;
mod window;

pub use stopwatch::Stopwatch;
pub(crate) use window::{Direction, Window};

use std::time::Duration;

/// How long a new client request can expect to wait for the links to other nodes. Background work and the queue of an
/// unusually slow peer do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueDelay {
    pub reads: Duration,
    pub writes: Duration,
}
