//! Calls between the nodes of one site.

use crate::error::{DIVERGED, Error, IN_DRILL, Result};
use crate::node::Replication;
use crate::wire::Transfer;
use lakeport_admin_api as api;
use lakeport_env::Priority;
use lakeport_rpc::{Frame, Method, Payload, Router, Services};
use lakeport_types::NodeId;
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SERVICE: &str = "replication";
pub(crate) const TRANSFER: Method<Transfer, Result<()>> = Method::new(SERVICE, "transfer").bulk();
const PROGRESS: Method<(), Result<BTreeMap<String, Progress>>> =
    Method::new(SERVICE, "progress").bulk();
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

impl Payload for Transfer {
    fn to_frame(&self) -> Result<Frame, String> {
        Ok(Frame::of(self.encode_to_vec()))
    }

    fn from_frame(frame: Frame) -> Result<Self, String> {
        Self::decode(frame.head).map_err(|error| error.to_string())
    }
}

impl Replication {
    /// Answers the calls of the site's other nodes.
    pub fn serve_peers(self: &Arc<Self>, services: &Services) {
        Router::new(Arc::clone(self))
            .on(PROGRESS, |here, _, ()| async move { Ok(Ok(here.progress.lock().clone())) })
            .on(TRANSFER, |here, _, transfer| async move {
                Ok(Priority::Background.scope(here.transfer(transfer)).await)
            })
            .register(services);
    }

    pub(crate) async fn ask<Request: Payload, T: Serialize + DeserializeOwned>(
        &self,
        node: NodeId,
        method: Method<Request, Result<T>>,
        request: &Request,
        allowed: Duration,
    ) -> Result<T> {
        let peers =
            self.deps.peers.as_ref().ok_or_else(|| Error::failed("this node has no peers"))?;
        method.call(peers, node, request, allowed).await.map_err(Error::failed)?
    }

    pub(crate) async fn leader_progress(&self) -> Result<BTreeMap<String, Progress>> {
        match (self.deps.leader)() {
            Some(leader) if leader == self.deps.node => Ok(self.progress.lock().clone()),
            Some(leader) => self.ask(leader, PROGRESS, &(), PROGRESS_TIME_MAX).await,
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
