use crate::support::{bootstrap, deps, settings};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_cluster::{
    ClusterNode, Error, NoPeers, Peer, PeerError, PeerTransport, Question, Reply, SnapshotData,
    Stored, TypeConfig, Vote,
};
use lakeport_kv::{Kv, MemKv};
use lakeport_proto::control::{
    Command, Done, Incarnation, Outcome, Sealed, SealedSecretRow, command::Kind as CommandKind,
    outcome::Kind as Answer,
};
use lakeport_types::NodeId;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A cluster that takes commands, and has not yet got round to giving anybody a copy.
struct Busy;

type Answered<T> = Result<T, PeerError>;

#[async_trait]
impl PeerTransport for Busy {
    async fn append_entries(
        &self,
        to: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        allowed: Duration,
    ) -> Answered<AppendResult<TypeConfig>> {
        NoPeers.append_entries(to, request, allowed).await
    }

    async fn vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        allowed: Duration,
    ) -> Answered<VoteResponse<TypeConfig>> {
        NoPeers.vote(to, request, allowed).await
    }

    async fn pre_vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        allowed: Duration,
    ) -> Answered<VoteResponse<TypeConfig>> {
        NoPeers.pre_vote(to, request, allowed).await
    }

    async fn snapshot(
        &self,
        to: &Peer,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        allowed: Duration,
    ) -> Answered<SnapshotResponse<TypeConfig>> {
        NoPeers.snapshot(to, vote, snapshot, allowed).await
    }

    async fn transfer_leader(
        &self,
        to: &Peer,
        request: TransferLeaderRequest<TypeConfig>,
        allowed: Duration,
    ) -> Answered<TransferLeaderResponse<TypeConfig>> {
        NoPeers.transfer_leader(to, request, allowed).await
    }

    async fn ask(&self, _: &Peer, question: Question, _: Duration) -> Answered<Reply> {
        let Question::Propose(command) = question else {
            return Ok(Reply::Elsewhere(None));
        };
        let kind = match Command::decode(command).unwrap().kind {
            Some(CommandKind::StartIncarnation(_)) => {
                Answer::Incarnation(Incarnation { number: 4, revision: 1 })
            }
            _ => Answer::Done(Done { revision: 1 }),
        };
        let outcome = Outcome { kind: Some(kind) };
        Ok(Reply::Done(Bytes::from(outcome.encode_to_vec())))
    }

    fn set_addresses(&self, _: BTreeMap<NodeId, String>) {}
}

/// A bootstrap node without a vote gets its copy of control state a moment after the bootstrap. One that ended before
/// had forgotten the others and the keys of the cluster, and could neither call nor be called.
#[tokio::test]
async fn a_bootstrapper_without_a_vote_keeps_what_it_was_told_until_it_has_a_copy() {
    let mut bootstrap = bootstrap(1);
    let first = bootstrap.command.nodes[0].clone();
    bootstrap.command.nodes = (1..=4)
        .map(|id| {
            let mut node = first.clone();
            node.node_id = id;
            node.cluster_address = format!("10.0.0.{id}:9010");
            node
        })
        .collect();
    bootstrap.command.sealed_secrets = vec![SealedSecretRow {
        name: "authority".into(),
        secret: Some(Sealed { key_id: "join".into(), ciphertext: Bytes::from_static(b"sealed") }),
        ..SealedSecretRow::default()
    }];
    bootstrap.node = NodeId(4);
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let mut deps = deps(&kv);
    deps.transport = Arc::new(Busy);
    let mut settings = settings().0;
    settings.read_timeout = Duration::from_millis(100);
    settings.start_timeout = Duration::from_millis(300);
    let started = ClusterNode::initialize(bootstrap, settings, deps).await;
    assert!(matches!(started.err(), Some(Error::StartTimeout { .. })));
    let stored = Stored::read(&*kv).unwrap().unwrap();
    let secret = stored.sealed_secret("authority").unwrap();
    assert_eq!(secret, Some(Bytes::from_static(b"sealed")));
}
