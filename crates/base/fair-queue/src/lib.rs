//! Shares a scarce resource, such as download slots, rewrites or memory, fairly between recipients, users and the node's own
//! work. `docs/internals/adr/0045-fair-queue.md` has the reasons.
//!
//! **Invariant:** no party holds more than the capacity, so one party can never keep another from the reserve.

mod party;
mod queue;
mod schedule;
#[cfg(test)]
mod tests;

pub use party::Party;
pub use queue::{FairQueue, Permit};
