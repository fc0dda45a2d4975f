//! Calls between the nodes of one site.

use crate::error::{DIVERGED, Error, IN_DRILL, Result};
use crate::node::Replication;
use crate::wire::Transfer;
use async_trait::async_trait;
use lakeport_admin_api as api;
use lakeport_rpc::{Caller, Frame, Lane, Refusal, Service};
use lakeport_types::NodeId;
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const TRANSFER: &str = "transfer";
const PROGRESS: &str = "progress";
const PROGRESS_TIME_MAX: Duration = Duration::from_secs(5);

/// What only the leader's memory has of a replica, webhook or rebuild.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// The last result of each of its lanes that has had one: the error, if any.
    pub(crate) results: BTreeMap<usize, Option<String>>,
    /// Set during a comparison or rebuild.
    pub(crate) n_versions: Option<u64>,
    pub(crate) as_of_ms: u64,
    /// What could not be sent, with the reasons.
    pub(crate) set_aside: Vec<String>,
    pub(crate) buckets_revision: u64,
    pub(crate) access_position: u64,
    /// The state of a replica that waits for its operator: `diverged` or `drill`.
    pub(crate) stop: Option<String>,
    pub(crate) restore: Option<api::RestoreReport>,
    pub(crate) copy: Option<api::CopyStatus>,
    pub(crate) losses: Option<api::RebuildReport>,
    /// Of the configuration that this is about.
    pub(crate) revision: u64,
}

impl Progress {
    pub(crate) fn error(&self) -> Option<String> {
        let set_aside = || Some(format!("set aside, and retried: {}", self.set_aside.first()?));
        self.results.values().flatten().next().cloned().or_else(set_aside)
    }
}

struct PeerService(Arc<Replication>);

#[async_trait]
impl Service for PeerService {
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        let not_understood = || Refusal::NotUnderstood(method.to_owned());
        let response = match (caller, method) {
            (Caller::Joining, _) => {
                return Err(Refusal::NotAllowed("only for nodes of the cluster"));
            }
            (_, PROGRESS) => serde_json::to_vec(&Ok::<_, Error>(&*self.0.progress.lock())),
            (_, TRANSFER) => {
                let transfer = Transfer::decode(request.head).map_err(|_| not_understood())?;
                let transferring =
                    lakeport_env::Priority::Background.scope(self.0.transfer(transfer));
                serde_json::to_vec(&transferring.await)
            }
            _ => return Err(not_understood()),
        };
        response.map(Frame::of).map_err(|_| not_understood())
    }
}

impl Replication {
    /// The name under which [`Self::service`] is registered.
    pub const SERVICE: &'static str = "replication";

    pub fn service(self: &Arc<Self>) -> Arc<dyn Service> {
        Arc::new(PeerService(Arc::clone(self)))
    }

    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        method: &str,
        request: Vec<u8>,
        allowed: Duration,
    ) -> Result<T> {
        let peers =
            self.deps.peers.as_ref().ok_or_else(|| Error::failed("this node has no peers"))?;
        let response = peers
            .call(node, Lane::Bulk, (Self::SERVICE, method), Frame::of(request), allowed)
            .await
            .map_err(Error::failed)?;
        serde_json::from_slice(&response.head)
            .map_err(|_| Error::malformed("the response of another node"))?
    }

    pub(crate) async fn leader_progress(&self) -> Result<BTreeMap<String, Progress>> {
        match (self.deps.leader)() {
            Some(leader) if leader == self.deps.node => Ok(self.progress.lock().clone()),
            Some(leader) => self.ask(leader, PROGRESS, Vec::new(), PROGRESS_TIME_MAX).await,
            None => Err(Error::failed("the cluster has no leader")),
        }
    }

    /// Records how a lane's last attempt ended, and logs a change.
    pub(crate) fn note_result(&self, id: &str, lane: usize, error: Option<&Error>) {
        let mut all = self.progress.lock();
        let progress = all.entry(id.to_owned()).or_default();
        let was_failing = progress.error().is_some();
        progress.results.insert(lane, error.map(Error::to_string));
        match error.map(|error| error.code.as_str()) {
            Some(DIVERGED) => progress.stop = Some("diverged".to_owned()),
            Some(IN_DRILL) => progress.stop = Some("drill".to_owned()),
            _ => {}
        }
        match (was_failing, progress.error()) {
            (false, Some(error)) => {
                tracing::warn!(target_name = id, error, "can't send changes; retrying")
            }
            (true, None) => tracing::info!(target_name = id, "sending changes again"),
            _ => {}
        }
    }
}
