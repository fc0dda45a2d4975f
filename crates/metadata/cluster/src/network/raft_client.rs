use super::transport::{Peer, PeerError, PeerTransport};
use crate::log::LogHolds;
use crate::state::{GroupState, RESUME_WITHIN, SnapshotData};
use crate::types::{PeerNode, TypeConfig, Vote};
use lakeport_kv::Headroom;
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use openraft::OptionalSend;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// How long a heartbeat may take. It must exceed the round trip between busy nodes, because reads
/// and failure detection depend on the replies. It must be shorter than a leader's lease, because
/// the next heartbeat to that peer waits for this one.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long an append with entries may take: the 6 MiB of the largest one take 5 s at 10 Mbit/s.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an interrupted snapshot is kept by a leader that is short of space: it pins deleted rows.
const RESUME_WITHIN_WHEN_SHORT: Duration = Duration::from_secs(60);

/// The log after a snapshot is kept until the follower is known to have the snapshot.
const HOLD_AFTER_INSTALL: Duration = Duration::from_secs(10);

pub(crate) struct GroupNetwork {
    pub(crate) plane: Plane,
    pub(crate) state: Arc<GroupState>,
    pub(crate) holds: Arc<LogHolds>,
    pub(crate) transport: Arc<dyn PeerTransport>,
}

pub(crate) struct PeerClient {
    peer: Peer,
    state: Arc<GroupState>,
    holds: Arc<LogHolds>,
    transport: Arc<dyn PeerTransport>,
}

impl RaftNetworkFactory<TypeConfig> for GroupNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> PeerClient {
        PeerClient {
            peer: Peer { plane: self.plane, node: NodeId(target), address: node.address.clone() },
            state: self.state.clone(),
            holds: self.holds.clone(),
            transport: self.transport.clone(),
        }
    }
}

fn unreachable(error: &PeerError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        // openraft suggests one heartbeat interval, but accepts later replies.
        let allowed = if rpc.entries.is_empty() { HEARTBEAT_TIMEOUT } else { ENTRIES_TIMEOUT };
        let answer = self.transport.append_entries(&self.peer, rpc, allowed);
        answer.await.map_err(|e| unreachable(&e))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.transport.vote(&self.peer, rpc, option.soft_ttl());
        answer.await.map_err(|e| unreachable(&e))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.transport.pre_vote(&self.peer, rpc, option.soft_ttl());
        answer.await.map_err(|e| unreachable(&e))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let hold = self.holds.hold(snapshot.meta.last_log_id.map_or(0, |id| id.index));
        let stall_timeout = match self.state.kv().headroom() {
            Headroom::Ample => RESUME_WITHIN,
            _ => RESUME_WITHIN_WHEN_SHORT,
        };
        let sent = self.transport.snapshot(&self.peer, vote, snapshot, stall_timeout);
        let installed = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = sent => answer.map_err(|e| StreamingError::Unreachable(Unreachable::new(&e)))?,
        };
        tokio::spawn(async move {
            tokio::time::sleep(HOLD_AFTER_INSTALL).await;
            drop(hold);
        });
        Ok(installed)
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.transport.transfer_leader(&self.peer, req, option.soft_ttl());
        answer.await.map_err(|e| unreachable(&e))
    }
}
