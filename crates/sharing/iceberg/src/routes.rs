//! The routes of recipients.

use crate::endpoint::Endpoint;
use crate::lists::{get_config, list_namespaces, list_tables, load_namespace, namespace_exists};
use crate::load::{load_credentials, load_table, report_metrics, table_exists};
use crate::request::ShareRequest;
use axum::Router;
use axum::response::Response;
use http::Method as M;
use lakeport_catalog::SHARES_BASE;
use lakeport_catalog::extension::{CatalogApi, CatalogRequest, Error, Kind, Mounts};
use lakeport_catalog::protocol::paths::{
    CREDENTIALS, METRICS, NAMESPACE, NAMESPACES, PROPERTIES, REGISTER, REGISTER_VIEW, RENAME_TABLE,
    RENAME_VIEW, TABLE, TABLES, TRANSACTION, UNREGISTER, VIEW, VIEWS,
};
use lakeport_catalog::protocol::{Mount, REPORT_BYTES_MAX, missing, not_implemented};
use lakeport_gateway::Proof;
use lakeport_iam::Action as A;
use lakeport_sharing_pipeline::Pipeline;
use std::sync::Arc;

/// The paths match those that recipients know from other servers.
const SHARES: Mount = Mount {
    base: SHARES_BASE,
    prefix: "shares/{prefix}",
    proof: Proof::Bearer,
    body_max: REPORT_BYTES_MAX,
};

/// Builds the routes of the catalog of shares, and registers it with the gateway as the judge of
/// the credentials that it vends, and with the owner's catalog as the converter of Delta tables.
pub fn routes(catalog: &Arc<CatalogApi>, pipeline: Arc<Pipeline>) -> Router {
    let api = Arc::new(Endpoint::new(Arc::clone(catalog), pipeline));
    let session_files = Arc::downgrade(&api);
    api.gateway.set_current_files(session_files);
    let retained_files = Arc::downgrade(&api);
    catalog.release_on_purge(retained_files);
    let converter = Arc::downgrade(&api);
    catalog.convert_delta_with(converter);
    let mounts = refused(read(Mounts::new(catalog, SHARES), &api));
    missing(mounts).finish(catalog, Router::new())
}

/// Turns a handler of shares into a handler of the catalog's requests.
fn bind<F: 'static>(
    api: &Arc<Endpoint>,
    handler: fn(ShareRequest) -> F,
) -> impl Fn(CatalogRequest) -> F + Send + Sync + use<F> {
    let api = Arc::clone(api);
    move |http| handler(ShareRequest { api: Arc::clone(&api), http })
}

#[rustfmt::skip]
fn read(mounts: Mounts, api: &Arc<Endpoint>) -> Mounts {
    mounts
        .on(M::GET, "/config", A::SharingGetShare, "shared_config", bind(api, get_config))
        .declared(M::GET, NAMESPACES, A::SharingListSchemas, "shared_list_namespaces", bind(api, list_namespaces))
        .declared(M::GET, NAMESPACE, A::SharingListSchemas, "shared_load_namespace", bind(api, load_namespace))
        .declared(M::HEAD, NAMESPACE, A::SharingListSchemas, "shared_namespace_exists", bind(api, namespace_exists))
        .declared(M::GET, TABLES, A::SharingListTables, "shared_list_tables", bind(api, list_tables))
        .declared(M::GET, TABLE, A::SharingQueryTable, "shared_load_table", bind(api, load_table))
        .declared(M::HEAD, TABLE, A::SharingGetTableMetadata, "shared_table_exists", bind(api, table_exists))
        .declared(M::GET, CREDENTIALS, A::SharingQueryTable, "shared_load_credentials", bind(api, load_credentials))
        .declared(M::POST, METRICS, A::SharingQueryTable, "shared_report_metrics", bind(api, report_metrics))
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
