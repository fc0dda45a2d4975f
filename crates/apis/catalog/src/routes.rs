//! All routes of the API.

use crate::access::load_credentials;
use crate::api::CatalogApi;
use crate::config::{get_config, not_implemented};
use crate::encryption;
use crate::namespaces::{
    create_namespace, drop_namespace, list_namespaces, load_namespace, namespace_exists,
    update_properties,
};
use crate::router::{BASE, Mount, Mounts};
use crate::signing::sign;
use crate::tables::undrop::{list_dropped, release_dropped, undrop_table};
use crate::tables::{
    add_location, check_table, commit_table, commit_transaction, create_table, drop_table,
    list_locations, list_tables, load_table, register_table, remove_location, rename_table,
    rename_view, report_metrics, table_exists, unregister_table,
};
use crate::tokens;
use crate::views::{
    check_view, create_view, drop_view, list_views, load_view, register_view, replace_view,
    view_exists,
};
use crate::warehouses::{create_warehouse, delete_warehouse, get_warehouse, list_warehouses};
use axum::Router;
use http::Method as M;
use lakeport_gateway::Proof;
use lakeport_iam::Action as A;
use lakeport_iceberg_format::REQUEST_BYTES_MAX;
use std::sync::Arc;

const CATALOG: Mount =
    Mount { base: BASE, prefix: "{prefix}", proof: Proof::Tables, body_max: REQUEST_BYTES_MAX };

/// Builds the routes of the warehouse catalog.
///
/// `extend` adds routes under [`BASE`]. They share the authentication, limits, error format and
/// metrics of the others.
pub fn routes(api: &Arc<CatalogApi>, extend: impl FnOnce(Mounts) -> Mounts) -> Router {
    let mounts = Mounts::new(api, CATALOG);
    let mounts = views(tables(namespaces(mounts)));
    let tokens = tokens::route(Arc::clone(&api.gateway));
    unsupported(extend(extensions(mounts))).finish(api, tokens)
}

pub const NAMESPACES: &str = "/{prefix}/namespaces";
pub const NAMESPACE: &str = "/{prefix}/namespaces/{namespace}";
pub const PROPERTIES: &str = "/{prefix}/namespaces/{namespace}/properties";

#[rustfmt::skip]
fn namespaces(mounts: Mounts) -> Mounts {
    mounts
        .declared(M::GET, NAMESPACES, A::ListNamespaces, "list_namespaces", list_namespaces)
        .declared(M::POST, NAMESPACES, A::CreateNamespace, "create_namespace", create_namespace)
        .declared(M::GET, NAMESPACE, A::GetNamespace, "load_namespace", load_namespace)
        .declared(M::HEAD, NAMESPACE, A::GetNamespace, "namespace_exists", namespace_exists)
        .declared(M::DELETE, NAMESPACE, A::DeleteNamespace, "drop_namespace", drop_namespace)
        .declared(M::POST, PROPERTIES, A::UpdateNamespaceProperties, "update_properties", update_properties)
}

pub const TABLES: &str = "/{prefix}/namespaces/{namespace}/tables";
pub const TABLE: &str = "/{prefix}/namespaces/{namespace}/tables/{table}";
pub const CREDENTIALS: &str = "/{prefix}/namespaces/{namespace}/tables/{table}/credentials";
const SIGN: &str = "/{prefix}/namespaces/{namespace}/tables/{table}/sign";
pub const METRICS: &str = "/{prefix}/namespaces/{namespace}/tables/{table}/metrics";
pub const UNREGISTER: &str = "/{prefix}/namespaces/{namespace}/tables/{table}/unregister";
pub const REGISTER: &str = "/{prefix}/namespaces/{namespace}/register";
pub const RENAME_TABLE: &str = "/{prefix}/tables/rename";
pub const TRANSACTION: &str = "/{prefix}/transactions/commit";

#[rustfmt::skip]
fn tables(mounts: Mounts) -> Mounts {
    mounts
        .declared(M::GET, TABLES, A::ListTables, "list_tables", list_tables)
        .declared(M::POST, TABLES, A::CreateTable, "create_table", create_table)
        .declared(M::GET, TABLE, A::GetTable, "load_table", load_table)
        .declared(M::HEAD, TABLE, A::GetTable, "table_exists", table_exists)
        .declared(M::POST, TABLE, A::UpdateTable, "commit_table", commit_table)
        .declared(M::DELETE, TABLE, A::DeleteTable, "drop_table", drop_table)
        .declared(M::GET, CREDENTIALS, A::GetTable, "load_credentials", load_credentials)
        .declared(M::POST, SIGN, A::GetTable, "sign", sign)
        .declared(M::POST, METRICS, A::TableMetrics, "report_metrics", report_metrics)
        .declared(M::POST, UNREGISTER, A::DeleteTable, "unregister_table", unregister_table)
        .declared(M::POST, REGISTER, A::RegisterTable, "register_table", register_table)
        .declared(M::POST, RENAME_TABLE, A::RenameTable, "rename_table", rename_table)
        .declared(M::POST, TRANSACTION, A::UpdateTable, "commit_transaction", commit_transaction)
}

pub const VIEWS: &str = "/{prefix}/namespaces/{namespace}/views";
pub const VIEW: &str = "/{prefix}/namespaces/{namespace}/views/{view}";
pub const REGISTER_VIEW: &str = "/{prefix}/namespaces/{namespace}/register-view";
pub const RENAME_VIEW: &str = "/{prefix}/views/rename";

#[rustfmt::skip]
fn views(mounts: Mounts) -> Mounts {
    mounts
        .declared(M::GET, VIEWS, A::ListViews, "list_views", list_views)
        .declared(M::POST, VIEWS, A::CreateView, "create_view", create_view)
        .declared(M::GET, VIEW, A::GetView, "load_view", load_view)
        .declared(M::HEAD, VIEW, A::GetView, "view_exists", view_exists)
        .declared(M::POST, VIEW, A::UpdateView, "replace_view", replace_view)
        .declared(M::DELETE, VIEW, A::DeleteView, "drop_view", drop_view)
        .declared(M::POST, REGISTER_VIEW, A::RegisterView, "register_view", register_view)
        .declared(M::POST, RENAME_VIEW, A::RenameView, "rename_view", rename_view)
}

const WAREHOUSES: &str = "/warehouses";
const WAREHOUSE: &str = "/warehouses/{warehouse}";
const WAREHOUSE_KEY: &str = "/warehouses/{warehouse}/encryption";
const TABLE_KEY: &str = "/{prefix}/namespaces/{namespace}/tables/{table}/encryption";
const LOCATIONS: &str = "/{prefix}/namespaces/{namespace}/tables/{table}/locations";
const ALL_DROPPED: &str = "/{prefix}/dropped-tables";
const DROPPED: &str = "/{prefix}/dropped-tables/{uuid}";
const UNDROP: &str = "/{prefix}/dropped-tables/{uuid}/undrop";

/// Adds the configuration endpoint and Lakeport's extensions, none of which are advertised.
#[rustfmt::skip]
fn extensions(mounts: Mounts) -> Mounts {
    mounts
        .on(M::GET, "/config", A::GetConfig, "config", get_config)
        .on(M::GET, WAREHOUSES, A::ListWarehouses, "list_warehouses", list_warehouses)
        .on(M::POST, WAREHOUSES, A::CreateWarehouse, "create_warehouse", create_warehouse)
        .on(M::GET, WAREHOUSE, A::GetWarehouse, "get_warehouse", get_warehouse)
        .on(M::DELETE, WAREHOUSE, A::DeleteWarehouse, "delete_warehouse", delete_warehouse)
        .on(M::GET, LOCATIONS, A::GetTable, "list_locations", list_locations)
        .on(M::POST, LOCATIONS, A::UpdateTable, "add_location", add_location)
        .on(M::DELETE, LOCATIONS, A::UpdateTable, "remove_location", remove_location)
        .on(M::POST, &format!("{NAMESPACE}/dry-run"), A::CreateNamespace, "check_namespace", crate::dry_run::namespace)
        .on(M::POST, &format!("{REGISTER}/dry-run"), A::RegisterTable, "check_table", check_table)
        .on(M::POST, &format!("{REGISTER_VIEW}/dry-run"), A::RegisterView, "check_view", check_view)
        .on(M::POST, &format!("{NAMESPACE}/register-delta"), A::RegisterTable, "register_delta", crate::delta::register_tables)
        .on(M::POST, &format!("{NAMESPACE}/register-delta/dry-run"), A::RegisterTable, "check_delta", crate::delta::check_tables)
        .on(M::GET, &format!("{TABLE}/entry"), A::GetTable, "table_entry", crate::tables::table_entry)
        .on(M::POST, &format!("{TABLE}/drop/dry-run"), A::DeleteTable, "check_drop", crate::tables::check_drop)
        .on(M::GET, ALL_DROPPED, A::ListTables, "list_dropped_tables", list_dropped)
        .on(M::DELETE, DROPPED, A::DeleteTable, "release_dropped_table", release_dropped)
        .on(M::POST, UNDROP, A::CreateTable, "undrop_table", undrop_table)
        .on(M::GET, WAREHOUSE_KEY, A::GetWarehouseEncryption, "get_warehouse_encryption", encryption::get_warehouse)
        .on(M::PUT, WAREHOUSE_KEY, A::PutWarehouseEncryption, "put_warehouse_encryption", encryption::put_warehouse)
        .on(M::DELETE, WAREHOUSE_KEY, A::DeleteWarehouseEncryption, "delete_warehouse_encryption", encryption::delete_warehouse)
        .on(M::GET, TABLE_KEY, A::GetTableEncryption, "get_table_encryption", encryption::get_table)
        .on(M::PUT, TABLE_KEY, A::PutTableEncryption, "put_table_encryption", encryption::put_table)
        .on(M::DELETE, TABLE_KEY, A::DeleteTableEncryption, "delete_table_encryption", encryption::delete_table)
}

/// Adds the routes that the catalog of shares does not implement. These include remote signing,
/// because recipients always get credentials.
pub fn missing(mounts: Mounts) -> Mounts {
    unsupported(mounts).on(M::POST, SIGN, A::GetTableData, "other", not_implemented)
}

/// Adds the routes of the specification that are not implemented.
fn unsupported(mut mounts: Mounts) -> Mounts {
    for (method, path, action) in [
        (M::POST, format!("{TABLE}/plan"), A::GetTableData),
        (M::GET, format!("{TABLE}/plan/{{plan}}"), A::GetTableData),
        (M::DELETE, format!("{TABLE}/plan/{{plan}}"), A::GetTableData),
        (M::POST, format!("{TABLE}/tasks"), A::GetTableData),
        (M::GET, format!("{NAMESPACE}/functions"), A::ListFunctions),
        (M::GET, format!("{NAMESPACE}/functions/{{function}}"), A::GetFunction),
    ] {
        mounts = mounts.on(method, &path, action, "other", not_implemented);
    }
    mounts
}
