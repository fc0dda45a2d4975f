use super::replies::{decode_question, encode_reply};
use super::snapshot_parts;
use super::transport::{Question, Reply};
use crate::format::{
    FormatError, decode_append, decode_snapshot_head, decode_transfer, decode_vote_request,
    encode_appended, encode_transferred, encode_vote_response,
};
use crate::group::{RaftGroup, RaftHandle, metrics_of};
use crate::types::TypeConfig;
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_metadata::{MetadataError, Plane};
use lakeport_rpc::{Caller, Frame, Frames, Refusal, Service};
use lakeport_types::NodeId;
use openraft::raft::VoteRequest;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

pub(super) const SERVICE: &str = "raft";
pub(super) const ASK: &str = "ask";
/// An optional prefix of every method. Versions below feature level 21 don't know it, and so refuse the call.
pub(super) const CURRENT_ONLY: &str = "level21_";

/// Answers peers for the groups of this node. It is registered before they start: they need each other
/// to begin.
#[derive(Clone, Default)]
pub struct PeerService {
    groups: Arc<RwLock<HashMap<Plane, Arc<RaftGroup>>>>,
}

impl PeerService {
    pub const NAME: &'static str = SERVICE;

    /// For each group that this node leads, the index of the last committed entry that `node` has flushed.
    pub fn acknowledged_by(&self, node: NodeId) -> Vec<(Plane, u64)> {
        let groups: Vec<Arc<RaftGroup>> = self.groups.read().values().cloned().collect();
        let led = groups.iter().filter(|group| group.leads());
        led.filter_map(|group| Some((group.plane(), group.acknowledged_by(node)?))).collect()
    }

    /// The index of the last entry of a group here; `None` without a replica, or with an empty one.
    pub fn log_end(&self, plane: Plane) -> Option<u64> {
        self.group(plane)?.log_end()
    }

    /// Whether a group runs here and knows a leader.
    pub fn has_leader(&self, plane: Plane) -> bool {
        self.group(plane).is_some_and(|group| group.has_leader())
    }

    pub(crate) fn add(&self, group: Arc<RaftGroup>) {
        self.groups.write().insert(group.plane(), group);
    }

    pub(crate) fn remove(&self, plane: Plane) {
        self.groups.write().remove(&plane);
    }

    /// Lets go of all groups: their state is closed when nobody holds them.
    pub(crate) fn clear(&self) {
        self.groups.write().clear();
    }

    fn group(&self, plane: Plane) -> Option<Arc<RaftGroup>> {
        self.groups.read().get(&plane).cloned()
    }

    fn replica(&self, plane: Plane) -> Result<Arc<RaftGroup>, Refusal> {
        let group = self.group(plane);
        group.ok_or_else(|| Refusal::NotNow(format!("this node has no replica of {plane}")))
    }

    fn raft(&self, plane: Plane) -> Result<RaftHandle, Refusal> {
        Ok(self.replica(plane)?.raft().clone())
    }

    /// Decodes a vote request for the replica that it addresses. An empty replica must not vote: it
    /// has none of the acknowledged entries, so it could elect a candidate that lacks them too.
    fn voter(&self, request: &Frame) -> Result<(RaftHandle, VoteRequest<TypeConfig>), Refusal> {
        let message = decode_vote_request(&request.head).map_err(unread)?;
        let plane = message.plane;
        let raft = self.raft(plane)?;
        let metrics = metrics_of(&raft);
        if metrics.last_log_index.is_none() {
            return Err(Refusal::NotNow(format!("this node's replica of {plane} is empty")));
        }
        Ok((raft, message.for_voter(metrics.vote)))
    }

    async fn ask(&self, request: Frame, allowed: Duration) -> Result<Frame, Refusal> {
        let (plane, question) = decode_question(&request.head, request.body).map_err(unread)?;
        let reply = match self.group(plane) {
            Some(group) => answer(&group, question, allowed).await,
            None => Reply::Elsewhere(None),
        };
        let (head, body) = encode_reply(reply);
        let head = Bytes::from(head);
        Ok(Frame { head, body })
    }
}

async fn answer(group: &RaftGroup, question: Question, allowed: Duration) -> Reply {
    let answered = match question {
        Question::Wall => Ok(Reply::Wall(group.wall())),
        Question::Propose(_) | Question::ReadIndex | Question::ReadIndexAtHeartbeat
            if !group.leads() =>
        {
            return Reply::Elsewhere(group.leader());
        }
        Question::Propose(command) => match group.admit(&command) {
            Ok(()) => group.propose(command).await.map(|o| Reply::Done(o.into())),
            Err(error) => Err(error),
        },
        Question::Capacity => Ok(Reply::Capacity(group.capacity())),
        Question::ReadIndex => group.read_index(allowed).await.map(Reply::ReadIndex),
        Question::ReadIndexAtHeartbeat => {
            group.read_index_at_heartbeat().await.map(Reply::ReadIndex)
        }
        Question::Query(query) => group.query(&query, allowed).await.map(Reply::Done),
    };
    match answered {
        Ok(reply) => reply,
        Err(MetadataError::Unavailable { reason: "no_leader", .. }) => {
            Reply::Elsewhere(group.leader())
        }
        Err(error) => Reply::Failed(error),
    }
}

fn without_prefix(method: &str) -> &str {
    method.strip_prefix(CURRENT_ONLY).unwrap_or(method)
}

fn unread(error: FormatError) -> Refusal {
    Refusal::NotUnderstood(error.to_string())
}

/// A core that has stopped may have taken the request before.
fn stopped(error: &dyn std::fmt::Display) -> Refusal {
    Refusal::NotNow(error.to_string())
}

#[async_trait]
impl Service for PeerService {
    async fn call(
        &self,
        _: Caller,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, Refusal> {
        let answer = match without_prefix(method) {
            "append" => {
                let (plane, request) =
                    decode_append(&request.head, &request.body).map_err(unread)?;
                let group = self.replica(plane)?;
                if !group.accepts(&request) {
                    return Err(Refusal::NotNow("the metadata drives are full".into()));
                }
                let answer = group.raft().append_entries(request).await;
                encode_appended(&answer.map_err(|e| stopped(&e))?)
            }
            "vote" => {
                let (raft, request) = self.voter(&request)?;
                let answer = raft.vote(request).await;
                encode_vote_response(&answer.map_err(|e| stopped(&e))?)
            }
            "pre_vote" => {
                let (raft, request) = self.voter(&request)?;
                let answer = raft.pre_vote(request).await;
                encode_vote_response(&answer.map_err(|e| stopped(&e))?)
            }
            "transfer_leader" => {
                let (plane, request) = decode_transfer(&request.head).map_err(unread)?;
                let answer = self.raft(plane)?.handle_transfer_leader(request).await;
                encode_transferred(&answer.map_err(|e| stopped(&e))?)
            }
            snapshot_parts::METHOD => Vec::new(),
            ASK => return self.ask(request, allowed).await,
            _ => return Err(Refusal::unknown_method(method)),
        };
        Ok(Frame::of(answer))
    }

    /// Takes a part of a snapshot.
    async fn take(
        &self,
        _: Caller,
        method: &str,
        mut frames: Frames,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        if without_prefix(method) != snapshot_parts::METHOD {
            return Err(Refusal::unknown_method(method));
        }
        let first = frames.next().await.map_err(Refusal::NotNow)?;
        let first = first.ok_or_else(|| Refusal::NotUnderstood("empty snapshot stream".into()))?;
        let (plane, vote, meta) = decode_snapshot_head(&first.head).map_err(unread)?;
        let group = self.replica(plane)?;
        snapshot_parts::receive(&group, vote, meta, &first.body, frames).await
    }
}
