//! A group of three voters in one process, over a network that a test cuts.

use super::catching_up::{Script, Wire};
use super::support::{CLUSTER, Journal, PLANE, hook};
use crate::group::{GroupDeps, RaftGroup, RaftHandle, ReadIndex};
use crate::guard::{GuardRecord, VoteGuard};
use crate::log::{GroupLog, LogWriter};
use crate::network::{Peer, PeerError, PeerTransport, Question, Reply, RpcTransport};
use crate::settings::{Settings, Timing};
use crate::state::{GroupState, SnapshotData};
use crate::types::{PeerNode, TypeConfig, Vote};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_env::{Clock, ManualClock};
use lakeport_kv::{Direction, Kv, MemKv};
use lakeport_types::{NodeId, TimestampMs};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct Net {
    nodes: Mutex<HashMap<NodeId, RaftHandle>>,
    pub(super) groups: Mutex<HashMap<NodeId, Weak<RaftGroup>>>,
    pub(super) script: Mutex<Script>,
    cut: Mutex<BTreeSet<NodeId>>,
    clocks: Mutex<HashMap<NodeId, Arc<ManualClock>>>,
    /// Who takes whose process for ended.
    gone: watch::Sender<BTreeSet<(NodeId, NodeId)>>,
    /// How often anybody asked whether a vote would be given.
    pub(super) n_pre_votes: AtomicUsize,
}

/// One node's way into the net.
pub(super) struct Mesh {
    pub(super) from: NodeId,
    pub(super) net: Arc<Net>,
}

impl Mesh {
    fn reach(&self, to: &Peer) -> Result<RaftHandle, PeerError> {
        let failed =
            |reason: &str| PeerError { node: to.node, reason: reason.into(), undone: true };
        let cut = self.net.cut.lock();
        if cut.contains(&self.from) || cut.contains(&to.node) {
            return Err(failed("cut"));
        }
        let nodes = self.net.nodes.lock();
        nodes.get(&to.node).cloned().ok_or_else(|| failed("down"))
    }

    fn answer<T, E: std::fmt::Display>(to: &Peer, answer: Result<T, E>) -> Result<T, PeerError> {
        answer.map_err(|e| PeerError { node: to.node, reason: e.to_string(), undone: false })
    }
}

#[async_trait]
impl PeerTransport for Mesh {
    async fn append_entries(
        &self,
        to: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        _: Duration,
    ) -> Result<AppendResult<TypeConfig>, PeerError> {
        Self::answer(to, self.reach(to)?.append_entries(request).await)
    }

    async fn vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        _: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        Self::answer(to, self.reach(to)?.vote(request).await)
    }

    async fn pre_vote(
        &self,
        to: &Peer,
        request: VoteRequest<TypeConfig>,
        _: Duration,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let answer = Self::answer(to, self.reach(to)?.pre_vote(request).await);
        self.net.n_pre_votes.fetch_add(1, Ordering::Relaxed);
        answer
    }

    async fn snapshot(
        &self,
        to: &Peer,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        allowed: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, PeerError> {
        self.reach(to)?;
        let net = self.net.clone();
        let transport = RpcTransport::new(Arc::new(Wire { net }));
        transport.snapshot(to, vote, snapshot, allowed).await
    }

    async fn transfer_leader(
        &self,
        to: &Peer,
        request: TransferLeaderRequest<TypeConfig>,
        _: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, PeerError> {
        Self::answer(to, self.reach(to)?.handle_transfer_leader(request).await)
    }

    async fn ask(&self, to: &Peer, question: Question, _: Duration) -> Result<Reply, PeerError> {
        let raft = self.reach(to)?;
        if question == Question::Wall {
            let clocks = self.net.clocks.lock();
            return Ok(Reply::Wall(clocks[&to.node].wall()));
        }
        assert_eq!(question, Question::ReadIndex, "nothing else is asked here");
        let confirmed = ReadIndex::of_log(raft).confirm().await;
        let confirmed = confirmed.map_err(|e| format!("{e:?}"));
        Self::answer(to, confirmed).map(Reply::ReadIndex)
    }

    async fn until_gone(&self, node: NodeId) {
        let mut gone = self.net.gone.subscribe();
        let told = gone.wait_for(|gone| gone.contains(&(self.from, node)));
        told.await.unwrap();
    }

    fn set_addresses(&self, _: BTreeMap<NodeId, String>) {}
}

pub(super) struct Member {
    pub(super) group: Arc<RaftGroup>,
    pub(super) log: Arc<GroupLog>,
    pub(super) reports: Arc<Mutex<Vec<String>>>,
    pub(super) clock: Arc<ManualClock>,
    pub(super) kv: Arc<dyn Kv>,
}

pub(super) struct Cluster {
    pub(super) net: Arc<Net>,
    pub(super) members: Vec<Member>,
}

/// Elections come quickly.
pub(super) const QUICK: Timing =
    Timing { heartbeat_ms: 50, election_min_ms: 200, election_max_ms: 400 };

/// Nobody stands for election because time has passed.
const LONG_TIMEOUTS: Timing =
    Timing { heartbeat_ms: 50, election_min_ms: 3_600_000, election_max_ms: 7_200_000 };

fn settings(timing: Timing) -> Settings {
    let mut settings = Settings::new(|_| {});
    settings.timing = timing;
    settings.propose_timeout = Duration::from_secs(2);
    settings
}

pub(super) async fn member(id: u64, net: &Arc<Net>, kv: Arc<dyn Kv>) -> Member {
    member_with(id, net, kv, QUICK).await
}

async fn member_with(id: u64, net: &Arc<Net>, kv: Arc<dyn Kv>, timing: Timing) -> Member {
    let (fatal, reports) = hook();
    let node = NodeId(id);
    let log = GroupLog::open(PLANE, &*kv, None).unwrap();
    let state = GroupState::open(PLANE, kv.clone(), Arc::new(Journal), fatal.clone()).unwrap();
    let (guard, _) = VoteGuard::open(&[], CLUSTER, node).unwrap();
    let record = GuardRecord::new(CLUSTER, node);
    let clock = Arc::new(ManualClock::at(TimestampMs(1_700_000_000_000)));
    net.clocks.lock().insert(node, clock.clone());
    let deps = GroupDeps {
        witnesses: crate::group::Witnesses::default(),
        started: tokio::time::Instant::now(),
        node,
        writer: LogWriter::start(kv.clone(), guard, record, fatal.clone()),
        transport: Arc::new(Mesh { from: node, net: net.clone() }),
        clock: clock.clone() as Arc<dyn Clock>,
        clock_guard: lakeport_metadata::ClockGuard::new(clock.clone(), TimestampMs(0)),
        fatal,
        settings: settings(timing),
    };
    let group = RaftGroup::start(log.clone(), state, &deps).await.unwrap();
    let group = Arc::new(group);
    net.groups.lock().insert(node, Arc::downgrade(&group));
    net.nodes.lock().insert(node, group.raft().clone());
    Member { group, log, reports, clock, kv }
}

fn stores() -> [Arc<dyn Kv>; 3] {
    std::array::from_fn(|_| -> Arc<dyn Kv> { Arc::new(MemKv::new()) })
}

pub(super) async fn cluster() -> Cluster {
    cluster_over(stores()).await
}

/// A cluster whose members have these stores.
pub(super) async fn cluster_over(stores: [Arc<dyn Kv>; 3]) -> Cluster {
    cluster_with(stores, QUICK, Net::default()).await
}

/// A cluster that the first member leads for as long as nobody takes it for gone.
pub(super) async fn long_timeout_cluster() -> Cluster {
    long_timeout_cluster_over(stores()).await
}

pub(super) async fn long_timeout_cluster_over(stores: [Arc<dyn Kv>; 3]) -> Cluster {
    long_timeout_cluster_with(stores, Net::default()).await
}

/// A cluster like [`long_timeout_cluster`], whose last member is cut off from the start.
pub(super) async fn long_timeout_cluster_without_last() -> Cluster {
    let net = Net { cut: Mutex::new(BTreeSet::from([NodeId(3)])), ..Net::default() };
    long_timeout_cluster_with(stores(), net).await
}

async fn long_timeout_cluster_with(stores: [Arc<dyn Kv>; 3], net: Net) -> Cluster {
    let cluster = cluster_with(stores, LONG_TIMEOUTS, net).await;
    let first = cluster.members[0].group.raft();
    first.trigger().elect(false).await.unwrap();
    cluster
}

async fn cluster_with(stores: [Arc<dyn Kv>; 3], timing: Timing, net: Net) -> Cluster {
    let net = Arc::new(net);
    let mut members = Vec::new();
    for (id, kv) in (1..).zip(stores) {
        members.push(member_with(id, &net, kv, timing).await);
    }
    let voters: BTreeMap<u64, PeerNode> = (1..=3).map(|id| (id, PeerNode::default())).collect();
    members[0].group.initialize(voters).await.unwrap();
    Cluster { net, members }
}

impl Cluster {
    pub(super) fn cut(&self, at: usize) {
        self.net.cut.lock().insert(NodeId(at as u64 + 1));
    }

    pub(super) fn reconnect(&self, at: usize) {
        self.net.cut.lock().remove(&NodeId(at as u64 + 1));
    }

    /// Lets members find out that the process of another one has ended.
    pub(super) fn take_for_gone(&self, who: &[usize], gone: usize) {
        let id = |at: usize| NodeId(at as u64 + 1);
        self.net.gone.send_modify(|told| {
            told.extend(who.iter().map(|at| (id(*at), id(gone))));
        });
    }

    pub(super) fn heal(&self) {
        self.net.cut.lock().clear();
    }

    /// A member that leads and is not cut off.
    pub(super) async fn leader(&self) -> usize {
        for _ in 0..2000 {
            for (at, member) in self.members.iter().enumerate() {
                let cut = self.net.cut.lock().contains(&NodeId(at as u64 + 1));
                if !cut && member.group.leads() {
                    return at;
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let states = self.members.iter().map(|member| (member.log.vote(), member.log.ends().1));
        panic!("nobody leads; votes and last entries: {:?}", states.collect::<Vec<_>>());
    }

    /// Proposes wherever the leader is until it is accepted.
    pub(super) async fn write(&self, command: String) -> Vec<u8> {
        loop {
            let leader = &self.members[self.leader().await];
            let command = Bytes::from(command.clone());
            if let Ok(outcome) = leader.group.propose(command).await {
                return outcome;
            }
        }
    }

    pub(super) fn rows(&self, at: usize) -> Vec<(Bytes, Bytes)> {
        let view = self.members[at].group.view_now().unwrap();
        let rows = view.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
        rows.collect::<Result<_, _>>().unwrap()
    }

    /// Waits until all members have the same rows, and there are `n` at least.
    pub(super) async fn settle(&self, n: usize) {
        for _ in 0..2000 {
            let all: Vec<_> = (0..self.members.len()).map(|at| self.rows(at)).collect();
            if all[0].len() >= n && all.windows(2).all(|pair| pair[0] == pair[1]) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("members differ");
    }

    pub(super) fn check_alive(&self) {
        for member in &self.members {
            assert_eq!(*member.reports.lock(), Vec::<String>::new());
        }
    }
}
