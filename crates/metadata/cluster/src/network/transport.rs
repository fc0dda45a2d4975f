use crate::group::Capacity;
use crate::state::SnapshotData;
use crate::types::{TypeConfig, Vote};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_metadata::{MetadataError, Plane};
use lakeport_types::{NodeId, TimestampMs};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A member of a group, as a caller names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub plane: Plane,
    pub node: NodeId,
    /// `host:port` of its cluster listener.
    pub address: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("node {node} did not respond: {reason}")]
pub struct PeerError {
    pub node: NodeId,
    pub reason: String,
    /// Whether the peer certainly did nothing of the request and never will. Else it may or may not
    /// have reached it.
    pub undone: bool,
}

/// What a node asks of one that has a copy of the group, or leads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// An encoded command, for the leader.
    Propose(Bytes),
    /// An encoded query, for any node with a copy.
    Query(Bytes),
    /// How far a copy must be applied to hold everything acknowledged by now; for the leader.
    ReadIndex,
    /// The same, but the leader waits for its next heartbeat instead of sending one.
    ReadIndexAtHeartbeat,
    /// The time, by the wall clock.
    Wall,
    /// What the node's metadata store can take.
    Capacity,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The encoded outcome or answer.
    Done(Bytes),
    /// Everything acknowledged is applied up to this index.
    ReadIndex(u64),
    Wall(TimestampMs),
    Capacity(Capacity),
    /// Another node has to be asked: this one, if it is known. Nothing was done.
    Elsewhere(Option<NodeId>),
    /// The group's own word.
    Failed(MetadataError),
}

/// Carries the Raft messages of all groups of a node. Implementations make their own connections,
/// keep Raft apart from bulk data, and give up after the time allowed.
#[async_trait]
pub trait PeerTransport: Send + Sync + 'static {
    /// Appends entries, or tells that the leader is there.
    async fn append_entries(
        &self,
        to: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<AppendResult<TypeConfig>, PeerError>;

    async fn vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError>;

    /// Asks whether a vote would be given. Nothing is kept of it.
    async fn pre_vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError>;

    /// Sends a whole snapshot and waits until it is installed. `allowed` is the time for which it may
    /// make no progress.
    async fn snapshot(
        &self,
        to: &Peer,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        allowed: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError>;

    async fn transfer_leader(
        &self,
        to: &Peer,
        request: TransferLeaderRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, PeerError>;

    /// Asks a node something about a group.
    ///
    /// # Cancel safety
    /// Dropping the future leaves a proposed command with an unknown outcome.
    async fn ask(
        &self,
        to: &Peer,
        question: Question,
        allowed: Duration,
    ) -> Result<Reply, PeerError>;

    /// Whether nobody should wait for a node: its process has ended, or nothing is heard of it although it was
    /// asked. It may be back a moment later. By default nobody is known to be away.
    async fn is_away(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns when the process of a node has certainly ended, and waits for ever as long as that is not known:
    /// one that is silent may be at work. By default it never is. Cancel safe.
    async fn until_gone(&self, _node: NodeId) {
        std::future::pending().await
    }

    /// Whether a node is running, on a version below feature level 21. By default none is.
    async fn runs_older_version(&self, _node: NodeId) -> bool {
        false
    }

    /// Names the nodes whose last start was on a version that would misread this one's entries.
    /// Requests to them must fail unless they run feature level 21 or higher now.
    fn set_outdated(&self, _nodes: BTreeSet<NodeId>) {}

    /// Says where the nodes of the cluster are, as control state has it: `host:port` of their cluster
    /// listeners. What it says goes before [`Peer::address`].
    fn set_addresses(&self, addresses: BTreeMap<NodeId, String>);
}

/// The transport of a node that has no peers: nobody can be reached.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoPeers;

impl NoPeers {
    fn unreachable<T>(to: &Peer) -> Result<T, PeerError> {
        Err(PeerError {
            node: to.node,
            reason: "this node has no transport to peers".into(),
            undone: true,
        })
    }
}

#[async_trait]
impl PeerTransport for NoPeers {
    async fn append_entries(
        &self,
        to: &Peer,
        _: AppendEntriesRequest<TypeConfig>,
        _: Duration,
    ) -> Result<AppendResult<TypeConfig>, PeerError> {
        Self::unreachable(to)
    }

    async fn vote(
        &self,
        to: &Peer,
        _: VoteRequest<TypeConfig>,
        _: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        Self::unreachable(to)
    }

    async fn pre_vote(
        &self,
        to: &Peer,
        _: VoteRequest<TypeConfig>,
        _: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        Self::unreachable(to)
    }

    async fn snapshot(
        &self,
        to: &Peer,
        _: Vote,
        _: SnapshotOf<TypeConfig, SnapshotData>,
        _: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError> {
        Self::unreachable(to)
    }

    async fn transfer_leader(
        &self,
        to: &Peer,
        _: TransferLeaderRequest<TypeConfig>,
        _: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, PeerError> {
        Self::unreachable(to)
    }

    async fn ask(&self, to: &Peer, _: Question, _: Duration) -> Result<Reply, PeerError> {
        Self::unreachable(to)
    }

    fn set_addresses(&self, _: BTreeMap<NodeId, String>) {}
}
