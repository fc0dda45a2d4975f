//! openraft behind the [`MetadataClient`](lakeport_metadata::MetadataClient) trait.
//!
//! A node runs the control group and the index groups placed on it over one key-value store.
//! [`ClusterNode`] bootstraps and starts them; everything above sees only a `MetadataClient`. What we
//! add to openraft: logs and votes in formats of our own ([`format`](self), in
//! `docs/internals/formats/raft-log.md`), one writer thread that syncs the logs of all groups together,
//! commands gathered into entries with an outcome each, read indexes shared by all readers, a start
//! that never answers before an entry of this incarnation is applied, and a vote guard on other drives.
//!
//! **Invariants:** acknowledged means flushed on a majority. An outcome that is not known is never
//! reported as a refusal. A log that has lost acknowledged entries does not vote. A core that has
//! stopped ends the process. openraft's types appear in no interface but that of a peer transport.

mod blocking;
mod error;
mod fatal;
mod format;
mod group;
mod guard;
mod keys;
mod log;
mod network;
mod node;
mod one_thread;
mod propose;
mod recovery;
mod settings;
mod state;
mod stored_row;
mod types;

#[cfg(test)]
mod tests;

pub use error::Error;
pub use fatal::{FatalReport, OnFatal};
pub use format::FormatError;
pub use group::Capacity;
pub use keys::FAMILIES;
pub use network::{
    Calls, NoPeers, Peer, PeerError, PeerService, PeerTransport, Question, Reply, RpcTransport,
};
pub use node::{
    Bootstrap, ClusterNode, Deps, DriveStamp, ExportReader, GroupExport, GroupReadiness,
    GroupStart, Import, LedGroup, NodeIdentity, Readiness, StartRecord, Stored, check_vote_guard,
    n_voters,
};
pub use one_thread::SimulatedDrives;
pub use recovery::{
    GroupCopy, NodeCopies, PlanError, RecoveryMark, RecoveryPlan, RecoveryStep, execute_recovery,
    plan as plan_recovery,
};
pub use settings::{KeptLog, Settings, Timing};
pub use state::{Frames, SnapshotData};
pub use stored_row::{AppliedMark, LoggedEntry, StoredRow};
pub use types::{
    BatchOutcome, COMMAND_BYTES_MAX, COMMANDS_PER_ENTRY_MAX, CommandBatch, ENTRY_BYTES, Entry,
    LeaderId, LogId, Membership, Payload, PeerNode, SnapshotMeta, StoredMembership, TypeConfig,
    Vote,
};
