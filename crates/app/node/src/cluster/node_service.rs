//! Calls that report a node's status, or perform an operator's command on its machine.

use super::leaders::Leaders;
use crate::health::NodeHealth;
use futures::future::{BoxFuture, join_all};
use lakeport_admin::{AdminError, Build, DriveReplacer, ErrorBody, GroupStatus};
use lakeport_admin_api::BackgroundJob;
use lakeport_gateway::Health;
use lakeport_heal::{Batch, BatchPeers, BatchReport, Healer, JobId, NotStopped};
use lakeport_rpc::{Error, Method, Payload, Peers, Refusal, Router, Services};
use lakeport_types::{DriveId, ErrorClass, NodeId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const SERVICE: &str = "node";
const REPLACE_DRIVE: Method<DriveId, Made> = Method::new(SERVICE, "replace_drive");
const ADD_DRIVE: Method<String, Made> = Method::new(SERVICE, "add_drive");
const ATTACH_DRIVE: Method<String, Made> = Method::new(SERVICE, "attach_drive");
const IS_READY: Method<(), bool> = Method::new(SERVICE, "is_ready");
const BUILD: Method<(), Build> = Method::new(SERVICE, "build");
const JOBS: Method<(), Vec<Value>> = Method::new(SERVICE, "jobs");
const BACKGROUND_JOBS: Method<(), Vec<BackgroundJob>> = Method::new(SERVICE, "background_jobs");
const STOP_JOB: Method<String, Option<NotStopped>> = Method::new(SERVICE, "stop_job");
const RUN_BATCH: Method<Batch, BatchReport> = Method::new(SERVICE, "run_batch");
const LED_GROUPS: Method<(), Vec<GroupStatus>> = Method::new(SERVICE, "led_groups");
const HAND_ON: Method<(Option<u32>, NodeId), Option<String>> = Method::new(SERVICE, "hand_on");
const EXCHANGE_VOTE: Method<(NodeId, NodeId), Option<String>> =
    Method::new(SERVICE, "exchange_vote");
const REACHED: Method<Vec<NodeId>, Vec<NodeId>> = Method::new(SERVICE, "reached");
const REBUILD_NOTICES: Method<(), Vec<String>> = Method::new(SERVICE, "rebuild_notices");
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
    pub(crate) build: Build,
    pub(crate) leaders: Arc<Leaders>,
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

impl NodeService {
    pub(crate) fn register(self, services: &Services) {
        Router::new(Arc::new(self))
            .on(REPLACE_DRIVE, |here, _, lost| async move {
                Ok(here.replacer.replace(lost).await.into())
            })
            .on(ADD_DRIVE, |here, _, path| async move {
                Ok(here.replacer.add(here.node, &path).await.into())
            })
            .on(ATTACH_DRIVE, |here, _, path| async move {
                Ok(here.replacer.attach(here.node, &path).await.into())
            })
            .on(IS_READY, |here, _, ()| async move { Ok(here.health.report().ready) })
            .on(REACHED, |here, _, nodes| async move {
                Ok(reached_from_here(&here.peers, &nodes).await)
            })
            .on(REBUILD_NOTICES, |here, _, ()| async move {
                Ok(here.health.rebuilds.outages.read().clone())
            })
            .on(BUILD, |here, _, ()| async move { Ok(here.build.clone()) })
            .on(JOBS, |here, _, ()| async move {
                Ok(here.healer.jobs().iter().map(|job| json!(job)).collect())
            })
            .on(BACKGROUND_JOBS, |here, _, ()| async move { Ok(here.health.jobs.local()) })
            .on(STOP_JOB, |here, _, job| async move {
                Ok(here.healer.stop(job.parse().map_err(Refusal::NotUnderstood)?).err())
            })
            .on(RUN_BATCH, Self::run_batch)
            .on(LED_GROUPS, |here, _, ()| async move { Ok(here.leaders.led_here().await) })
            .on(HAND_ON, |here, _, (group, to)| async move {
                Ok(here.leaders.hand_on_here(group, to).await.err())
            })
            .on(EXCHANGE_VOTE, |here, _, (from, to)| async move {
                Ok(here.leaders.exchange_vote_here(from, to).await.err())
            })
            .register(services);
    }

    async fn run_batch(self: Arc<Self>, _: NodeId, batch: Batch) -> Result<BatchReport, Refusal> {
        // A node that is starting, stopping or cut off would report healthy drives as unreachable.
        if !self.health.report().ready {
            return Err(Refusal::NotNow("the node is not ready".to_owned()));
        }
        self.healer.run_batch(batch).await.map_err(Refusal::NotNow)
    }
}

/// Sends batches of a verify or heal to other nodes.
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
    make_on(peers, node, ADD_DRIVE, &path.to_owned()).await
}

/// Has another node take over the drive at one of its paths.
pub(crate) async fn attach_on(
    peers: &Peers,
    node: NodeId,
    path: &str,
) -> Result<DriveId, AdminError> {
    make_on(peers, node, ATTACH_DRIVE, &path.to_owned()).await
}

async fn make_on<Request: Payload>(
    peers: &Peers,
    node: NodeId,
    method: Method<Request, Made>,
    request: &Request,
) -> Result<DriveId, AdminError> {
    match call(peers, node, method, request, FORMAT_TIMEOUT).await {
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

/// The version and commit of another node.
pub(crate) async fn build_of(peers: &Peers, node: NodeId) -> Result<Build, String> {
    call(peers, node, BUILD, &(), READY_TIMEOUT).await
}

/// The background jobs of another node.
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
    call(peers, node, REACHED, &nodes.to_vec(), REACHED_TIMEOUT).await
}

/// Those of `nodes` that respond to this node in any way, even while they start.
pub(crate) async fn reached_from_here(peers: &Peers, nodes: &[NodeId]) -> Vec<NodeId> {
    let probes = nodes.iter().copied().map(|node| async move {
        let answer = IS_READY.call(peers, node, &(), READY_TIMEOUT);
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
    call(peers, node, STOP_JOB, &job.to_string(), JOBS_TIMEOUT).await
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

async fn call<Request: Payload, Response: Payload>(
    peers: &Peers,
    node: NodeId,
    method: Method<Request, Response>,
    request: &Request,
    timeout: Duration,
) -> Result<Response, String> {
    method.call(peers, node, request, timeout).await.map_err(|e| e.to_string())
}

/// Those of these nodes that do not serve now, in an operator's words. The map learns it seconds later.
pub(crate) async fn not_ready(peers: &Peers, nodes: impl Iterator<Item = NodeId>) -> Vec<String> {
    let requested = nodes.map(|node| async move {
        let answer = IS_READY.call(peers, node, &(), READY_TIMEOUT);
        match answer.await {
            Ok(true) => None,
            // A node refuses the call until it has started.
            Ok(false) | Err(Error::Refused { .. }) => Some(format!("node {node} is not ready")),
            Err(error) => Some(format!("node {node} does not respond: {error}")),
        }
    });
    join_all(requested).await.into_iter().flatten().collect()
}
