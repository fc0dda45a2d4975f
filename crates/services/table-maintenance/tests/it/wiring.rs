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
    let catalog = MaintainedCatalog::new(gateway, engine, reader, Settings::default(), None);
    let router = catalog.routes();
    (catalog, router)
}
