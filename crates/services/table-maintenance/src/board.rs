//! Tracks the runs in progress. Each node holds the progress of its own runs, and serves it to the
//! other nodes.

use crate::health::NearLimit;
use crate::observe;
use crate::progress::{Progress, ProgressReport};
use crate::runs::StartedRun;
use lakeport_catalog::Neighbours;
use lakeport_metadata::control::ControlView;
use lakeport_rpc::{Frame, Method, Peers, Refusal, Router, Services};
use lakeport_settings::maintenance::Job;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use uuid::Uuid;

/// Asks for the progress of a run, by the 16 bytes of its id.
const LOOK: Method<Frame, Option<ProgressReport>> = Method::new("maintenance", "look");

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
    /// The job's name in metrics.
    job: &'static str,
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

    pub(crate) fn serve_peers(&self, services: &Services) {
        Router::new(Arc::clone(&self.local)).on(LOOK, LocalRuns::look).register(services);
    }

    /// This node's id as run records store it: 0 on a single node.
    pub(crate) fn node(&self) -> u64 {
        self.node.0
    }

    /// Whether this node maintains a table on schedule. Tables are dealt to the nodes as the downloads of files are.
    pub(crate) fn maintains(&self, view: &ControlView, table: &dyn Display) -> bool {
        let holder = || view.map().ok()??.holders().of("", &table.to_string());
        self.peers.is_none() || holder() == Some(self.node)
    }

    /// Registers a run under the unique id `name`.
    pub(crate) fn begin(&self, job: Job, name: Uuid) -> RunGuard {
        let local = Arc::clone(&self.local);
        let progress = Arc::default();
        local.0.lock().insert(name, Arc::clone(&progress));
        observe::running(job.name(), 1.0);
        RunGuard { name, progress, job: job.name(), local }
    }

    /// Registers a run, unless this node has one with the id `name`.
    pub(crate) fn try_begin(&self, job: &'static str, name: Uuid) -> Option<RunGuard> {
        let progress = match self.local.0.lock().entry(name) {
            Entry::Occupied(_) => return None,
            Entry::Vacant(vacant) => Arc::clone(vacant.insert(Arc::default())),
        };
        observe::running(job, 1.0);
        Some(RunGuard { name, progress, job, local: Arc::clone(&self.local) })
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
        match LOOK.call(peers, node, &request, LOOK_TIME_MAX).await {
            Ok(reached) => RunState::of(reached),
            Err(error) => {
                tracing::debug!(%node, %error, "failed to get the progress of a maintenance job from its node");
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
    async fn look(
        self: Arc<Self>,
        _: NodeId,
        request: Frame,
    ) -> Result<Option<ProgressReport>, Refusal> {
        let name = Uuid::from_slice(&request.head)
            .map_err(|error| Refusal::NotUnderstood(error.to_string()))?;
        Ok(self.query(name))
    }

    fn query(&self, name: Uuid) -> Option<ProgressReport> {
        let progress = self.0.lock().get(&name).cloned();
        progress.map(|progress| progress.reached())
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        self.local.0.lock().remove(&self.name);
        observe::running(self.job, -1.0);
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

        let ask = |name: &[u8]| Arc::clone(&board.local).look(NodeId(2), Frame::of(name.to_vec()));
        assert_eq!(ask(RUN.as_bytes()).await, Ok(Some(nothing)));
        assert!(ask(b"7").await.is_err());
        drop(guard);
        assert_eq!(ask(RUN.as_bytes()).await, Ok(None));
        assert_eq!(board.query(begun(0)).await, RunState::Finished);
    }
}
