//! What a group admits when its nodes run out of space, or can't write.
//!
//! A node without room is treated like one that is down: it hands over leadership, and stops
//! storing new objects that a majority has without it. When no majority has room, the leader
//! refuses what grows the store, and all nodes spend their reserve on deletes and revocations.

use super::RaftGroup;
use crate::propose::{check_space, command_grows};
use crate::types::{Entry, Payload, TypeConfig};
use bytes::Bytes;
use lakeport_kv::Headroom;
use lakeport_metadata::{MetadataError, Plane};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

/// What a node's metadata store can take, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capacity {
    /// Nothing: a write has not returned for seconds.
    Stalled,
    /// Nothing: the reserve is spent too.
    Exhausted,
    /// Deletes and revocations.
    Full,
    /// Everything.
    Ready,
}

/// What the other voters of a group can take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OtherVoters {
    /// So many are out of space that the rest is no majority, even with this node.
    pub(crate) lack_room: bool,
    /// They are a majority with room.
    pub(crate) can_grow: bool,
    /// They are a majority that can delete.
    pub(crate) can_delete: bool,
}

#[derive(Default)]
pub(super) struct Admission {
    others: Mutex<OtherVoters>,
    /// The leader's commit index when an append was last refused.
    refused_at: Mutex<Option<u64>>,
}

impl RaftGroup {
    /// What this node can take. Does not wait for a drive.
    pub(crate) fn capacity(&self) -> Capacity {
        match self.state().kv().headroom() {
            Headroom::Exhausted => Capacity::Exhausted,
            _ if self.pace.is_stalled() => Capacity::Stalled,
            Headroom::Reserve | Headroom::Low => Capacity::Full,
            Headroom::Enough | Headroom::Ample => Capacity::Ready,
        }
    }

    pub(crate) fn set_other_voters(&self, others: OtherVoters) {
        *self.admission.others.lock() = others;
    }

    /// As leader: refuses a command that there is no space for, before it is proposed. The error is
    /// [`MetadataError::OutOfSpace`], or `no_leader` if leadership is about to move to a node that
    /// takes the command.
    pub(crate) fn admit(&self, command: &Bytes) -> Result<(), MetadataError> {
        let own = self.capacity();
        let others = *self.admission.others.lock();
        if own == Capacity::Ready && !others.lack_room {
            return Ok(());
        }
        let plane = self.plane();
        let grows = command_grows(plane, command.clone());
        if grows && others.lack_room {
            metrics::counter!("lakeport_raft_commands_without_space_total").increment(1);
            return Err(MetadataError::OutOfSpace { plane });
        }
        let is_moving = match own {
            Capacity::Ready => false,
            Capacity::Full => grows && others.can_grow,
            Capacity::Exhausted | Capacity::Stalled => others.can_delete,
        };
        if is_moving {
            let reason = "no_leader";
            return Err(MetadataError::Unavailable { plane, reason });
        }
        check_space(self.state(), grows)
    }

    /// As follower: whether to store these entries. A node that is down to its reserve refuses new
    /// objects, unless the group waits for it: they were admitted before the leader knew, and
    /// deletes can't pass them. The control plane is always stored, or the node could not serve.
    pub(crate) fn accepts(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let plane = self.plane();
        let Some(last) = request.entries.last() else {
            return true;
        };
        if plane == Plane::Control
            || self.state().kv().headroom() >= Headroom::Low
            || !request.entries.iter().any(|entry| grows(plane, entry))
        {
            return true;
        }
        let committed = request.leader_commit.map_or(0, |id| id.index);
        let before = self.admission.refused_at.lock().replace(committed);
        before == Some(committed) && last.log_id.index > committed
    }
}

fn grows(plane: Plane, entry: &Entry) -> bool {
    match &entry.payload {
        Payload::Normal(batch) => batch.commands().any(|command| command_grows(plane, command)),
        _ => false,
    }
}
