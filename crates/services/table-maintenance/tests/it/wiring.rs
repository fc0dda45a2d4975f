//! The catalog with table maintenance.

use axum::Router;
use lakeport_catalog::Settings;
use lakeport_gateway::Gateway;
use lakeport_object::Engine;
use lakeport_table_maintenance::MaintainedCatalog;
use lakeport_table_read::TableReader;
use std::sync::Arc;

pub(crate) type Catalog = MaintainedCatalog;

pub(crate) fn build(
    gateway: Arc<Gateway>,
    engine: Engine,
    reader: Arc<TableReader>,
) -> (Catalog, Router) {
    let rewriter =
        lakeport_share_rewrite::Rewriter::new(reader, engine.clone(), Arc::clone(&gateway), 2);
    let catalog = MaintainedCatalog::new(gateway, engine, rewriter, Settings::default(), None);
    let router = catalog.routes();
    (catalog, router)
}
