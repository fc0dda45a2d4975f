//! The state of the background jobs of all nodes, for health and metrics.
//!
//! Health is served without authentication and without a quorum, so a request never calls a peer: a job collects their
//! reports ahead of time.

use crate::cluster::background_jobs_on;
use futures::future::join_all;
use lakeport_admin_api::{BackgroundJob, NodeJobs};
use lakeport_jobs::{Runner, State, Status};
use lakeport_metadata::control::ClusterMap;
use lakeport_proto::control::NodeState;
use lakeport_rpc::Peers;
use lakeport_types::{NodeId, TimestampMs};
use parking_lot::RwLock;
use std::fmt::Write;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) struct JobHealth {
    node: NodeId,
    runner: Runner,
    /// The reports of the other nodes, and when they were requested.
    others: RwLock<(Instant, Vec<NodeJobs>)>,
}

impl JobHealth {
    pub(crate) fn new(node: NodeId, runner: Runner) -> Self {
        let others = RwLock::new((Instant::now(), Vec::new()));
        Self { node, runner, others }
    }

    pub(crate) fn local(&self) -> Vec<BackgroundJob> {
        let describe = |status: Status| BackgroundJob {
            name: status.name,
            state: status.state.as_str().to_owned(),
            last_success_age_ms: status.since_success.map(millis),
            failures: status.failures,
            restarts: status.restarts,
        };
        self.runner.statuses().into_iter().map(describe).collect()
    }

    /// Asks the other nodes. One that is down, or of a release without the runner, has no report.
    pub(crate) async fn collect(&self, peers: &Peers, map: &ClusterMap) {
        let requested = Instant::now();
        let others = map.nodes.values().filter(|node| node.id != self.node);
        let others = others.filter(|node| node.state != NodeState::NodeRemoved);
        let reports = others.map(|node| async move {
            let jobs = match node.state {
                NodeState::NodeUp => background_jobs_on(peers, node.id).await.ok(),
                _ => None,
            };
            let node = node.id.0;
            NodeJobs { node, jobs }
        });
        let reports = join_all(reports).await;
        *self.others.write() = (requested, reports);
    }

    /// The jobs of all nodes, by node.
    pub(crate) fn all(&self) -> Vec<NodeJobs> {
        let (requested, mut nodes) = self.others.read().clone();
        let jobs = nodes.iter_mut().flat_map(|node| &mut node.jobs).flatten();
        for age in jobs.filter_map(|job| job.last_success_age_ms.as_mut()) {
            *age = age.saturating_add(millis(requested.elapsed()));
        }
        nodes.push(NodeJobs { node: self.node.0, jobs: Some(self.local()) });
        nodes.sort_by_key(|node| node.node);
        nodes
    }

    /// One line for each node with jobs that don't work.
    pub(crate) fn problems(&self) -> Vec<String> {
        let local = problem(self.node.0, &self.local());
        let others = self.others.read();
        let others = others.1.iter();
        let others = others.filter_map(|node| problem(node.node, node.jobs.as_ref()?));
        local.into_iter().chain(others).collect()
    }

    /// This node's jobs in the Prometheus text format. The recorder would keep the series of a job that has finished.
    pub(crate) fn metrics(&self, now: TimestampMs) -> String {
        let jobs = self.local();
        let mut text = String::new();
        let mut family = |name: &str, kind, value: &dyn Fn(&BackgroundJob) -> Option<u64>| {
            let _ = writeln!(text, "# TYPE {name} {kind}");
            for job in &jobs {
                if let Some(value) = value(job) {
                    let _ = writeln!(text, "{name}{{name=\"{}\"}} {value}", job.name);
                }
            }
        };
        family("lakeport_background_job_healthy", "gauge", &|job| Some(is_ok(job).into()));
        family("lakeport_background_job_last_success_timestamp_seconds", "gauge", &|job| {
            Some(now.0.saturating_sub(job.last_success_age_ms?) / 1_000)
        });
        family("lakeport_background_job_failures_total", "counter", &|job| Some(job.failures));
        family("lakeport_background_job_restarts_total", "counter", &|job| Some(job.restarts));
        text
    }
}

fn is_ok(job: &BackgroundJob) -> bool {
    job.state == State::Ok.as_str()
}

fn problem(node: u64, jobs: &[BackgroundJob]) -> Option<String> {
    let broken = jobs.iter().filter(|job| !is_ok(job));
    let broken = broken.map(|job| format!("{} is {}", job.name, job.state));
    let broken = broken.collect::<Vec<_>>().join(", ");
    (!broken.is_empty()).then(|| {
        format!(
            "background jobs of node {node}: {broken}; that node's log has the cause under the job's name; restart \
             the node if a job stays stalled"
        )
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
