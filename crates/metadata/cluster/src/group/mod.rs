//! One Raft group as it runs on this node.

mod capacity;
mod clocks;
mod leadership;
mod members;
mod raft_group;
mod read_index;
mod retention;
mod timers;
mod witnesses;

pub use capacity::Capacity;
pub(crate) use capacity::OtherVoters;
pub(crate) use leadership::Leadership;
pub(crate) use members::MemberAck;
pub(crate) use raft_group::{GroupDeps, RaftGroup};
pub(crate) use read_index::{ReadIndex, ReadIndexError};
pub(crate) use witnesses::Witnesses;

use crate::state::RaftMachine;
use crate::types::TypeConfig;
use openraft::async_runtime::{Watch, WatchReceiver};
use openraft::{OptionalSend, OptionalSync, RaftMetrics};

pub(crate) type RaftHandle = openraft::Raft<TypeConfig, RaftMachine>;

/// What openraft says of a group now, see [`seen`].
pub(crate) fn metrics_of(raft: &RaftHandle) -> RaftMetrics<TypeConfig> {
    seen(&raft.metrics())
}

/// Whether the group has one member, counting learners. Every small read asks, so this copies nothing.
#[expect(clippy::disallowed_methods, reason = "nothing else is borrowed meanwhile")]
pub(crate) fn has_one_member(raft: &RaftHandle) -> bool {
    raft.metrics().borrow_watched().membership_config.nodes().map(|(id, _)| id).eq([raft.node_id()])
}

/// A copy of what is watched. As long as somebody looks at the original the group's core can't go on. And who looks once more
/// meanwhile, as `voter_ids` does, may wait for the core and the core for him, for ever: each thread that looks then is
/// lost too.
#[expect(clippy::disallowed_methods, reason = "the borrow ends with the copy")]
pub(crate) fn seen<W, T, R>(watched: &R) -> T
where
    W: Watch,
    T: Clone + OptionalSend + OptionalSync,
    R: WatchReceiver<W, T>,
{
    watched.borrow_watched().clone()
}
