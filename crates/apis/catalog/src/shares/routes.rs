//! The routes of recipients.

use super::lists::{get_config, list_namespaces, list_tables, load_namespace, namespace_exists};
use super::load::{load_credentials, load_table, report_metrics, table_exists};
use crate::api::CatalogApi;
use crate::config::not_implemented;
use crate::error::{Error, Kind};
use crate::request::CatalogRequest;
use crate::router::{Mount, Mounts};
use crate::routes::{
    CREDENTIALS, METRICS, NAMESPACE, NAMESPACES, PROPERTIES, REGISTER, REGISTER_VIEW, RENAME_TABLE,
    RENAME_VIEW, TABLE, TABLES, TRANSACTION, UNREGISTER, VIEW, VIEWS, missing,
};
use crate::tables::REPORT_BYTES_MAX;
use axum::Router;
use axum::response::Response;
use http::Method as M;
use lakeport_gateway::Proof;
use lakeport_iam::Action as A;
use std::sync::Arc;

/// The base path of the catalog of shares. Profiles contain it, without `/v1`.
pub const SHARES_BASE: &str = "/_iceberg-sharing";

/// The paths match those that recipients know from other servers.
const SHARES: Mount = Mount {
    base: SHARES_BASE,
    prefix: "shares/{prefix}",
    proof: Proof::Bearer,
    body_max: REPORT_BYTES_MAX,
};

pub(crate) fn routes(api: &Arc<CatalogApi>) -> Router {
    let mounts = refused(read(Mounts::new(api, SHARES)));
    missing(mounts).finish(api, Router::new())
}

#[rustfmt::skip]
fn read(mounts: Mounts) -> Mounts {
    mounts
        .on(M::GET, "/config", A::SharingGetShare, "shared_config", get_config)
        .declared(M::GET, NAMESPACES, A::SharingListSchemas, "shared_list_namespaces", list_namespaces)
        .declared(M::GET, NAMESPACE, A::SharingListSchemas, "shared_load_namespace", load_namespace)
        .declared(M::HEAD, NAMESPACE, A::SharingListSchemas, "shared_namespace_exists", namespace_exists)
        .declared(M::GET, TABLES, A::SharingListTables, "shared_list_tables", list_tables)
        .declared(M::GET, TABLE, A::SharingQueryTable, "shared_load_table", load_table)
        .declared(M::HEAD, TABLE, A::SharingGetTableMetadata, "shared_table_exists", table_exists)
        .declared(M::GET, CREDENTIALS, A::SharingQueryTable, "shared_load_credentials", load_credentials)
        .declared(M::POST, METRICS, A::SharingQueryTable, "shared_report_metrics", report_metrics)
}

/// Adds the routes that refuse changes, and those for views, which shares don't have.
fn refused(mut mounts: Mounts) -> Mounts {
    for (method, path) in [
        (M::POST, NAMESPACES),
        (M::DELETE, NAMESPACE),
        (M::POST, PROPERTIES),
        (M::POST, TABLES),
        (M::POST, TABLE),
        (M::DELETE, TABLE),
        (M::POST, UNREGISTER),
        (M::POST, REGISTER),
        (M::POST, RENAME_TABLE),
        (M::POST, TRANSACTION),
        (M::POST, VIEWS),
        (M::POST, VIEW),
        (M::DELETE, VIEW),
        (M::POST, REGISTER_VIEW),
        (M::POST, RENAME_VIEW),
    ] {
        mounts = mounts.on(method, path, A::SharingGetShare, "other", refuse_change);
    }
    mounts.on(M::GET, VIEWS, A::SharingListTables, "other", not_implemented).on(
        M::GET,
        VIEW,
        A::SharingListTables,
        "other",
        not_implemented,
    )
}

async fn refuse_change(_: CatalogRequest) -> Result<Response, Error> {
    let message = "shares are read-only: nothing can be created, changed or dropped in them";
    Err(Error::new(Kind::Forbidden, message))
}
