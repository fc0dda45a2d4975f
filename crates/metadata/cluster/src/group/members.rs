//! Who belongs to a group, as its leader sees and changes it.

use super::RaftGroup;
use crate::types::{CommandBatch, PeerNode, TypeConfig};
use lakeport_types::{NodeId, TimestampMs};
use openraft::ChangeMembers;
use openraft::Instant;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that takes over does so within a heartbeat; one that can't is not waited for.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

/// How soon a voter has to have a new entry flushed to be given leadership. An election takes it several such
/// writes, and nobody can read or change the group meanwhile.
const QUICK: Duration = Duration::from_millis(100);

/// Entries that it has to flush so soon, one after the other: a slow drive may be idle for a moment.
const QUICK_IN_ROW: u32 = 3;

/// How many times as fast as the log here one has to be to lead in its place. A little faster is chance, and the next
/// moment it is the other way round.
const FASTER: u32 = 3;

/// Entries that a member may be behind and count as caught up: less than a leader sends at once.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// How long voters may take to have what their leader has before one counts as behind: many times what an entry takes
/// on busy drives.
const CATCHES_UP: Duration = Duration::from_secs(1);

/// A member and how long it has been silent; `None` when it never answered this leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberAck {
    pub(crate) node: NodeId,
    pub(crate) silent_for: Option<Duration>,
}

impl RaftGroup {
    pub(crate) fn members(&self) -> BTreeSet<NodeId> {
        let raft = self.raft();
        let ids = raft.voter_ids().chain(raft.learner_ids());
        ids.map(NodeId).collect()
    }

    /// Whether no change of the votes is under way.
    pub(crate) async fn votes_are_settled(&self) -> bool {
        let settled = self.raft().with_raft_state(|state| {
            let membership = state.membership_state.effective().membership();
            membership.get_joint_config().len() == 1
        });
        settled.await.unwrap_or(false)
    }

    /// When each of the others last answered this leader. Empty on other nodes.
    pub(crate) fn acks(&self) -> Vec<MemberAck> {
        let metrics = self.metrics();
        let heartbeats = metrics.heartbeat.iter().flatten();
        let acks = heartbeats.map(|(id, at)| MemberAck {
            node: NodeId(*id),
            silent_for: at.as_ref().map(|at| at.into_inner().elapsed()),
        });
        acks.collect()
    }

    /// Whether a member has answered this leader recently enough to be given leadership.
    pub(crate) fn is_responsive(&self, node: NodeId) -> bool {
        let ack = self.acks().into_iter().find(|ack| ack.node == node);
        ack.and_then(|ack| ack.silent_for).is_some_and(|time| time < HAND_OVER_TIMEOUT)
    }

    /// Gives a node a copy of the group. Returns when that is committed; the copy fills behind it.
    pub(crate) async fn add_learner(&self, node: NodeId, peer: PeerNode) -> Result<(), String> {
        let added = self.raft().add_learner(node.0, peer, false).await;
        added.map(drop).map_err(|e| e.to_string())
    }

    /// Takes a copy away from a node that has no vote.
    pub(crate) async fn remove_learner(&self, node: NodeId) -> Result<(), String> {
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([node.0]));
        let changed = self.raft().change_membership(change, true).await;
        changed.map(drop).map_err(|e| e.to_string())
    }

    /// Gives the votes to these members. Who loses one keeps a copy.
    ///
    /// # Cancel safety
    /// Dropped half way, it leaves the group with the voters of before and after, until [`Self::settle_votes`].
    pub(crate) async fn change_voters(&self, voters: &BTreeSet<NodeId>) -> Result<(), String> {
        let ids = voters.iter().map(|node| node.0).collect();
        let change = ChangeMembers::ReplaceAllVoters(ids);
        let changed = self.raft().change_membership(change, true).await;
        changed.map(drop).map_err(|e| e.to_string())
    }

    /// Ends a change of the votes that was cut off half way, as it was meant.
    pub(crate) async fn settle_votes(&self) -> Result<(), String> {
        let nothing_more = ChangeMembers::AddVoterIds(BTreeSet::new());
        let changed = self.raft().change_membership(nothing_more, true).await;
        changed.map(drop).map_err(|e| e.to_string())
    }

    /// Whether a member has nearly all of the log, as far as this leader knows: it could vote, or lead,
    /// without anybody waiting for it.
    pub(crate) fn is_caught_up(&self, node: NodeId) -> bool {
        if node.0 == *self.raft().node_id() {
            return true;
        }
        let metrics = self.metrics();
        let mut followers = metrics.replication.iter().flatten();
        let found = followers.find(|(id, _)| **id == node.0);
        let at = found.and_then(|(_, at)| at.as_ref()).map(|at| at.index);
        let last = metrics.last_log_index.unwrap_or(0);
        at.is_some_and(|at| at + CAUGHT_UP_ENTRIES >= last)
    }

    /// The last committed entry that a member has flushed, as this leader knows. No later leader takes it back. openraft
    /// never sends it again, and does not report a member that has lost it.
    pub(crate) fn acknowledged_by(&self, node: NodeId) -> Option<u64> {
        let metrics = self.metrics();
        let matched = metrics.replication.as_ref()?.get(&node.0)?.as_ref()?;
        Some(matched.index.min(metrics.last_applied.as_ref()?.index))
    }

    /// Voters that don't get within a moment what this leader has now: without that they can't help to decide.
    pub(crate) async fn voters_behind(&self) -> Vec<NodeId> {
        let me = *self.raft().node_id();
        let others: Vec<u64> = self.raft().voter_ids().filter(|id| *id != me).collect();
        let mut metrics = self.raft().metrics();
        let last = self.metrics().last_log_index;
        let all_there = metrics.wait_until(|m| lacking(m, &others, last).is_empty());
        match tokio::time::timeout(CATCHES_UP, all_there).await {
            Ok(_) => Vec::new(),
            Err(_) => lacking(&self.metrics(), &others, last),
        }
    }

    /// Whether a member flushes new entries without delay. Writes some, without commands, to find out.
    pub(crate) async fn is_quick(&self, node: NodeId) -> bool {
        self.flushes_within(node, QUICK).await
    }

    async fn flushes_within(&self, node: NodeId, most: Duration) -> bool {
        let mut last = self.write_nothing().await;
        for _ in 0..QUICK_IN_ROW {
            let Some(before) = last else {
                return false;
            };
            last = self.flushes_one_within(node, before, most).await;
        }
        last.is_some()
    }

    /// Writes an entry without commands, and returns its place in the log.
    async fn write_nothing(&self) -> Option<u64> {
        let nothing = CommandBatch::encode(TimestampMs(0), &[]);
        let written = self.raft().client_write(nothing).await.ok()?;
        Some(written.log_id.index)
    }

    /// Writes the entry behind `last`, and returns its place if the member has it in time.
    async fn flushes_one_within(&self, node: NodeId, last: u64, most: Duration) -> Option<u64> {
        let mut metrics = self.raft().metrics();
        let has_more = metrics.wait_until(|m| {
            let mut members = m.replication.iter().flatten();
            let found = members.find(|(id, _)| **id == node.0);
            found.is_some_and(|(_, at)| at.map(|id| id.index) > Some(last))
        });
        // Both at once: who waits for the write first waits for the log here, and then the others always seem quick.
        let flushed = tokio::time::timeout(most, has_more);
        let (written, flushed) = tokio::join!(self.write_nothing(), flushed);
        written.filter(|_| matches!(flushed, Ok(Ok(_))))
    }

    /// Another voter that flushes without delay and much faster than this node, which takes `own`; if there is one.
    pub(crate) async fn faster_voter(&self, own: Duration) -> Option<NodeId> {
        let me = *self.raft().node_id();
        let most = QUICK.min(own / FASTER);
        for voter in self.voters().into_iter().filter(|node| node.0 != me) {
            if !self.witnesses.contains(voter) && self.flushes_within(voter, most).await {
                return Some(voter);
            }
        }
        None
    }

    /// Hands leadership to the voter that is nearest to the end of the log, and waits shortly for it to
    /// take over. A witness is chosen only if no other voter responds and has caught up.
    pub(crate) async fn hand_over(&self) {
        let me = *self.raft().node_id();
        let voters: BTreeSet<u64> = self.raft().voter_ids().collect();
        let metrics = self.metrics();
        let others = metrics.replication.iter().flatten();
        let others = others.filter(|(id, _)| **id != me && voters.contains(*id));
        let rank = |node| {
            let is_able = self.is_responsive(node) && self.is_caught_up(node);
            (is_able, is_able && !self.witnesses.contains(node))
        };
        if let Some((next, _)) = others.max_by_key(|(id, at)| (rank(NodeId(**id)), **at)) {
            self.hand_over_to(NodeId(*next)).await;
        }
    }

    /// Hands leadership to a voter, and waits shortly for it to take over. Says whether it has.
    pub(crate) async fn hand_over_to(&self, next: NodeId) -> bool {
        let me = *self.raft().node_id();
        let next = next.0;
        if self.raft().trigger().transfer_leader(next).await.is_err() {
            return false;
        }
        let mut server = self.raft().server_metrics();
        let taken = server.wait_until(|m| m.current_leader.is_some_and(|id| id != me));
        let taken = tokio::time::timeout(HAND_OVER_TIMEOUT, taken).await;
        // Another one may have been elected.
        let is_taken = matches!(&taken, Ok(Ok(now)) if now.current_leader == Some(next));
        tracing::info!(plane = %self.plane(), to = next, is_taken, "leadership transfer finished");
        is_taken
    }
}

/// Which of these members have, as far as their leader knows, less than the entry `last`.
fn lacking(metrics: &RaftMetrics<TypeConfig>, members: &[u64], last: Option<u64>) -> Vec<NodeId> {
    let has_it = |node: &u64| {
        let mut known = metrics.replication.iter().flatten();
        known.any(|(id, at)| id == node && at.map(|at| at.index) >= last)
    };
    let lacking = members.iter().filter(|node| !has_it(node));
    lacking.copied().map(NodeId).collect()
}
