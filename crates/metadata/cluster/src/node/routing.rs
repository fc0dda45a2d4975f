//! Routes proposals and queries to a node that can serve the group.

use super::groups::Groups;
use crate::group::RaftGroup;
use crate::network::{Peer, Question, Reply};
use bytes::Bytes;
use lakeport_env::{Backoff, Retries};
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The pause between rounds over the candidates. An election takes about a second.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// How long the local replica may take to confirm, or a peer to answer a lookup, before another node
/// is tried. The replica or peer may be catching up, paused, or silently gone.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The last known leaders of the groups that have no local replica.
#[derive(Default)]
pub(crate) struct Hints(Mutex<HashMap<Plane, NodeId>>);

impl Hints {
    fn get(&self, plane: Plane) -> Option<NodeId> {
        self.0.lock().get(&plane).copied()
    }

    fn set(&self, plane: Plane, leader: Option<NodeId>) {
        let mut hints = self.0.lock();
        match leader {
            Some(leader) => hints.insert(plane, leader),
            None => hints.remove(&plane),
        };
    }
}

/// The rounds over the candidates. No pause ends after the timeout.
fn rounds(timeout: Duration) -> Retries {
    Backoff::constant(PAUSE).within(timeout.saturating_sub(PAUSE)).start()
}

impl Groups {
    /// Proposes an encoded command locally, or forwards it to the leader. It is retried only if it
    /// certainly was not proposed.
    pub(super) async fn propose(
        &self,
        plane: Plane,
        command: Bytes,
    ) -> Result<Bytes, MetadataError> {
        let deadline = Instant::now() + self.propose_timeout;
        let mut reason = "no_leader";
        let mut retries = rounds(self.propose_timeout);
        loop {
            let here = self.local(plane);
            if let Some(group) = here.as_ref().filter(|g| g.leads() || g.is_alone()) {
                // If leadership is lost before the command is proposed, it is forwarded instead.
                let outcome = match group.admit(&command) {
                    Ok(()) => group.propose(command.clone()).await,
                    Err(refused) => Err(refused),
                };
                match outcome {
                    Err(MetadataError::Unavailable { reason: "no_leader", .. })
                        if !group.is_alone() => {}
                    outcome => return outcome.map(Bytes::from),
                }
            }
            for node in self.candidates(plane, here.as_deref()).await? {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    break;
                }
                let requested = self.ask(plane, node, Question::Propose(command.clone()), left);
                match requested.await {
                    Ok(Some(Reply::Done(outcome))) => return Ok(outcome),
                    Ok(Some(Reply::Failed(MetadataError::Unavailable { reason: why, .. }))) => {
                        reason = why;
                    }
                    Ok(Some(Reply::Failed(error))) => return Err(error),
                    Ok(_) => {}
                    Err(()) => {
                        return Err(MetadataError::OutcomeUnknown {
                            plane,
                            reason: "connection_lost",
                        });
                    }
                }
            }
            if !retries.wait().await {
                return Err(MetadataError::Unavailable { plane, reason });
            }
        }
    }

    /// Returns the local replica after it has applied everything acknowledged before this call, or
    /// `None` if another node must be asked.
    pub(super) async fn confirmed_here(
        &self,
        plane: Plane,
    ) -> Result<Option<Arc<RaftGroup>>, MetadataError> {
        let Some(group) = self.local(plane) else {
            return Ok(None);
        };
        if group.is_alone() {
            group.confirm(self.read_timeout).await?;
            return Ok(Some(group));
        }
        match group.confirm(ATTEMPT_TIMEOUT.min(self.read_timeout)).await {
            Ok(()) => Ok(Some(group)),
            // A node whose replica has failed forwards its queries until it exits.
            Err(MetadataError::Unavailable { .. } | MetadataError::Fatal { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends an encoded lookup to a node with a replica of the group. Queries change nothing, so
    /// they can always be retried.
    pub(super) async fn query_elsewhere(
        &self,
        plane: Plane,
        query: Bytes,
    ) -> Result<Bytes, MetadataError> {
        let deadline = Instant::now() + self.read_timeout;
        let mut reason = "no_copy";
        let mut retries = rounds(self.read_timeout);
        let at_leader = self.leader_lookups.try_acquire();
        loop {
            let mut nodes = self.candidates(plane, None).await?;
            let n_near =
                nodes.iter().take_while(|node| !self.deps.witnesses.contains(**node)).count();
            if at_leader.is_err() && n_near > 0 {
                nodes[..n_near]
                    .rotate_left(self.n_spread_lookups.fetch_add(1, Ordering::Relaxed) % n_near);
            }
            for node in nodes {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    break;
                }
                let allowed = left.min(ATTEMPT_TIMEOUT);
                let requested = self.ask(plane, node, Question::Query(query.clone()), allowed);
                match requested.await {
                    Ok(Some(Reply::Done(answer))) => return Ok(answer),
                    Ok(Some(Reply::Failed(MetadataError::Unavailable { reason: why, .. }))) => {
                        reason = why;
                    }
                    Ok(Some(Reply::Failed(error))) => return Err(error),
                    Ok(_) | Err(()) => {}
                }
            }
            if !retries.wait().await {
                return Err(MetadataError::Unavailable { plane, reason });
            }
        }
    }

    /// Returns the nodes to try for a group: its last known leader, and then its other voters.
    pub(super) async fn candidates(
        &self,
        plane: Plane,
        here: Option<&RaftGroup>,
    ) -> Result<Vec<NodeId>, MetadataError> {
        let leader = here.and_then(|group| group.leader());
        let leader = leader.or_else(|| self.hints.get(plane));
        let mut members: Vec<NodeId> = match (here, plane) {
            (Some(group), _) => group.voters(),
            (None, Plane::Control) => Vec::new(),
            (None, Plane::Index(id)) => {
                let map = self.control(Freshness::Confirmed).await?.map()?;
                let row = map.as_ref().and_then(|map| map.index_groups.get(&id));
                let row = row.ok_or(MetadataError::NoSuchGroup { plane })?;
                row.voters.iter().chain(&row.former_voters).copied().collect()
            }
        };
        // Listings and inline objects should not cross the link to a witness.
        members.sort_by_key(|node| self.deps.witnesses.contains(*node));
        let mut nodes: Vec<NodeId> = leader.into_iter().collect();
        nodes.extend(members.into_iter().filter(|node| Some(*node) != leader));
        // A node that just joined knows no member of the group until the leader contacts it.
        if nodes.is_empty() {
            nodes.clone_from(&self.first_contacts);
        }
        nodes.retain(|node| *node != self.node);
        Ok(nodes)
    }

    /// Sends one request to one node. `Ok(None)` means that the node certainly didn't act on it,
    /// and `Err` that the outcome is unknown.
    pub(super) async fn ask(
        &self,
        plane: Plane,
        node: NodeId,
        question: Question,
        allowed: Duration,
    ) -> Result<Option<Reply>, ()> {
        let peer = Peer { plane, node, address: String::new() };
        let is_preferred =
            matches!(question, Question::Propose(_)) || !self.deps.witnesses.contains(node);
        let mut asking = std::pin::pin!(self.transport.ask(&peer, question, allowed));
        let answer = match tokio::time::timeout(ATTEMPT_TIMEOUT, &mut asking).await {
            Ok(answer) => answer,
            Err(_) => {
                // Clearing the hint keeps other requests from waiting for the same node.
                self.hints.set(plane, None);
                asking.await
            }
        };
        match answer {
            Ok(Reply::Elsewhere(leader)) => {
                self.hints.set(plane, leader.filter(|l| *l != node));
                Ok(Some(Reply::Elsewhere(leader)))
            }
            // It does not show that the replica serves the group.
            Ok(reply @ Reply::Capacity(_)) => Ok(Some(reply)),
            Ok(reply) => {
                self.hints.set(plane, is_preferred.then_some(node));
                Ok(Some(reply))
            }
            Err(error) => {
                tracing::debug!(%plane, %error, "request to a peer failed");
                self.hints.set(plane, None);
                if error.undone { Ok(None) } else { Err(()) }
            }
        }
    }
}
