use super::capacity::Admission;
use super::clocks;
use super::leadership::{Leadership, Steward};
use super::read_index::{ROUND_TIMEOUT, until_applied};
use super::retention::Retention;
use super::timers::Timers;
use super::{RaftHandle, ReadIndex, ReadIndexError, Witnesses, has_one_member, metrics_of};
use crate::blocking::blocking;
use crate::error::Error;
use crate::fatal::FatalHook;
use crate::log::{GroupLog, GroupLogStorage, LogHolds, LogPace, LogWriter};
use crate::network::{GroupNetwork, Peer, PeerTransport, Question, Reply};
use crate::propose::{Batcher, Proposals, WriteBarrier};
use crate::settings::Settings;
use crate::state::{GroupState, RaftMachine};
use crate::types::{PeerNode, TypeConfig};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_env::{Clock, Mutant};
use lakeport_kv::Rows;
use lakeport_metadata::{ApplyError, ClockGuard, MetadataError, Plane};
use lakeport_types::{NodeId, TimestampMs};
use openraft::errors::{InitializeError, RaftError};
use openraft::{Config, LinearizerOption, RaftMetrics, SnapshotPolicy};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Pause between two tries of a read that found no leader.
const RETRY: Duration = Duration::from_millis(50);

/// Most entries in one append request; its bytes are bounded where they are read.
const ENTRIES_PER_REQUEST: u64 = 300;

#[derive(Clone)]
pub(crate) struct GroupDeps {
    pub(crate) node: NodeId,
    pub(crate) writer: Arc<LogWriter>,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) clock_guard: Arc<ClockGuard>,
    pub(crate) fatal: Arc<FatalHook>,
    pub(crate) settings: Settings,
    /// From when heartbeat intervals count.
    pub(crate) started: Instant,
    pub(crate) witnesses: Witnesses,
}

pub(crate) struct RaftGroup {
    plane: Plane,
    raft: RaftHandle,
    log: Arc<GroupLog>,
    erased_through: Arc<AtomicU64>,
    state: Arc<GroupState>,
    /// Confirms that this node leads, and how far the log is committed.
    log_reads: Arc<ReadIndex<u64>>,
    /// Confirms that this copy holds everything, whoever leads.
    copy_reads: Arc<ReadIndex>,
    proposals: Proposals,
    pub(crate) barrier: Arc<WriteBarrier>,
    leadership: watch::Receiver<Leadership>,
    fatal: Arc<FatalHook>,
    stopping: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
    clock: Arc<dyn Clock>,
    propose_seconds: metrics::Histogram,
    pub(super) pace: Arc<LogPace>,
    pub(super) admission: Admission,
    pub(crate) witnesses: Witnesses,
}

impl RaftGroup {
    pub(crate) fn start(
        log: Arc<GroupLog>,
        state: Arc<GroupState>,
        deps: &GroupDeps,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let plane = state.plane();
            let failed = |reason: String| Error::Raft { plane, reason };
            let config = config(plane, &deps.settings).map_err(|e| failed(e.to_string()))?;
            let holds = Arc::new(LogHolds::default());
            let network = GroupNetwork {
                plane,
                state: state.clone(),
                holds: holds.clone(),
                transport: deps.transport.clone(),
            };
            let storage = GroupLogStorage::new(log.clone(), deps.writer.clone());
            let machine = RaftMachine::new(state.clone());
            let raft = RaftHandle::new(deps.node.0, Arc::new(config), network, storage, machine);
            let raft = raft.await.map_err(|e| failed(e.to_string()))?;

            let log_reads = ReadIndex::of_log(raft.clone());
            let copy_reads = ReadIndex::of_copy(plane, raft.clone(), deps.transport.clone());
            let (published, leadership) = watch::channel(Leadership::default());
            let stopping = Arc::new(AtomicBool::new(false));
            let steward = Steward {
                raft: raft.clone(),
                state: state.clone(),
                read_index: ReadIndex::of_leader(raft.clone()),
                clock: deps.clock.clone(),
                clock_guard: deps.clock_guard.clone(),
                transport: deps.transport.clone(),
                fatal: deps.fatal.clone(),
                stopping: stopping.clone(),
                leadership: published,
                witnesses: deps.witnesses.clone(),
            };
            let (proposals, queue) = Proposals::new(plane, deps.settings.propose_timeout);
            let batcher = Batcher::new(plane, raft.clone(), queue, leadership.clone());
            let barrier = batcher.barrier();
            let erased_through = Arc::<AtomicU64>::default();
            let retention = Retention {
                erased_through: Arc::clone(&erased_through),
                plane,
                raft: raft.clone(),
                log: log.clone(),
                state: state.clone(),
                kept: deps.settings.kept_log,
                holds,
                origin: deps.started,
            };
            let timers = Timers::new(plane, raft.clone(), deps);
            let tasks: [BoxFuture<'static, ()>; 3] = [
                // Every request of a leader wakes both, so they share a task.
                Box::pin(async move {
                    tokio::join!(timers.run(), steward.run());
                }),
                Box::pin(batcher.run()),
                Box::pin(retention.run()),
            ];
            Ok(Self {
                plane,
                raft,
                log,
                state,
                log_reads,
                copy_reads,
                proposals,
                erased_through,
                barrier,
                leadership,
                fatal: deps.fatal.clone(),
                stopping,
                tasks: tasks.into_iter().map(tokio::spawn).collect(),
                clock: deps.clock.clone(),
                pace: deps.writer.pace(),
                admission: Admission::default(),
                witnesses: deps.witnesses.clone(),
                propose_seconds: metrics::histogram!(
                    "lakeport_raft_propose_duration_seconds",
                    "group" => plane.to_string()
                ),
            })
        })
    }

    pub(crate) fn plane(&self) -> Plane {
        self.plane
    }

    /// Makes the group's first membership, unless it has one.
    ///
    /// # Durability
    /// On `Ok` the membership is in the log and flushed.
    pub(crate) async fn initialize(&self, voters: BTreeMap<u64, PeerNode>) -> Result<(), Error> {
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(e) => Err(self.failed(&e)),
        }
    }

    /// Whether this node leads the group and holds everything acknowledged before.
    pub(crate) fn leads(&self) -> bool {
        matches!(&*self.leadership.borrow(), Leadership::Leading { .. })
    }

    /// The node that runs the group's background jobs, which is its leader. While a witness leads,
    /// the jobs wait, unless the group has no other kind of voter.
    pub(crate) fn job_runner(&self) -> Option<NodeId> {
        let is_witness = |node| self.witnesses.contains(node);
        self.leader()
            .filter(|leader| !is_witness(*leader) || self.voters().into_iter().all(is_witness))
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        match &*self.leadership.borrow() {
            Leadership::Unknown => None,
            Leadership::Following { leader } => Some(*leader),
            Leadership::Leading { leader, .. } => Some(NodeId(leader.node_id)),
        }
    }

    /// Whether this node leads and no other has a replica. Whatever was acknowledged or read is then applied here, so a query
    /// needs no confirmation.
    pub(crate) fn is_only_replica(&self) -> bool {
        self.leads() && has_one_member(&self.raft) && self.check_alive().is_ok()
    }

    /// The nodes that vote, by the last membership known here.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.raft.voter_ids().map(NodeId).collect()
    }

    /// Whether nobody but this node can lead the group.
    pub(crate) fn is_alone(&self) -> bool {
        self.raft.voter_ids().eq([*self.raft.node_id()])
    }

    pub(crate) fn has_leader(&self) -> bool {
        !matches!(&*self.leadership.borrow(), Leadership::Unknown)
    }

    /// By how many milliseconds the clock of this node differs from those of most voters, if that is
    /// too much.
    pub(crate) async fn clock_wrong_by(&self, transport: &dyn PeerTransport) -> Option<u64> {
        clocks::wrong_by(self.plane(), &self.raft, &*self.clock, transport).await
    }

    /// Whether a majority of the voters has this node's time.
    pub(crate) async fn clock_is_shared(&self, transport: &dyn PeerTransport) -> bool {
        clocks::is_shared(self.plane(), &self.raft, &*self.clock, transport).await
    }

    pub(crate) fn wall(&self) -> TimestampMs {
        self.clock.wall()
    }

    pub(crate) async fn propose(&self, command: Bytes) -> Result<Vec<u8>, MetadataError> {
        self.check_alive()?;
        let started = Instant::now();
        let result = self.proposals.propose(command).await;
        if result.is_ok() {
            self.propose_seconds.record(started.elapsed().as_secs_f64());
        }
        result
    }

    /// A view of the group's rows as they are here now. Blocks.
    pub(crate) fn view_now(&self) -> Result<Arc<dyn Rows>, MetadataError> {
        let rows = self.state.view().map_err(|e| self.unreadable(&e))?;
        // A copy that is given up loses its rows, and what is missing in it would be a wrong "no". That
        // begins after it was told to stop, so a view that was taken before the question is whole.
        if self.is_stopping() {
            Err(self.stopped("the replica is being removed".into()))
        } else {
            Ok(rows)
        }
    }

    /// As [`Self::view_now`], with the raft index of the last entry in it.
    pub(crate) fn indexed_view(&self) -> Result<(Arc<dyn Rows>, u64), MetadataError> {
        self.state.indexed_view().map_err(|e| self.unreadable(&e))
    }

    /// As leader: an index up to which a copy has to be applied to hold everything acknowledged before this
    /// call. Cancel safe.
    pub(crate) async fn read_index(&self, allowed: Duration) -> Result<u64, MetadataError> {
        if self.is_unconfirmed() {
            return Ok(self.state.applied().0.map_or(0, |id| id.index));
        }
        // Tried once: who asks had better ask the next leader than wait for this node to lead again.
        let found = self.round(&self.log_reads, Instant::now() + allowed).await?;
        found.map_err(|reason| self.unavailable(reason))
    }

    /// Waits until this copy has applied everything acknowledged before this call. Cancel safe.
    pub(crate) async fn confirm(&self, allowed: Duration) -> Result<(), MetadataError> {
        if self.is_unconfirmed() {
            self.check_alive()
        } else {
            self.confirm_by(&self.copy_reads, allowed).await
        }
    }

    /// As [`Self::read_index`], without messages of its own. A quorum must still acknowledge a heartbeat or an append
    /// that was sent after this call, so it relies on no lease.
    pub(crate) async fn read_index_at_heartbeat(&self) -> Result<u64, MetadataError> {
        if self.is_unconfirmed() {
            return self.read_index(ROUND_TIMEOUT).await;
        }
        self.check_alive()?;
        let passive = LinearizerOption::new(Some(Duration::ZERO), false);
        let confirmed = self.raft.get_read_linearizer(passive).await;
        Ok(confirmed.map_err(|_| self.unavailable("no_quorum"))?.read_log_id().index())
    }

    /// One attempt at [`Self::confirm`] that waits for the leader's next heartbeat. Cancel safe.
    pub(crate) async fn confirm_at_heartbeat(&self, transport: &dyn PeerTransport) -> Option<()> {
        self.check_alive().ok()?;
        let index = if self.leads() {
            self.read_index_at_heartbeat().await.ok()?
        } else {
            let leader = Peer { plane: self.plane, node: self.leader()?, address: String::new() };
            match transport.ask(&leader, Question::ReadIndexAtHeartbeat, ROUND_TIMEOUT).await {
                Ok(Reply::ReadIndex(index)) => index,
                _ => return None,
            }
        };
        until_applied(&self.raft, index).await.ok()
    }

    /// Whether a deliberate fault has this copy read without asking anybody.
    fn is_unconfirmed(&self) -> bool {
        Mutant::UnconfirmedLeader.is_on() && self.leads() || Mutant::StaleReads.is_on()
    }

    /// Answers an encoded query from a copy that holds everything acknowledged before this call.
    pub(crate) async fn query(
        &self,
        query: &[u8],
        allowed: Duration,
    ) -> Result<Bytes, MetadataError> {
        self.confirm(allowed).await?;
        blocking(|| self.query_now(query))
    }

    /// Answers an encoded query from the rows as they are here now. Blocks.
    pub(crate) fn query_now(&self, query: &[u8]) -> Result<Bytes, MetadataError> {
        let machine = self.state.machine();
        let mut answer = machine.query(&*self.view_now()?, query);
        // A view is of one drive. When that fails or hangs, the next view is of another.
        if matches!(answer, Err(ApplyError::Kv(lakeport_kv::Error::ReadFailed { .. }))) {
            answer = machine.query(&*self.view_now()?, query);
        }
        answer
            .map(Bytes::from)
            .map_err(|e| MetadataError::Corrupt { plane: self.plane, what: e.to_string() })
    }

    /// Waits until a round has confirmed this copy, and tries again while there is no leader.
    async fn confirm_by(
        &self,
        reads: &Arc<ReadIndex>,
        allowed: Duration,
    ) -> Result<(), MetadataError> {
        let deadline = Instant::now() + allowed;
        loop {
            let Err(reason) = self.round(reads, deadline).await? else {
                return Ok(());
            };
            let now = Instant::now();
            if now >= deadline {
                return Err(self.unavailable(reason));
            }
            let mut leadership = self.leadership.clone();
            leadership.mark_unchanged();
            tokio::select! {
                _ = leadership.changed() => {}
                () = tokio::time::sleep_until(deadline.min(now + RETRY)) => {}
            }
        }
    }

    /// One round; when it found nothing out, why not.
    async fn round<T: Clone + Send + 'static>(
        &self,
        reads: &Arc<ReadIndex<T>>,
        deadline: Instant,
    ) -> Result<Result<T, &'static str>, MetadataError> {
        self.check_alive()?;
        match tokio::time::timeout_at(deadline, reads.confirm()).await {
            Ok(Ok(found)) => Ok(Ok(found)),
            Ok(Err(ReadIndexError::Fatal(reason))) => Err(self.stopped(reason)),
            Ok(Err(ReadIndexError::NoQuorum)) => Ok(Err("no_quorum")),
            Ok(Err(ReadIndexError::NoLeader)) | Err(_) => Ok(Err("no_leader")),
        }
    }

    /// Stops the group. What was acknowledged is flushed already.
    pub(crate) async fn shutdown(&self) {
        self.begin_shutdown();
        // The core's own error is of no use any more.
        let _ = self.raft.shutdown().await;
        self.abort_tasks();
    }

    /// From now on a core that ends is no failure, and nothing waits for space.
    pub(crate) fn begin_shutdown(&self) {
        self.stopping.store(true, Ordering::Release);
        self.state.stop_waiting();
    }

    fn abort_tasks(&self) {
        for task in &self.tasks {
            task.abort();
        }
    }

    /// The index of the last entry that this replica has, in its log or in a snapshot.
    pub(crate) fn log_end(&self) -> Option<u64> {
        let last = self.log.ends().1.map(|id| id.index);
        last.max(self.state.applied().0.map(|id| id.index))
    }

    /// Removes the entries that are committed by now from this node's log. Returns `false` if the time has run out.
    pub(crate) async fn purge_log(&self, allowed: Duration) -> Result<bool, MetadataError> {
        self.confirm(allowed).await?;
        let index = self.state.applied().0.map_or(0, |id| id.index);
        self.erased_through.store(index, Ordering::Relaxed);
        let purged = async {
            while self.log.ends().0.map_or(0, |id| id.index) < index {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        Ok(tokio::time::timeout(allowed, purged).await.is_ok())
    }

    pub(crate) fn state(&self) -> &GroupState {
        &self.state
    }

    pub(crate) fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// What openraft says of the group, as [`metrics_of`].
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        metrics_of(&self.raft)
    }

    fn check_alive(&self) -> Result<(), MetadataError> {
        match self.fatal.get() {
            None => Ok(()),
            Some(report) => Err(self.stopped(report.to_string())),
        }
    }

    /// Why this copy gives no answer. One that was told to stop is no failure: others can be asked.
    fn stopped(&self, reason: String) -> MetadataError {
        let plane = self.plane;
        if self.is_stopping() {
            MetadataError::Unavailable { plane, reason: "shutting_down" }
        } else {
            MetadataError::Fatal { plane, reason }
        }
    }

    fn unavailable(&self, reason: &'static str) -> MetadataError {
        let plane = self.plane;
        MetadataError::Unavailable { plane, reason }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    fn unreadable(&self, error: &dyn std::fmt::Display) -> MetadataError {
        self.stopped(error.to_string())
    }

    fn failed(&self, error: &dyn std::fmt::Display) -> Error {
        Error::Raft { plane: self.plane, reason: error.to_string() }
    }
}

impl Drop for RaftGroup {
    /// A group that is dropped without [`RaftGroup::shutdown`] ends as if the process had.
    fn drop(&mut self) {
        self.begin_shutdown();
        self.abort_tasks();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.raft.clone();
            runtime.spawn(async move { raft.shutdown().await });
        }
    }
}

fn config(plane: Plane, settings: &Settings) -> Result<Config, openraft::ConfigError> {
    let timing = settings.timing;
    let config = Config {
        cluster_name: plane.to_string(),
        heartbeat_interval: timing.heartbeat_ms,
        // `Timers` sends the heartbeats, so that those of all groups coincide.
        enable_tick: false,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        max_payload_entries: ENTRIES_PER_REQUEST,
        // Otherwise a restarted leader campaigns without a pre-vote, and can unseat its successor.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        allow_log_reversion: Some(false),
        // Both are driven by `Retention`, which counts bytes too.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    };
    config.validate()
}
