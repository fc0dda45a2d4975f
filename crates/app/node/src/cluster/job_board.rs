use super::node_service::{jobs_on, stop_on};
use async_trait::async_trait;
use lakeport_admin::JobBoard;
use lakeport_heal::{Healer, JobId, NotStopped};
use lakeport_rpc::Peers;
use lakeport_types::NodeId;
use serde_json::Value;
use std::sync::Arc;

/// The jobs of all nodes of a cluster: others are asked for theirs.
pub(crate) struct ClusterJobs {
    pub(crate) node: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) healer: Healer,
}

#[async_trait]
impl JobBoard for ClusterJobs {
    async fn jobs_of(&self, node: NodeId) -> Result<Vec<Value>, String> {
        if node == self.node {
            self.healer.jobs_of(node).await
        } else {
            jobs_on(&self.peers, node).await
        }
    }

    async fn stop(&self, node: NodeId, job: JobId) -> Result<Option<NotStopped>, String> {
        if node == self.node {
            Ok(self.healer.stop(job).err())
        } else {
            stop_on(&self.peers, node, job).await
        }
    }
}
