//! Runs that are under way. Every node knows how far its own ones are, and tells the others.

use crate::observe;
use crate::progress::{Progress, Reached};
use crate::runs::Begun;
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

/// How long the node of a run is waited for: who asks wants to know how far it is now.
const LOOK_TIME_MAX: Duration = Duration::from_secs(2);

/// The runs of this node, and the way to those of others.
pub(crate) struct Board {
    here: Arc<Here>,
    node: NodeId,
    peers: Option<Arc<Peers>>,
    /// Limits this node to one manually started run at a time.
    pub(crate) manual_run: Semaphore,
}

/// Runs of this node, by their names.
#[derive(Default)]
struct Here(Mutex<HashMap<Uuid, Arc<Progress>>>);

/// A run of this node. It is over when this is dropped.
pub(crate) struct UnderWay {
    pub(crate) name: Uuid,
    pub(crate) progress: Arc<Progress>,
    job: Job,
    here: Arc<Here>,
}

/// What there is to be seen of a run whose end nobody has noted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    UnderWay(Reached),
    /// Its node knows nothing of it any more.
    Over,
    /// Its node does not answer.
    Unclear,
}

impl Board {
    /// Without neighbours, a node is alone.
    pub(crate) fn new(neighbours: Option<&Neighbours>) -> Self {
        Self {
            here: Arc::default(),
            node: neighbours.map_or(NodeId(0), |neighbours| neighbours.node),
            peers: neighbours.map(|neighbours| Arc::clone(&neighbours.peers)),
            manual_run: Semaphore::new(1),
        }
    }

    /// What the other nodes ask for runs of this one.
    pub(crate) fn service(&self) -> MaintenanceService {
        MaintenanceService(Arc::clone(&self.here))
    }

    /// This node, as records have it.
    pub(crate) fn node(&self) -> u64 {
        self.node.0
    }

    /// Begins a run with a name of its own.
    pub(crate) fn begin(&self, job: Job, name: Uuid) -> UnderWay {
        let (here, progress) = (Arc::clone(&self.here), Arc::default());
        here.0.lock().insert(name, Arc::clone(&progress));
        observe::running(job.name(), 1.0);
        UnderWay { name, progress, job, here }
    }

    /// Looks at a run, on whichever node it is.
    pub(crate) async fn look(&self, begun: Begun) -> Sight {
        let node = NodeId(begun.node);
        if node == self.node {
            return Sight::of(self.here.look(begun.run));
        }
        let Some(peers) = &self.peers else {
            return Sight::Over;
        };
        let request = Frame::of(begun.run.as_bytes().to_vec());
        let answer = peers.call(node, Lane::Calls, (SERVICE, LOOK), request, LOOK_TIME_MAX);
        let answer = answer.await.map_err(|error| error.to_string());
        let reached = answer.and_then(|frame| {
            serde_json::from_slice(&frame.head).map_err(|error| error.to_string())
        });
        match reached {
            Ok(reached) => Sight::of(reached),
            Err(error) => {
                tracing::debug!(%node, error, "failed to get the progress of a maintenance job from its node");
                Sight::Unclear
            }
        }
    }
}

impl Sight {
    fn of(reached: Option<Reached>) -> Self {
        reached.map_or(Self::Over, Self::UnderWay)
    }
}

impl Here {
    fn look(&self, name: Uuid) -> Option<Reached> {
        let progress = self.0.lock().get(&name).cloned();
        progress.map(|progress| progress.reached())
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.here.0.lock().remove(&self.name);
        observe::running(self.job.name(), -1.0);
    }
}

/// Tells other nodes how far runs of this one are.
pub struct MaintenanceService(Arc<Here>);

impl MaintenanceService {
    /// Name that it is to be registered by.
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
        let reached = serde_json::to_vec(&self.0.look(name));
        let reached = reached.map_err(|error| Refusal::NotNow(error.to_string()))?;
        Ok(Frame::of(reached))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Uuid = Uuid::from_u128(7);

    fn begun(node: u64) -> Begun {
        Begun { run: RUN, node, began_ms: 1 }
    }

    #[tokio::test]
    async fn a_run_is_seen_until_it_ends() {
        let board = Board::new(None);
        assert_eq!(board.look(begun(0)).await, Sight::Over);
        let under_way = board.begin(Job::Files, RUN);
        let nothing = Reached::default();
        assert_eq!(board.look(begun(0)).await, Sight::UnderWay(nothing));
        assert_eq!(board.look(begun(3)).await, Sight::Over, "of another store");

        let service = board.service();
        let ask = async |caller, method: &str, name: &[u8]| {
            let request = Frame::of(name.to_vec());
            service.call(caller, method, request, LOOK_TIME_MAX).await
        };
        let node = Caller::Node(NodeId(2));
        let answer = ask(node, LOOK, RUN.as_bytes()).await.unwrap();
        let reached: Option<Reached> = serde_json::from_slice(&answer.head).unwrap();
        assert_eq!(reached, Some(nothing));
        assert!(ask(Caller::Joining, LOOK, RUN.as_bytes()).await.is_err());
        assert!(ask(node, "x", RUN.as_bytes()).await.is_err());
        assert!(ask(node, LOOK, b"7").await.is_err());
        drop(under_way);
        let answer = ask(node, LOOK, RUN.as_bytes()).await.unwrap();
        assert_eq!(&answer.head[..], b"null");
        assert_eq!(board.look(begun(0)).await, Sight::Over);
    }
}
