//! Connects a catalog and its maintenance.

use crate::board::Board;
use crate::rounds::Maintenance;
use crate::router::mount;
use axum::Router;
use lakeport_catalog::{CatalogApi, Neighbours, Settings};
use lakeport_gateway::Gateway;
use lakeport_object::Engine;
use lakeport_table_read::TableReader;
use std::sync::Arc;

/// A catalog with table maintenance. They are built together, because the catalog's commits, the
/// maintenance routes and the scheduler must all see the same running jobs.
pub struct MaintainedCatalog {
    api: Arc<CatalogApi>,
    board: Arc<Board>,
}

impl MaintainedCatalog {
    /// Builds both. `neighbours` is `None` on a single node. Nothing runs until
    /// [`Maintenance::start`] is called.
    pub fn new(
        gateway: Arc<Gateway>,
        engine: Engine,
        reader: Arc<TableReader>,
        settings: Settings,
        neighbours: Option<Neighbours>,
    ) -> Self {
        let board = Arc::new(Board::new(neighbours.as_ref()));
        let api = CatalogApi::new(gateway, engine, reader, settings, neighbours, board.clone());
        Self { api, board }
    }

    pub fn api(&self) -> &Arc<CatalogApi> {
        &self.api
    }

    pub fn routes(&self) -> Router {
        lakeport_catalog::routes(&self.api, |mounts| mount(mounts, &self.board))
    }

    /// Reports the progress of this node's jobs to other nodes.
    pub fn serve_peers(&self, services: &lakeport_rpc::Services) {
        self.board.serve_peers(services);
    }

    /// The scheduler. `is_on_duty` returns whether this node should also do the work that is not for one table: one
    /// node of a cluster is enough, and two do no harm.
    pub fn scheduler(&self, is_on_duty: impl Fn() -> bool + Send + Sync + 'static) -> Maintenance {
        Maintenance::new(Arc::clone(&self.api), Arc::clone(&self.board), Arc::new(is_on_duty))
    }
}
