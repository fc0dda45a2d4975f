//! The paths of the maintenance API, and the permission that each requires.

use crate::board::Board;
use crate::overview::overview;
use crate::routes;
use crate::status::{run, status};
use http::Method as M;
use lakeport_catalog::extension::{CatalogRequest, Mounts};
use lakeport_iam::Action as A;
use std::sync::Arc;

const OF_WAREHOUSE: &str = "/warehouses/{warehouse}/maintenance";
const OVERVIEW: &str = "/warehouses/{warehouse}/maintenance/status";
const OVERVIEW_OF_NAMESPACE: &str =
    "/warehouses/{warehouse}/namespaces/{namespace}/maintenance/status";
const JOB_OF_WAREHOUSE: &str = "/warehouses/{warehouse}/maintenance/{job}";
const OF_TABLE: &str = "/warehouses/{warehouse}/namespaces/{namespace}/tables/{table}/maintenance";
const JOB_OF_TABLE: &str =
    "/warehouses/{warehouse}/namespaces/{namespace}/tables/{table}/maintenance/{job}";
const STATUS: &str =
    "/warehouses/{warehouse}/namespaces/{namespace}/tables/{table}/maintenance/{job}/status";
const RUN: &str =
    "/warehouses/{warehouse}/namespaces/{namespace}/tables/{table}/maintenance/{job}/run";

/// Adds the routes for configuration, status and manual runs.
#[rustfmt::skip]
pub(crate) fn mount(mounts: Mounts, board: &Arc<Board>) -> Mounts {
    let get = A::GetWarehouseMaintenanceConfiguration;
    let put = A::PutWarehouseMaintenanceConfiguration;
    let get_of_table = A::GetTableMaintenanceConfiguration;
    let put_of_table = A::PutTableMaintenanceConfiguration;
    let get_status = A::GetTableMaintenanceJobStatus;
    mounts
        .on(M::GET, OF_WAREHOUSE, get, "get_maintenance", routes::get_warehouse)
        .on(M::PUT, JOB_OF_WAREHOUSE, put, "put_maintenance", routes::put_warehouse)
        .on(M::GET, OVERVIEW, get_status, "maintenance_overview", with(board, overview))
        .on(M::GET, OVERVIEW_OF_NAMESPACE, get_status, "maintenance_overview", with(board, overview))
        .on(M::PATCH, JOB_OF_WAREHOUSE, put, "put_maintenance", routes::patch_warehouse)
        .on(M::DELETE, JOB_OF_WAREHOUSE, put, "put_maintenance", routes::delete_warehouse_config)
        .on(M::GET, OF_TABLE, get_of_table, "get_maintenance", routes::get_table)
        .on(M::PUT, JOB_OF_TABLE, put_of_table, "put_maintenance", routes::put_table)
        .on(M::PATCH, JOB_OF_TABLE, put_of_table, "put_maintenance", routes::patch_table)
        .on(M::DELETE, JOB_OF_TABLE, put_of_table, "put_maintenance", routes::delete_table_config)
        .on(M::GET, STATUS, get_status, "maintenance_status", with(board, status))
        .on(M::POST, RUN, put_of_table, "run_maintenance", with(board, run))
}

/// Passes the board to a handler.
fn with<F, H: Fn(Arc<Board>, CatalogRequest) -> F>(
    board: &Arc<Board>,
    handler: H,
) -> impl Fn(CatalogRequest) -> F + use<F, H> {
    let board = Arc::clone(board);
    move |req| handler(Arc::clone(&board), req)
}
