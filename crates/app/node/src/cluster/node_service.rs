//! What one node asks another: to do something on its own machine for an operator, and how it is.

use super::join::{decode, encode};
use super::leaders::Leaders;
use crate::health::NodeHealth;
use async_trait::async_trait;
use futures::future::{BoxFuture, join_all};
use lakeport_admin::{AdminError, Build, DriveReplacer, ErrorBody, GroupStatus};
use lakeport_admin_api::BackgroundJob;
use lakeport_gateway::Health;
use lakeport_heal::{Batch, BatchPeers, BatchReport, Healer, JobId, NotStopped};
use lakeport_rpc::{Caller, Error, Frame, Lane, Peers, Refusal, Service};
use lakeport_types::{DriveId, ErrorClass, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

const SERVICE: &str = "node";
const REPLACE_DRIVE: &str = "replace_drive";
const ADD_DRIVE: &str = "add_drive";
const ATTACH_DRIVE: &str = "attach_drive";
const IS_READY: &str = "is_ready";
const BUILD: &str = "build";
const JOBS: &str = "jobs";
const BACKGROUND_JOBS: &str = "background_jobs";
const STOP_JOB: &str = "stop_job";
const RUN_BATCH: &str = "run_batch";
const LED_GROUPS: &str = "led_groups";
const HAND_ON: &str = "hand_on";
const EXCHANGE_VOTE: &str = "exchange_vote";
const REACHED: &str = "reached";
const REBUILD_NOTICES: &str = "rebuild_notices";
/// Formatting a drive preallocates its first segments.
const FORMAT_TIMEOUT: Duration = Duration::from_secs(120);
/// A node that serves knows at once whether it does.
const READY_TIMEOUT: Duration = Duration::from_secs(2);
/// What a process does it has in memory; a busy one takes a moment. So does one that waits for voters that are behind, or
/// for another leader.
const JOBS_TIMEOUT: Duration = Duration::from_secs(3);

/// A node that probes others waits for each of them, and may be busy.
const REACHED_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct NodeService {
    pub(crate) node: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) replacer: Arc<dyn DriveReplacer>,
    pub(crate) health: Arc<NodeHealth>,
    pub(crate) healer: Healer,
    pub(crate) leaders: Arc<Leaders>,
}

impl NodeService {
    pub(crate) const NAME: &'static str = SERVICE;
}

/// What became of a drive.
#[derive(Serialize, Deserialize)]
enum Made {
    By(DriveId),
    Refused(ErrorBody),
}

impl From<Result<DriveId, AdminError>> for Made {
    fn from(made: Result<DriveId, AdminError>) -> Self {
        match made {
            Ok(new) => Self::By(new),
            Err(error) => Self::Refused(error.body().clone()),
        }
    }
}

#[async_trait]
impl Service for NodeService {
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        if caller == Caller::Joining {
            return Err(Refusal::NotAllowed("only cluster members may call this"));
        }
        Ok(match method {
            REPLACE_DRIVE => {
                let made = self.replacer.replace(decode(&request)?).await;
                encode(&Made::from(made))
            }
            ADD_DRIVE => {
                let path: String = decode(&request)?;
                let made = self.replacer.add(self.node, &path).await;
                encode(&Made::from(made))
            }
            ATTACH_DRIVE => {
                let path: String = decode(&request)?;
                let made = self.replacer.attach(self.node, &path).await;
                encode(&Made::from(made))
            }
            IS_READY => encode(&self.health.report().ready),
            REACHED => {
                let nodes: Vec<NodeId> = decode(&request)?;
                encode(&reached_from_here(&self.peers, &nodes).await)
            }
            REBUILD_NOTICES => {
                let notices = self.health.rebuilds.outages.read().clone();
                encode(&notices)
            }
            BUILD => encode(&crate::version::local()),
            JOBS => encode(&self.healer.jobs()),
            BACKGROUND_JOBS => encode(&self.health.jobs.local()),
            STOP_JOB => {
                let job: String = decode(&request)?;
                let job: JobId = job.parse().map_err(Refusal::NotUnderstood)?;
                encode(&self.healer.stop(job).err())
            }
            RUN_BATCH => {
                // A node that is starting, stopping or cut off would report healthy drives as unreachable.
                if !self.health.report().ready {
                    return Err(Refusal::NotNow("the node is not ready".to_owned()));
                }
                let report = self.healer.run_batch(decode(&request)?).await;
                encode(&report.map_err(Refusal::NotNow)?)
            }
            LED_GROUPS => encode(&self.leaders.led_here().await),
            HAND_ON => {
                let (group, to) = decode(&request)?;
                encode(&self.leaders.hand_on_here(group, to).await.err())
            }
            EXCHANGE_VOTE => {
                let (from, to) = decode(&request)?;
                encode(&self.leaders.exchange_vote_here(from, to).await.err())
            }
            _ => return Err(Refusal::NotUnderstood(format!("no method {method}"))),
        })
    }
}

/// Sends batches of a verify or heal to other nodes. An older release refuses the call.
pub(crate) struct BatchClient(pub(crate) Arc<Peers>);

impl BatchPeers for BatchClient {
    fn run(
        &self,
        node: NodeId,
        batch: Batch,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<BatchReport, String>> {
        Box::pin(async move { call(&self.0, node, RUN_BATCH, &batch, timeout).await })
    }
}

pub(crate) async fn replace_on(
    peers: &Peers,
    node: NodeId,
    lost: DriveId,
) -> Result<DriveId, AdminError> {
    make_on(peers, node, REPLACE_DRIVE, &lost).await
}

pub(crate) async fn add_on(peers: &Peers, node: NodeId, path: &str) -> Result<DriveId, AdminError> {
    make_on(peers, node, ADD_DRIVE, &path).await
}

/// Has another node take over the drive at one of its paths.
pub(crate) async fn attach_on(
    peers: &Peers,
    node: NodeId,
    path: &str,
) -> Result<DriveId, AdminError> {
    make_on(peers, node, ATTACH_DRIVE, &path).await
}

async fn make_on(
    peers: &Peers,
    node: NodeId,
    method: &str,
    what: &impl Serialize,
) -> Result<DriveId, AdminError> {
    match call(peers, node, method, what, FORMAT_TIMEOUT).await {
        Ok(Made::By(new)) => Ok(new),
        Ok(Made::Refused(body)) => {
            let error = AdminError::new(ErrorClass::PreconditionFailed, &body.code, body.message);
            Err(error.with_remedy(&body.remedy))
        }
        Err(why) => {
            let message = format!("the drive's node {node} does not respond: {why}");
            Err(AdminError::new(ErrorClass::Unavailable, "NodeUnreachable", message))
        }
    }
}

pub(super) async fn jobs_on(peers: &Peers, node: NodeId) -> Result<Vec<Value>, String> {
    call(peers, node, JOBS, &(), JOBS_TIMEOUT).await
}

/// The version and commit of another node. Version 0.1.0 refuses the call.
pub(crate) async fn build_of(peers: &Peers, node: NodeId) -> Result<Build, String> {
    call(peers, node, BUILD, &(), READY_TIMEOUT).await
}

/// The background jobs of another node. An older release refuses the call.
pub(crate) async fn background_jobs_on(
    peers: &Peers,
    node: NodeId,
) -> Result<Vec<BackgroundJob>, String> {
    call(peers, node, BACKGROUND_JOBS, &(), JOBS_TIMEOUT).await
}

/// What the automatic rebuilds wait for, by the control leader.
pub(crate) async fn rebuild_notices_on(peers: &Peers, node: NodeId) -> Result<Vec<String>, String> {
    call(peers, node, REBUILD_NOTICES, &(), JOBS_TIMEOUT).await
}

/// Those of `nodes` that another node reaches.
pub(crate) async fn reached_by(
    peers: &Peers,
    node: NodeId,
    nodes: &[NodeId],
) -> Result<Vec<NodeId>, String> {
    call(peers, node, REACHED, &nodes, REACHED_TIMEOUT).await
}

/// Those of `nodes` that respond to this node in any way, even while they start.
pub(crate) async fn reached_from_here(peers: &Peers, nodes: &[NodeId]) -> Vec<NodeId> {
    let probes = nodes.iter().copied().map(|node| async move {
        let call = (SERVICE, IS_READY);
        let answer = peers.call(node, Lane::Calls, call, Frame::default(), READY_TIMEOUT);
        matches!(answer.await, Ok(_) | Err(Error::Refused { .. })).then_some(node)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Stops a job of another node; says why when it goes on.
pub(super) async fn stop_on(
    peers: &Peers,
    node: NodeId,
    job: JobId,
) -> Result<Option<NotStopped>, String> {
    call(peers, node, STOP_JOB, &job, JOBS_TIMEOUT).await
}

pub(super) async fn led_by(peers: &Peers, node: NodeId) -> Result<Vec<GroupStatus>, String> {
    call(peers, node, LED_GROUPS, &(), JOBS_TIMEOUT).await
}

/// Has another node hand on a group that it leads; none is the control plane. Says why it does not.
pub(super) async fn hand_on_at(
    peers: &Peers,
    leader: NodeId,
    index_group: Option<u32>,
    to: NodeId,
) -> Result<Option<String>, String> {
    call(peers, leader, HAND_ON, &(index_group, to), JOBS_TIMEOUT).await
}

/// Has the node that leads the control plane give a vote in it to another one; says why it does not.
pub(super) async fn exchange_vote_at(
    peers: &Peers,
    leader: NodeId,
    from: NodeId,
    to: NodeId,
) -> Result<Option<String>, String> {
    call(peers, leader, EXCHANGE_VOTE, &(from, to), JOBS_TIMEOUT).await
}

async fn call<T: DeserializeOwned>(
    peers: &Peers,
    node: NodeId,
    method: &str,
    what: &impl Serialize,
    timeout: Duration,
) -> Result<T, String> {
    let answer = peers.call(node, Lane::Calls, (SERVICE, method), encode(what), timeout);
    let answer = answer.await.map_err(|e| e.to_string())?;
    serde_json::from_slice(&answer.head).map_err(|e| e.to_string())
}

/// Those of these nodes that do not serve now, in an operator's words. The map learns it seconds later.
pub(crate) async fn not_ready(peers: &Peers, nodes: impl Iterator<Item = NodeId>) -> Vec<String> {
    let requested = nodes.map(|node| async move {
        let call = (SERVICE, IS_READY);
        let answer = peers.call(node, Lane::Calls, call, Frame::default(), READY_TIMEOUT);
        match answer.await {
            Ok(answer) if answer.head == b"true"[..] => None,
            Ok(_) => Some(format!("node {node} is not ready")),
            // One of an older version, which answers all the same.
            Err(Error::Refused { .. }) => None,
            Err(error) => Some(format!("node {node} does not respond: {error}")),
        }
    });
    join_all(requested).await.into_iter().flatten().collect()
}
