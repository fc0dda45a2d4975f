//! All routes of the API.

use crate::{catalogs, create, credentials, delta_api, error, schemas, tables};
use axum::Router;
use axum::middleware::from_fn;
use http::Method as M;
use lakeport_catalog::extension::{CatalogApi, Mounts};
use lakeport_catalog::protocol::Mount;
use lakeport_gateway::Proof;
use lakeport_iam::Action as A;
use std::sync::Arc;

/// The path that clients are configured with. No bucket can have this name.
pub const BASE: &str = "/_unity";

/// Clients append this to [`BASE`].
pub(crate) const VERSION: &str = "/api/2.1/unity-catalog";

/// The limit fits the creation of a table with 20,000 columns.
const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

const UNITY: Mount =
    Mount { base: BASE, prefix: "{prefix}", proof: Proof::Tables, body_max: BODY_BYTES_MAX };

const SCHEMA: &str = "/schemas/{full_name}";
const TABLE: &str = "/tables/{full_name}";
const DELTA_SCHEMA: &str = "/delta/v1/catalogs/{catalog}/schemas/{schema}";
const DELTA_TABLE: &str = "/delta/v1/catalogs/{catalog}/schemas/{schema}/tables/{table}";

pub fn routes(api: &Arc<CatalogApi>) -> Router {
    let mounts = managed(external(Mounts::new(api, UNITY).with_version(VERSION)));
    let tokens = api.token_route(&format!("{BASE}/oidc/v1/token"));
    mounts.finish(api, tokens).route_layer(from_fn(error::translate))
}

#[rustfmt::skip]
fn external(mounts: Mounts) -> Mounts {
    mounts
        .declared(M::GET, "/catalogs", A::ListWarehouses, "unity_list_catalogs", catalogs::list)
        .declared(M::GET, "/catalogs/{catalog}", A::GetWarehouse, "unity_get_catalog", catalogs::get)
        .declared(M::GET, "/schemas", A::ListNamespaces, "unity_list_schemas", schemas::list)
        .declared(M::POST, "/schemas", A::CreateNamespace, "unity_create_schema", schemas::create)
        .declared(M::GET, SCHEMA, A::GetNamespace, "unity_get_schema", schemas::get)
        .declared(M::DELETE, SCHEMA, A::DeleteNamespace, "unity_delete_schema", schemas::delete)
        .declared(M::GET, "/tables", A::ListTables, "unity_list_tables", tables::list)
        .declared(M::POST, "/tables", A::CreateTable, "unity_create_table", create::create)
        .declared(M::GET, TABLE, A::GetTable, "unity_get_table", tables::get)
        .declared(M::PATCH, TABLE, A::RenameTable, "unity_rename_table", tables::update)
        .declared(M::DELETE, TABLE, A::DeleteTable, "unity_delete_table", tables::delete)
        .declared(M::GET, &format!("{TABLE}/exists"), A::GetTable, "unity_table_exists", tables::exists)
        .declared(M::POST, "/temporary-table-credentials", A::GetTable, "unity_table_credentials", credentials::of_table)
        .declared(M::POST, "/temporary-path-credentials", A::GetTable, "unity_path_credentials", credentials::of_path)
        .declared(M::GET, DELTA_TABLE, A::GetTable, "unity_table_exists", delta_api::load)
        .declared(M::HEAD, DELTA_TABLE, A::GetTable, "unity_table_exists", delta_api::exists)
        .declared(M::DELETE, DELTA_TABLE, A::DeleteTable, "unity_delete_table", delta_api::delete)
        .declared(M::POST, &format!("{DELTA_TABLE}/rename"), A::RenameTable, "unity_rename_table", delta_api::rename)
        .on(M::POST, "/catalogs", A::CreateWarehouse, "other", catalogs::refuse_change)
        .on(M::DELETE, "/catalogs/{catalog}", A::DeleteWarehouse, "other", catalogs::refuse_change)
}

/// Adds the routes of catalog-managed tables, which refuse with the remedy.
fn managed(mut mounts: Mounts) -> Mounts {
    for (method, path, action) in [
        (M::POST, "/staging-tables", A::CreateTable),
        (M::GET, "/delta/preview/commits", A::GetTable),
        (M::POST, "/delta/preview/commits", A::UpdateTable),
        (M::POST, format!("{DELTA_SCHEMA}/staging-tables").as_str(), A::CreateTable),
        (M::POST, format!("{DELTA_SCHEMA}/tables").as_str(), A::CreateTable),
        (M::POST, DELTA_TABLE, A::UpdateTable),
    ] {
        mounts = mounts.on(method, path, action, "other", |_| async { Err(error::managed()) });
    }
    mounts
}
