//! Tracks the runs in progress. Each node holds the progress of its own runs, and serves it to the
//! other nodes.

use crate::health::NearLimit;
use crate::observe;
use crate::progress::{Progress, ProgressReport};
use crate::runs::StartedRun;
use async_trait::async_trait;
use lakeport_catalog::Neighbours;
use lakeport_rpc::{Caller, Frame, Lane, Peers, Refusal, Service};
use lakeport_settings::maintenance::Job;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use uuid::Uuid;

const SERVICE: &str = "maintenance";
const LOOK: &str = "look";

/// The timeout for asking another node for a run's progress. It is short because a caller waits.
const LOOK_TIME_MAX: Duration = Duration::from_secs(2);

/// The runs in progress on this node, and the connections for querying those of other nodes.
pub(crate) struct Board {
    local: Arc<LocalRuns>,
    node: NodeId,
    peers: Option<Arc<Peers>>,
    /// Limits this node to one manually started run at a time.
    pub(crate) manual_run: Semaphore,
    pub(crate) near_limit: NearLimit,
}

#[derive(Default)]
struct LocalRuns(Mutex<HashMap<Uuid, Arc<Progress>>>);

/// A guard for a run on this node. Dropping it unregisters the run.
pub(crate) struct RunGuard {
    pub(crate) name: Uuid,
    pub(crate) progress: Arc<Progress>,
    job: Job,
    local: Arc<LocalRuns>,
}

/// The state of a run that has no recorded result, as its node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunState {
    Running(ProgressReport),
    /// Its node no longer has the run.
    Finished,
    /// Its node did not respond.
    Unreachable,
}

impl Board {
    /// `neighbours` is `None` on a single node.
    pub(crate) fn new(neighbours: Option<&Neighbours>) -> Self {
        Self {
            local: Arc::default(),
            node: neighbours.map_or(NodeId(0), |neighbours| neighbours.node),
            peers: neighbours.map(|neighbours| Arc::clone(&neighbours.peers)),
            manual_run: Semaphore::new(1),
            near_limit: NearLimit::default(),
        }
    }

    pub(crate) fn service(&self) -> MaintenanceService {
        MaintenanceService(Arc::clone(&self.local))
    }

    /// This node's id as run records store it: 0 on a single node.
    pub(crate) fn node(&self) -> u64 {
        self.node.0
    }

    /// Registers a run under the unique id `name`.
    pub(crate) fn begin(&self, job: Job, name: Uuid) -> RunGuard {
        let (local, progress) = (Arc::clone(&self.local), Arc::default());
        local.0.lock().insert(name, Arc::clone(&progress));
        observe::running(job.name(), 1.0);
        RunGuard { name, progress, job, local }
    }

    /// Asks the node that started a run for its state.
    pub(crate) async fn query(&self, begun: StartedRun) -> RunState {
        let node = NodeId(begun.node);
        if node == self.node {
            return RunState::of(self.local.query(begun.run));
        }
        let Some(peers) = &self.peers else {
            return RunState::Finished;
        };
        let request = Frame::of(begun.run.as_bytes().to_vec());
        let answer = peers.call(node, Lane::Calls, (SERVICE, LOOK), request, LOOK_TIME_MAX);
        let answer = answer.await.map_err(|error| error.to_string());
        let reached = answer.and_then(|frame| {
            serde_json::from_slice(&frame.head).map_err(|error| error.to_string())
        });
        match reached {
            Ok(reached) => RunState::of(reached),
            Err(error) => {
                tracing::debug!(%node, error, "failed to get the progress of a maintenance job from its node");
                RunState::Unreachable
            }
        }
    }
}

impl RunState {
    fn of(reached: Option<ProgressReport>) -> Self {
        reached.map_or(Self::Finished, Self::Running)
    }
}

impl LocalRuns {
    fn query(&self, name: Uuid) -> Option<ProgressReport> {
        let progress = self.0.lock().get(&name).cloned();
        progress.map(|progress| progress.reached())
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        self.local.0.lock().remove(&self.name);
        observe::running(self.job.name(), -1.0);
    }
}

/// The RPC service that reports the progress of this node's runs to other nodes.
pub struct MaintenanceService(Arc<LocalRuns>);

impl MaintenanceService {
    pub const NAME: &'static str = SERVICE;
}

#[async_trait]
impl Service for MaintenanceService {
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        let Caller::Node(_) = caller else {
            return Err(Refusal::NotAllowed("only cluster members may query maintenance jobs"));
        };
        let name = Uuid::from_slice(&request.head);
        let (LOOK, Ok(name)) = (method, name) else {
            let message = format!("{method} with a request of {} bytes", request.len());
            return Err(Refusal::NotUnderstood(message));
        };
        let reached = serde_json::to_vec(&self.0.query(name));
        let reached = reached.map_err(|error| Refusal::NotNow(error.to_string()))?;
        Ok(Frame::of(reached))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Uuid = Uuid::from_u128(7);

    fn begun(node: u64) -> StartedRun {
        StartedRun { run: RUN, node, began_ms: 1 }
    }

    #[tokio::test]
    async fn a_run_is_seen_until_it_ends() {
        let board = Board::new(None);
        assert_eq!(board.query(begun(0)).await, RunState::Finished);
        let guard = board.begin(Job::Files, RUN);
        let nothing = ProgressReport::default();
        assert_eq!(board.query(begun(0)).await, RunState::Running(nothing));
        assert_eq!(board.query(begun(3)).await, RunState::Finished, "of another store");

        let service = board.service();
        let ask = async |caller, method: &str, name: &[u8]| {
            let request = Frame::of(name.to_vec());
            service.call(caller, method, request, LOOK_TIME_MAX).await
        };
        let node = Caller::Node(NodeId(2));
        let answer = ask(node, LOOK, RUN.as_bytes()).await.unwrap();
        let reached: Option<ProgressReport> = serde_json::from_slice(&answer.head).unwrap();
        assert_eq!(reached, Some(nothing));
        assert!(ask(Caller::Joining, LOOK, RUN.as_bytes()).await.is_err());
        assert!(ask(node, "x", RUN.as_bytes()).await.is_err());
        assert!(ask(node, LOOK, b"7").await.is_err());
        drop(guard);
        let answer = ask(node, LOOK, RUN.as_bytes()).await.unwrap();
        assert_eq!(&answer.head[..], b"null");
        assert_eq!(board.query(begun(0)).await, RunState::Finished);
    }
}
