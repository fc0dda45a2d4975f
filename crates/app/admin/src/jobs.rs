//! Jobs that look after the drives. Each is done by the process of one node, and any node shows and stops those of all.

use crate::error::AdminError;
use crate::router::Admin;
use crate::routes::Routes;
use async_trait::async_trait;
use axum::Json;
use axum::extract::{Path, State};
use futures::StreamExt;
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_heal::{Healer, JobId, NotStopped};
use lakeport_metadata::control::Node;
use lakeport_proto::control::NodeState;
use lakeport_types::{ErrorClass, NodeId};
use serde_json::Value;
use std::sync::Arc;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::LIST_JOBS, list).on(&api::GET_JOB, get).on(&api::STOP_JOB, stop)
}

/// Nodes that are asked at a time.
const REQUESTED_AT_ONCE: usize = 64;

/// Reaches the jobs of each node.
#[async_trait]
pub trait JobBoard: Send + Sync + 'static {
    /// The jobs of a node, each as [`lakeport_heal::JobView`] is written.
    async fn jobs_of(&self, node: NodeId) -> Result<Vec<Value>, String>;

    /// Stops a job of a node; says why when it goes on.
    async fn stop(&self, node: NodeId, job: JobId) -> Result<Option<NotStopped>, String>;
}

/// Of a node that is alone.
#[async_trait]
impl JobBoard for Healer {
    async fn jobs_of(&self, _node: NodeId) -> Result<Vec<Value>, String> {
        let jobs = self.jobs().into_iter().map(serde_json::to_value);
        let jobs: Result<Vec<Value>, serde_json::Error> = jobs.collect();
        jobs.map_err(|e| e.to_string())
    }

    async fn stop(&self, _node: NodeId, job: JobId) -> Result<Option<NotStopped>, String> {
        Ok(Self::stop(self, job).err())
    }
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::JobList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let up = map.nodes.values().filter(|n| n.state == NodeState::NodeUp);
    let requested = up.map(|node| {
        let board = Arc::clone(&admin.jobs);
        let node = node.id;
        async move { (node, jobs_on(&*board, node).await) }
    });
    // Made before they are polled, so that no borrow of the map is left in them.
    let requested: Vec<_> = requested.collect();
    let mut answers = futures::stream::iter(requested).buffer_unordered(REQUESTED_AT_ONCE);
    let mut jobs = Vec::new();
    let mut silent = Vec::new();
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Ok(found) => jobs.extend(found),
            Err(error) => {
                tracing::info!(%node, %error, "could not list the jobs of a node");
                silent.push(node.0);
            }
        }
    }
    jobs.sort_by_key(|job| (job.started_ms, job.node));
    silent.sort_unstable();
    Ok(Json(api::JobList { jobs, silent_nodes: silent }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<api::Job>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let (job, node) = find(admin.map().await?.nodes.values(), &id)?;
    let jobs = jobs_on(&*admin.jobs, node).await;
    let mut jobs = jobs.map_err(|why| silent(node, &why))?.into_iter();
    let name = job.to_string();
    let found = jobs.find(|job| job.id == name);
    found.map(Json).ok_or_else(|| no_such_job(&id))
}

async fn stop(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let (job, node) = find(admin.map().await?.nodes.values(), &id)?;
    let stopped = admin.jobs.stop(node, job).await;
    match stopped.map_err(|why| silent(node, &why))? {
        None => Ok(StatusCode::NO_CONTENT),
        Some(NotStopped::Unknown) => Err(no_such_job(&id)),
        Some(NotStopped::ByItself) => {
            let class = ErrorClass::PreconditionFailed;
            let message = format!("job {id} is automatic and can't be stopped");
            Err(
                AdminError::new(class, "RunsByItself", message).with_remedy(
                    "`lakeport admin config set ALIAS heal.speed 100MB` slows it down, and `rebalance off` stops rebalancing",
                ),
            )
        }
    }
}

/// The job that is named, and the one of these nodes that does it. One that is down may only be slow, and at work.
fn find<'a>(
    mut nodes: impl Iterator<Item = &'a Node>,
    id: &str,
) -> Result<(JobId, NodeId), AdminError> {
    let job: JobId = id.parse().map_err(AdminError::invalid)?;
    let is_its =
        |node: &&Node| node.state != NodeState::NodeRemoved && node.incarnation == job.incarnation;
    let node = nodes.find(is_its).ok_or_else(|| no_such_job(id))?;
    Ok((job, node.id))
}

async fn jobs_on(board: &dyn JobBoard, node: NodeId) -> Result<Vec<api::Job>, String> {
    let jobs = board.jobs_of(node).await?;
    jobs.into_iter().map(|job| on_node(job, node)).collect()
}

/// Reads a job as a node reports it. The node may run another version.
fn on_node(mut job: Value, node: NodeId) -> Result<api::Job, String> {
    if let Some(fields) = job.as_object_mut() {
        fields.insert("node".to_owned(), node.0.into());
    }
    serde_json::from_value(job).map_err(|e| format!("invalid job report: {e}"))
}

fn no_such_job(id: &str) -> AdminError {
    let message = format!("there is no job {id}: its node has restarted, or it finished long ago");
    AdminError::new(ErrorClass::NotFound, "NoSuchJob", message).with_remedy(
        "`lakeport admin job list ALIAS` lists the jobs; a heal or verify job can be started again",
    )
}

fn silent(node: NodeId, why: &str) -> AdminError {
    let message = format!("node {node} runs this job and is unreachable: {why}");
    AdminError::new(ErrorClass::Unavailable, "NodeUnreachable", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::control::NodeRow;
    use serde_json::json;

    #[test]
    fn every_field_of_a_job_reaches_the_client() {
        // A node reports its jobs without `node`.
        let census = api::Census { least_margin: Some(-1), ..api::Census::default() };
        let mut expected = json!({ "id": "7-3", "kind": "debts", "state": "running", "groupsDone": 1,
            "groupsTotal": 2, "writes": 3, "shardsHealed": 4, "shardsLeft": 5, "writesLost": 6, "bytes": 7,
            "startedMs": 8, "endedMs": 0, "etaS": 9, "message": "slow", "census": census });
        let job = on_node(expected.clone(), NodeId(2)).unwrap();
        assert_eq!(job.kind, api::JobKind::HealBacklog);
        expected["node"] = json!(2);
        assert_eq!(json!(job), expected);
    }

    /// What a job is called says where it runs.
    #[test]
    fn a_job_is_looked_for_where_it_runs() {
        let node = |node_id, incarnation, state: NodeState| {
            let row = NodeRow { node_id, incarnation, state: state.into(), ..NodeRow::default() };
            Node::try_from(row).unwrap()
        };
        let up = NodeState::NodeUp;
        let down = NodeState::NodeDown;
        let gone = NodeState::NodeRemoved;
        let nodes = [node(1, 4, up), node(2, 9, up), node(3, 5, down), node(4, 7, gone)];
        let found = |id: &str| match find(nodes.iter(), id) {
            Ok((_, node)) => Ok(node.0),
            Err(error) => Err(error.body().code.clone()),
        };
        assert_eq!(found("9-3"), Ok(2));
        assert_eq!(found("4-1"), Ok(1));
        // A job must not be reported as ended just because its node is slow for a moment.
        assert_eq!(found("5-1"), Ok(3));
        // Of a node that is out, or was started again since.
        assert_eq!(found("7-1"), Err("NoSuchJob".to_owned()));
        assert_eq!(found("8-3"), Err("NoSuchJob".to_owned()));
        assert_eq!(found("3"), Err("InvalidArgument".to_owned()));
    }
}
