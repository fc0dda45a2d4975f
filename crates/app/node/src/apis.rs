//! Builds the table engine, the sharing API and the catalog's.

use crate::budgets::Budgets;
use crate::cluster::Links;
use axum::Router;
use futures::future::BoxFuture;
use lakeport_catalog::extension::CatalogApi;
use lakeport_catalog::{CommitLockService, Neighbours};
use lakeport_cluster::ClusterNode;
use lakeport_gateway::Gateway;
use lakeport_heal::Duties;
use lakeport_metadata::Plane;
use lakeport_object::{BucketHandle, Engine};
use lakeport_s3::{CatalogTables, Protected};
use lakeport_sharing_delta::SharingApi;
use lakeport_sharing_pipeline::Pipeline;
use lakeport_table_maintenance::{MaintainedCatalog, Maintenance};
use lakeport_table_read::TableReader;
use lakeport_table_store::EngineTableStore;
use lakeport_types::NodeId;
use std::sync::Arc;
use tokio::runtime::Handle;

pub(crate) fn table_reader(
    engine: &Engine,
    budgets: &Budgets,
) -> std::io::Result<Arc<TableReader>> {
    let store = Arc::new(EngineTableStore::new(engine.clone()));
    TableReader::new(store, budgets.of_tables(), Handle::current())
}

pub(crate) fn delta_sharing(
    gateway: Arc<Gateway>,
    sharing: Arc<Pipeline>,
    engine: Engine,
    node: NodeId,
) -> Router {
    let settings = lakeport_sharing_delta::Settings::new(node);
    let oauth = gateway.recipient_oauth_routes();
    let api = SharingApi::new(gateway, sharing, engine, settings);
    lakeport_sharing_delta::routes(&api).merge(oauth)
}

/// The routes of the Iceberg REST catalog, of warehouses and of shares, and who looks after its tables. Other nodes
/// take turns with this one.
pub(crate) fn catalog(
    gateway: &Arc<Gateway>,
    engine: &Engine,
    sharing: &Arc<Pipeline>,
    duties: Arc<dyn Duties>,
    links: Option<&Links>,
    node: &Arc<ClusterNode>,
    budgets: &Budgets,
) -> (Maintenance, Router, Arc<CatalogApi>) {
    let settings = lakeport_catalog::Settings { cache_bytes: budgets.catalog_cache_bytes as u64 };
    let gateway = Arc::clone(gateway);
    let reader = Arc::clone(&sharing.reader);
    let neighbours = links.map(|links| {
        let member = Arc::clone(node);
        Neighbours {
            peers: Arc::clone(&links.peers),
            node: node.node(),
            leader: Box::new(move || member.leader(Plane::Control)),
        }
    });
    let catalog = MaintainedCatalog::new(gateway, engine.clone(), reader, settings, neighbours);
    if let Some(links) = links {
        let turns = Arc::new(catalog.api().commit_lock_service());
        links.services.add(CommitLockService::NAME, turns);
        catalog.serve_peers(&links.services);
        catalog.api().serve_delete_announcements(&links.services);
    }
    let maintenance = catalog.scheduler(move || duties.tends_cluster());
    let api = Arc::clone(catalog.api());
    let shares = lakeport_sharing_iceberg::routes(&api, Arc::clone(sharing));
    (maintenance, catalog.routes().merge(shares).merge(lakeport_unity::routes(&api)), api)
}

/// Connects the delete protection of the S3 API to the catalog.
pub(crate) struct GuardedTables(pub(crate) Arc<CatalogApi>);

impl CatalogTables for GuardedTables {
    fn check_deletes<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        keys: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<Option<String>>, Protected>> {
        Box::pin(async move {
            self.0.check_deletes(bucket, keys).await.map_err(|error| {
                tracing::warn!(%error, "failed to check whether a table needs the objects of a delete");
                Protected::Unavailable
            })
        })
    }
}
