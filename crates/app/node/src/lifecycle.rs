//! Connects the lifecycle job to the S3 API's rules, the catalog, the audit log and the other nodes.

use crate::cluster::Links;
use crate::health::NodeHealth;
use async_trait::async_trait;
use lakeport_audit::Audit;
use lakeport_catalog::extension::{Borrowed, CatalogApi};
use lakeport_env::Priority;
use lakeport_gateway::Health;
use lakeport_lifecycle::{
    DAY, ImportedFiles, Imports, Lifecycle, Slice, SlicePeers, SliceResult, Worker,
};
use lakeport_rpc::{Caller, Frame, Lane, Peers, Refusal, Service};
use lakeport_types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const SERVICE: &str = "lifecycle";
const RUN_SLICE: &str = "run_slice";
/// A slice takes up to 20 seconds, and may have to read the manifests of tables first. A call to a silent node ends sooner.
const SLICE_TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) fn lifecycle(catalog: Arc<CatalogApi>, audit: Audit, day: Duration) -> Arc<Lifecycle> {
    if day != DAY {
        tracing::warn!(?day, "--lifecycle-day is set: lifecycle rules expire objects early");
    }
    Arc::new(Lifecycle {
        engine: catalog.engine().clone(),
        metadata: Arc::clone(catalog.gateway().metadata()),
        audit: Box::new(move |bucket, key, detail| audit.record_expiry(bucket, key, detail)),
        rules_of: lakeport_s3::lifecycle_rules,
        imported: Arc::new(Manifests(catalog)),
        day,
        worker: Worker::default(),
    })
}

/// Lets this node share lifecycle runs with the others.
pub(crate) fn join_cluster(
    lifecycle: &Arc<Lifecycle>,
    node: NodeId,
    links: &Links,
    health: &Arc<NodeHealth>,
) {
    lifecycle.worker.join_cluster(node, Arc::new(SliceClient(Arc::clone(&links.peers))));
    let (lifecycle, health) = (Arc::clone(lifecycle), Arc::clone(health));
    let service = SliceService { lifecycle, health, runtime: Handle::current() };
    links.services.add(SERVICE, Arc::new(service));
}

struct SliceClient(Arc<Peers>);

#[async_trait]
impl SlicePeers for SliceClient {
    async fn run(&self, node: NodeId, slice: &Slice) -> Result<SliceResult, String> {
        let request = Frame::of(serde_json::to_vec(slice).map_err(|e| e.to_string())?);
        let call = self.0.call(node, Lane::Calls, (SERVICE, RUN_SLICE), request, SLICE_TIMEOUT);
        let response = call.await.map_err(|e| e.to_string())?;
        serde_json::from_slice(&response.head).map_err(|e| e.to_string())
    }
}

struct SliceService {
    lifecycle: Arc<Lifecycle>,
    health: Arc<NodeHealth>,
    /// The request runtime. Calls arrive on the one that Raft uses.
    runtime: Handle,
}

#[async_trait]
impl Service for SliceService {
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
        if method != RUN_SLICE {
            return Err(Refusal::NotUnderstood(format!("no method {method}")));
        }
        if !self.health.report().ready {
            return Err(Refusal::NotNow("the node is not ready".to_owned()));
        }
        let slice: Slice = serde_json::from_slice(&request.head)
            .map_err(|e| Refusal::NotUnderstood(e.to_string()))?;
        let lifecycle = Arc::clone(&self.lifecycle);
        // The slice outlives a caller that goes away, so that its deletions reach the audit log.
        let work = Priority::Background.scope(async move { lifecycle.run_slice(slice).await });
        let result = self.runtime.spawn(work).await;
        let result = result.map_err(|e| Refusal::NotNow(e.to_string()))?;
        Ok(Frame::of(serde_json::to_vec(&result).unwrap_or_default()))
    }
}

struct Manifests(Arc<CatalogApi>);

#[async_trait]
impl ImportedFiles for Manifests {
    async fn in_bucket(&self, name: &str) -> Result<Imports, String> {
        let files = Borrowed::in_bucket(&self.0, name).await.map_err(|error| error.to_string())?;
        Ok(Box::new(move |object| {
            if files.has(&object.key) {
                return Some("imported by a catalog table".to_owned());
            }
            files.unreadable_user(object).map(Borrowed::unreadable_message)
        }))
    }
}
