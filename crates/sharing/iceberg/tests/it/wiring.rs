//! The catalog with the catalog of shares.

use async_trait::async_trait;
use axum::Router;
use lakeport_catalog::extension::{Error, Mark, RemovalCheck, Site, Target};
use lakeport_catalog::{CatalogApi, Settings, routes};
use lakeport_gateway::Gateway;
use lakeport_object::Engine;
use lakeport_sharing_pipeline::Pipeline;
use lakeport_table_read::TableReader;
use std::sync::Arc;

pub(crate) type Catalog = Arc<CatalogApi>;

/// Nothing deletes unreferenced files here.
struct NoRemoval;

#[async_trait]
impl RemovalCheck for NoRemoval {
    async fn may_remove(&self, _: &Target<'_>, _: &Mark, _: Site<'_>) -> Result<bool, Error> {
        Ok(false)
    }
}

pub(crate) fn build(
    gateway: Arc<Gateway>,
    engine: Engine,
    reader: Arc<TableReader>,
) -> (Catalog, Router) {
    let removal = Arc::new(NoRemoval);
    let pipeline = Pipeline::new(Arc::clone(&reader), engine.clone(), Arc::clone(&gateway), 2);
    let api = CatalogApi::new(gateway, engine, reader, Settings::default(), None, removal);
    let router =
        routes(&api, |mounts| mounts).merge(lakeport_sharing_iceberg::routes(&api, pipeline));
    (api, router)
}
