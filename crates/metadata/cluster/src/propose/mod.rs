//! Proposals: commands gathered into entries, stamped, and handed to Raft.
//!
//! A bounded queue in front, one task behind it for each group. A command waits in the queue until
//! the group leads here and an entry may go; what waits meanwhile shares the next entry, each
//! command with its own outcome. A command that ran out of time in the queue was certainly not
//! applied; one that was handed to Raft has an outcome nobody knows until it comes. One that the store
//! has no space for is refused in front of the queue.

mod admission;
mod barrier;
mod batcher;
mod proposals;
mod stamp;

#[cfg(test)]
pub(crate) use admission::index_command_grows;
pub(crate) use admission::{check_space, command_grows};
pub(crate) use barrier::WriteBarrier;
pub(crate) use batcher::Batcher;
pub(crate) use proposals::Proposals;
pub(crate) use stamp::Stamper;
