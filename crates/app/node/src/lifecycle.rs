//! Connects the lifecycle job to the S3 API's rules, the catalog, the audit log and the other nodes.

use crate::cluster::Links;
use crate::health::NodeHealth;
use async_trait::async_trait;
use lakeport_audit::Audit;
use lakeport_catalog::extension::{Borrowed, CatalogApi};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_env::Priority;
use lakeport_gateway::Health;
use lakeport_lifecycle::{
    DAY, ImportedFiles, Imports, Lifecycle, Slice, SlicePeers, SliceResult, Worker,
};
use lakeport_rpc::{Method, Peers, Refusal, Router};
use lakeport_types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const RUN_SLICE: Method<Slice, SliceResult> = Method::new("lifecycle", "run_slice");
/// A slice takes up to 20 seconds, and may have to read the manifests of tables first. A call to a silent node ends sooner.
const SLICE_TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) fn lifecycle(catalog: Arc<CatalogApi>, audit: Audit, day: Duration) -> Arc<Lifecycle> {
    if day != DAY {
        let text = "--lifecycle-day is set: lifecycle rules count in days of that length";
        tracing::warn!(?day, "{}", Warning::new(Advice::ExplicitChoice, text));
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
    let lifecycle = Arc::clone(lifecycle);
    let health = Arc::clone(health);
    let service = SliceService { lifecycle, health, runtime: Handle::current() };
    Router::new(service).on(RUN_SLICE, SliceService::run).register(&links.services);
}

struct SliceClient(Arc<Peers>);

#[async_trait]
impl SlicePeers for SliceClient {
    async fn run(&self, node: NodeId, slice: &Slice) -> Result<SliceResult, String> {
        RUN_SLICE.call(&self.0, node, slice, SLICE_TIMEOUT).await.map_err(|e| e.to_string())
    }
}

#[derive(Clone)]
struct SliceService {
    lifecycle: Arc<Lifecycle>,
    health: Arc<NodeHealth>,
    /// The request runtime. Calls arrive on the one that Raft uses.
    runtime: Handle,
}

impl SliceService {
    async fn run(self, _: NodeId, slice: Slice) -> Result<SliceResult, Refusal> {
        if !self.health.report().ready {
            return Err(Refusal::NotNow("the node is not ready".to_owned()));
        }
        let lifecycle = self.lifecycle;
        // The slice outlives a caller that goes away, so that its deletions reach the audit log.
        let work = Priority::Background.scope(async move { lifecycle.run_slice(slice).await });
        self.runtime.spawn(work).await.map_err(|e| Refusal::NotNow(e.to_string()))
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
