//! The catalog alone, without table maintenance.

use crate::support::World;
use async_trait::async_trait;
use axum::Router;
use lakeport_catalog::extension::{
    Error, Mark, RemovalCheck, Site, Target, Warehouse, finish_purges,
};
use lakeport_catalog::{CatalogApi, Settings, routes};
use lakeport_gateway::Gateway;
use lakeport_object::Engine;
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
    let api = CatalogApi::new(gateway, engine, reader, Settings::default(), None, removal);
    let router = routes(&api, |mounts| mounts);
    (api, router)
}

impl World {
    /// Finishes interrupted purges, as each round of maintenance does.
    pub(crate) async fn finish_purges(&self) {
        let row = self.view().await.warehouse("lake").unwrap().unwrap();
        let warehouse = Warehouse::of(row).unwrap();
        Box::pin(finish_purges(&self.catalog, &warehouse)).await.unwrap();
    }
}
