use super::calls::Calls;
use super::replies::{decode_reply, encode_question};
use super::service::{ASK, CURRENT_ONLY, SERVICE};
use super::snapshot_parts::{self, Receiver};
use super::transport::{Peer, PeerError, PeerTransport, Question, Reply};
use crate::blocking::has_threads;
use crate::format::{
    FormatError, decode_appended, decode_transferred, decode_vote_response, encode_append,
    encode_snapshot_head, encode_transfer, encode_vote_request,
};
use crate::state::SnapshotData;
use crate::types::{TypeConfig, Vote};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use lakeport_rpc::{Frame, Lane, Peers};
use lakeport_types::NodeId;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use parking_lot::RwLock;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Frames of a snapshot that are read ahead of the network.
const FRAMES_AHEAD: usize = 8;

/// How long a peer may take to answer a call that does nothing.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Reaches peers over the cluster's calls.
pub struct RpcTransport<C = Peers> {
    peers: Arc<C>,
    /// See [`PeerTransport::set_outdated`].
    outdated: RwLock<BTreeSet<NodeId>>,
}

impl<C: Calls> RpcTransport<C> {
    pub fn new(peers: Arc<C>) -> Arc<Self> {
        Arc::new(Self { peers, outdated: RwLock::default() })
    }

    /// Returns the name under which a node's method is called.
    fn method_for<'a>(&self, node: NodeId, method: &'a str) -> Cow<'a, str> {
        if self.outdated.read().contains(&node) {
            Cow::Owned(format!("{CURRENT_ONLY}{method}"))
        } else {
            Cow::Borrowed(method)
        }
    }

    async fn call(
        &self,
        to: &Peer,
        lane: Lane,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, PeerError> {
        self.peers.learn(to.node, &to.address);
        let method = self.method_for(to.node, method);
        let answer = self.peers.call(to.node, lane, SERVICE, &method, request, allowed);
        answer.await.map_err(|e| failed(to, &e))
    }
}

/// The frames of a snapshot, read a little ahead of the network. When one can't be read the stream ends
/// without its last frame, and the peer refuses what it has.
fn snapshot_frames(snapshot: SnapshotData) -> BoxStream<'static, Frame> {
    let body = |read: io::Result<Bytes>| match read {
        Ok(body) => Some(Frame { head: Bytes::new(), body }),
        Err(error) => {
            tracing::error!(%error, "failed to read the snapshot");
            None
        }
    };
    let all = snapshot.into_frames().map_while(body);
    if !has_threads() {
        return stream::iter(all).boxed();
    }
    // Reading rows blocks.
    let (frames, waiting) = mpsc::channel::<Frame>(FRAMES_AHEAD);
    tokio::task::spawn_blocking(move || {
        for frame in all {
            if frames.blocking_send(frame).is_err() {
                return;
            }
        }
    });
    let frames = stream::unfold(waiting, |mut waiting| async move {
        let frame = waiting.recv().await?;
        Some((frame, waiting))
    });
    frames.boxed()
}

fn failed(to: &Peer, error: &lakeport_rpc::Error) -> PeerError {
    PeerError { node: to.node, reason: error.to_string(), undone: error.is_undone() }
}

/// A peer that can't be understood has acted, perhaps.
fn garbled(to: &Peer, error: &FormatError) -> PeerError {
    PeerError { node: to.node, reason: error.to_string(), undone: false }
}

#[async_trait]
impl<C: Calls> PeerTransport for RpcTransport<C> {
    async fn append_entries(
        &self,
        to: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<AppendResult<TypeConfig>, PeerError> {
        let (head, body) = encode_append(to.plane, &request);
        let head = Bytes::from(head);
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let request = Frame { head, body };
        let answer = self.call(to, Lane::Raft, "append", request, allowed);
        decode_appended(&answer.await?.head, previous, last).map_err(|e| garbled(to, &e))
    }

    async fn vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let request = Frame::of(encode_vote_request(to.plane, &request));
        let answer = self.call(to, Lane::Raft, "vote", request, allowed);
        decode_vote_response(&answer.await?.head).map_err(|e| garbled(to, &e))
    }

    async fn pre_vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let request = Frame::of(encode_vote_request(to.plane, &request));
        let answer = self.call(to, Lane::Raft, "pre_vote", request, allowed);
        decode_vote_response(&answer.await?.head).map_err(|e| garbled(to, &e))
    }

    async fn snapshot(
        &self,
        to: &Peer,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        allowed: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError> {
        self.peers.learn(to.node, &to.address);
        let head = encode_snapshot_head(to.plane, &vote, &snapshot.meta);
        // The probe fails at once if the peer is down, whereas a part is sent again and again.
        let probe = Frame::of(Vec::new());
        self.call(to, Lane::Calls, snapshot_parts::METHOD, probe, PROBE_TIMEOUT).await?;
        let method = self.method_for(to.node, snapshot_parts::METHOD);
        let receiver = Receiver { node: to.node, method: &method };
        let frames = snapshot_frames(snapshot.snapshot);
        let sent = snapshot_parts::send(&*self.peers, receiver, head.into(), frames, allowed).await;
        sent.map(SnapshotResponse::new).map_err(|reason| PeerError {
            node: to.node,
            reason,
            undone: false,
        })
    }

    async fn transfer_leader(
        &self,
        to: &Peer,
        request: TransferLeaderRequest<TypeConfig>,
        allowed: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, PeerError> {
        let request = Frame::of(encode_transfer(to.plane, &request));
        let answer = self.call(to, Lane::Raft, "transfer_leader", request, allowed);
        decode_transferred(&answer.await?.head).map_err(|e| garbled(to, &e))
    }

    async fn ask(
        &self,
        to: &Peer,
        question: Question,
        allowed: Duration,
    ) -> Result<Reply, PeerError> {
        let lane = match question {
            Question::Propose(_) | Question::Query(_) => Lane::Calls,
            _ => Lane::Raft,
        };
        let (head, body) = encode_question(to.plane, question);
        let head = Bytes::from(head);
        let answer = self.call(to, lane, ASK, Frame { head, body }, allowed);
        let Frame { head, body } = answer.await?;
        decode_reply(to.plane, &head, body).map_err(|e| garbled(to, &e))
    }

    async fn is_away(&self, node: NodeId) -> bool {
        self.peers.is_away(node).await
    }

    async fn until_gone(&self, node: NodeId) {
        self.peers.until_gone(node).await;
    }

    async fn runs_older_version(&self, node: NodeId) -> bool {
        let method = format!("{CURRENT_ONLY}{}", snapshot_parts::METHOD);
        let probe = Frame::of(Vec::new());
        let answer = self.peers.call(node, Lane::Calls, SERVICE, &method, probe, PROBE_TIMEOUT);
        matches!(answer.await, Err(lakeport_rpc::Error::Refused { .. }))
    }

    fn set_outdated(&self, nodes: BTreeSet<NodeId>) {
        *self.outdated.write() = nodes;
    }

    fn set_addresses(&self, addresses: BTreeMap<NodeId, String>) {
        self.peers.set_addresses(addresses);
    }
}
