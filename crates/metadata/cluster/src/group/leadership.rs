use super::clocks::{self, CLOCK_TIMEOUT};
use super::{RaftHandle, Witnesses};
use crate::fatal::FatalHook;
use crate::group::ReadIndex;
use crate::network::PeerTransport;
use crate::propose::Stamper;
use crate::state::GroupState;
use crate::types::{LeaderId, TypeConfig, Vote};
use lakeport_env::Clock;
use lakeport_metadata::ClockGuard;
use lakeport_types::NodeId;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Pause before a leader that could not yet confirm itself tries again.
const RETRY: Duration = Duration::from_millis(20);

/// Pause before a node asks again for votes in the place of a leader that is gone: the others may learn of that
/// a moment later.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// After a leader has exited, a witness leaves this many rounds of the election to the other voters.
const WITNESS_SKIPS: u32 = 3;

#[derive(Clone, Default)]
pub(crate) enum Leadership {
    /// Nobody it knows of.
    #[default]
    Unknown,
    /// Another node.
    Following { leader: NodeId },
    /// This node, and an entry of this leadership is applied: everything acknowledged before is in
    /// the state.
    Leading { leader: LeaderId, stamper: Arc<Mutex<Stamper>> },
}

impl Leadership {
    fn same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Unknown, Self::Unknown) => true,
            (Self::Following { leader: a }, Self::Following { leader: b }) => a == b,
            (Self::Leading { leader: a, .. }, Self::Leading { leader: b, .. }) => a == b,
            _ => false,
        }
    }
}

/// The part of a replica's server metrics that a heartbeat does not change.
#[derive(Clone, Copy, PartialEq)]
struct Role {
    leads: bool,
    vote: Vote,
    leader: Option<u64>,
    is_voter: bool,
}

impl Role {
    fn of(metrics: &RaftServerMetrics<TypeConfig>) -> Self {
        let vote = metrics.vote;
        Self {
            leads: metrics.state.is_leader()
                && vote.committed
                && vote.leader_id.node_id == metrics.id,
            vote,
            leader: metrics.current_leader,
            is_voter: metrics.state != ServerState::Learner,
        }
    }
}

/// Watches one group: tells who leads it, and that it has ended.
pub(crate) struct Steward {
    pub(crate) raft: RaftHandle,
    pub(crate) state: Arc<GroupState>,
    pub(crate) read_index: Arc<ReadIndex>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) clock_guard: Arc<ClockGuard>,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) fatal: Arc<FatalHook>,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) witnesses: Witnesses,
}

impl Steward {
    /// Runs until the group's core ends. A core that ends by itself has failed: openraft would go
    /// on answering errors for ever, so the node is told to end.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        let plane = self.state.plane();
        loop {
            let role = Role::of(&metrics.borrow_and_update());
            let Role { leads, vote, leader, .. } = role;
            let mut followed = None;
            let settled = match leader {
                _ if leads => self.lead(vote.leader_id).await,
                Some(other) if other != *self.raft.node_id() => {
                    let leader = NodeId(other);
                    self.publish(Leadership::Following { leader });
                    followed = Some(leader);
                    true
                }
                _ => {
                    self.publish(Leadership::Unknown);
                    true
                }
            };
            tokio::select! {
                changed = metrics.wait_until(|m| Role::of(m) != role) => if changed.is_err() { break },
                () = tokio::time::sleep(RETRY), if !settled => {}
                () = self.outlive(followed, role) => {}
            }
        }
        self.publish(Leadership::Unknown);
        if !self.stopping.load(Ordering::Acquire) {
            let stopped = self.raft.is_initialized().await;
            let reason = stopped.map_or_else(|fatal| fatal.to_string(), |_| "ended".into());
            self.fatal.report(Some(plane), format!("raft core: {reason}"));
        }
    }

    /// Begins a leadership, once an entry of it is applied; tells whether that is done.
    async fn lead(&self, leader: LeaderId) -> bool {
        if matches!(&*self.leadership.borrow(), Leadership::Leading { leader: l, .. } if *l == leader)
        {
            return true;
        }
        // What an earlier leadership stamped by is not valid any more.
        self.publish(Leadership::Unknown);
        if self.read_index.confirm().await.is_err() {
            return false;
        }
        if !self.clock_agrees().await {
            self.resign().await;
            return false;
        }
        let stamper =
            Stamper::begin(self.clock.clone(), self.clock_guard.clone(), self.state.stamp());
        let stamper = Arc::new(Mutex::new(stamper));
        self.publish(Leadership::Leading { leader, stamper });
        true
    }

    /// Waits for the end of the leader's process, and then asks for votes without waiting for a time-out. Nobody
    /// keeps to the lease of a leader that it knows to be gone; who has not heard of that refuses, and the leader
    /// stays. So it takes a majority that can't reach it, and one broken line changes nothing.
    ///
    /// A learner ends the lease too: it may be a voter that has not yet received the entry that says so.
    async fn outlive(&self, leader: Option<NodeId>, role: Role) {
        let Some(leader) = leader else {
            return std::future::pending().await;
        };
        for attempt in 0..=u32::MAX {
            self.transport.until_gone(leader).await;
            if attempt == 0 && role.is_voter {
                tracing::info!(plane = %self.state.plane(), %leader, "the leader's process has exited; starting an election");
            }
            // To openraft it is a leader that hands over, though to nobody who could take it: that ends its
            // lease here. Both calls fail only when the group has ended, which the metrics tell too.
            let end_of_lease = TransferLeaderRequest::new(role.vote, leader.0, None);
            let _ = self.raft.handle_transfer_leader(end_of_lease).await;
            if !role.is_voter {
                return std::future::pending().await;
            }
            if attempt >= WITNESS_SKIPS || !self.witnesses.contains(NodeId(*self.raft.node_id())) {
                let _ = self.raft.trigger().elect(true).await;
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    /// Compares the wall clock with those of the other voters: stamps from next year would end every token, and
    /// keep all garbage until they are repaired.
    async fn clock_agrees(&self) -> bool {
        let plane = self.state.plane();
        let wrong_by = clocks::wrong_by(plane, &self.raft, &*self.clock, &*self.transport).await;
        if let Some(ms) = wrong_by {
            tracing::error!(%plane, wrong_by_ms = ms, "this node's clock is wrong; transferring leadership");
        }
        wrong_by.is_none()
    }

    /// Hands leadership to another voter, and leaves it time to take over.
    async fn resign(&self) {
        let me = *self.raft.node_id();
        let other = self
            .raft
            .voter_ids()
            .filter(|id| *id != me)
            .min_by_key(|id| self.witnesses.contains(NodeId(*id)));
        if let Some(other) = other {
            // When it fails this node tries to lead again, and finds the same.
            let _ = self.raft.trigger().transfer_leader(other).await;
        }
        tokio::time::sleep(CLOCK_TIMEOUT).await;
    }

    fn publish(&self, leadership: Leadership) {
        let plane = self.state.plane();
        let changed = self.leadership.send_if_modified(|current| {
            let changed = !current.same_as(&leadership);
            if changed {
                *current = leadership.clone();
            }
            changed
        });
        if !changed {
            return;
        }
        let leads = matches!(leadership, Leadership::Leading { .. });
        let group = plane.to_string();
        metrics::gauge!("lakeport_raft_is_leader", "group" => group.clone()).set(if leads {
            1.0
        } else {
            0.0
        });
        // A group with one voter has no elections worth reporting.
        let is_alone = self.raft.voter_ids().eq([*self.raft.node_id()]);
        match leadership {
            Leadership::Unknown if is_alone => {}
            Leadership::Unknown => tracing::info!(%plane, "no leader known"),
            Leadership::Following { leader } => {
                metrics::counter!("lakeport_raft_leader_changes_total", "group" => group)
                    .increment(1);
                tracing::info!(%plane, %leader, "following a leader");
            }
            Leadership::Leading { leader, .. } => {
                metrics::counter!("lakeport_raft_leader_changes_total", "group" => group)
                    .increment(1);
                metrics::gauge!("lakeport_raft_term", "group" => plane.to_string())
                    .set(leader.term as f64);
                if !is_alone {
                    tracing::info!(%plane, term = leader.term, "elected leader");
                }
            }
        }
    }
}
