//! The API's routes, at its own path and at the aliases that clients of others know.

use crate::api::SharingApi;
use crate::error::{Error, unauthenticated};
use crate::observe::{Observed, stage};
use crate::paths::BASES;
use crate::paths::FEDERATED_BASE;
use crate::query::{FilesRoute, Outcome};
use crate::slashes::ignore_empty_segments;
use crate::{directories, lists, portal, query, sign_in, table_routes};
use axum::Router;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::MethodFilter as M;
use http::Request;
use lakeport_gateway::{Caller, Proof, Routes};
use lakeport_iam::Action as A;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Instant;

const SHARE: &str = "/shares/{share}";
const SCHEMA: &str = "/shares/{share}/schemas/{schema}";
const TABLE: &str = "/shares/{share}/schemas/{schema}/tables/{table}";
const VOLUME: &str = "/shares/{share}/schemas/{schema}/volumes/{volume}";
/// The label in metrics of whatever is not served.
const OTHER: &str = "other";

#[derive(Clone, Copy)]
enum Endpoint {
    Shares,
    Share,
    Schemas,
    Tables,
    AllTables,
    Table,
    Version,
    Metadata,
    ShareStatus,
    TableStatus,
    Details,
    Sample,
    Download,
    Files(FilesRoute),
    TableCredentials,
    Volumes,
    AllVolumes,
    Volume,
    VolumeCredentials,
    /// A part of the protocol that this version lacks: reported explicitly, so that clients fall
    /// back.
    NotImplemented,
    Nothing,
}

/// The method, the path in two parts, the action, the label in metrics, and what serves it.
#[rustfmt::skip]
const ROUTES: &[(M, &str, &str, A, &str, Endpoint)] = &[
    (M::GET, "", "/shares", A::SharingListShares, "list_shares", Endpoint::Shares),
    (M::GET, SHARE, "", A::SharingGetShare, "get_share", Endpoint::Share),
    (M::GET, SHARE, "/schemas", A::SharingListSchemas, "list_schemas", Endpoint::Schemas),
    (M::GET, SHARE, "/all-tables", A::SharingListTables, "list_all_tables", Endpoint::AllTables),
    (M::GET, SCHEMA, "/tables", A::SharingListTables, "list_tables", Endpoint::Tables),
    (M::GET, TABLE, "", A::SharingGetTableMetadata, "get_table", Endpoint::Table),
    (M::HEAD, TABLE, "", A::SharingGetTableVersion, "version", Endpoint::Version),
    (M::GET, TABLE, "/version", A::SharingGetTableVersion, "version", Endpoint::Version),
    (M::GET, TABLE, "/metadata", A::SharingGetTableMetadata, "metadata", Endpoint::Metadata),
    (M::GET, SHARE, "/status", A::SharingListTables, "status", Endpoint::ShareStatus),
    (M::GET, TABLE, "/status", A::SharingListTables, "status", Endpoint::TableStatus),
    (M::GET, TABLE, "/details", A::SharingGetTableMetadata, "details", Endpoint::Details),
    (M::GET, TABLE, "/sample", A::SharingQueryTable, "sample", Endpoint::Sample),
    (M::GET, TABLE, "/download", A::SharingQueryTable, "download", Endpoint::Download),
    (M::POST, TABLE, "/query", A::SharingQueryTable, "query", Endpoint::Files(FilesRoute::Query)),
    (M::GET, TABLE, "/changes", A::SharingQueryTableChanges, "changes", Endpoint::Files(FilesRoute::Changes)),
    (M::POST, TABLE, "/queries/{query}", A::SharingQueryTable, "query_info", Endpoint::Files(FilesRoute::Poll)),
    (M::POST, TABLE, "/temporary-table-credentials", A::SharingQueryTable, "table_credentials", Endpoint::TableCredentials),
    (M::GET, SHARE, "/all-volumes", A::SharingListTables, "list_all_volumes", Endpoint::AllVolumes),
    (M::GET, SCHEMA, "/volumes", A::SharingListTables, "list_volumes", Endpoint::Volumes),
    (M::GET, VOLUME, "", A::SharingGetTableMetadata, "get_volume", Endpoint::Volume),
    (M::POST, VOLUME, "/temporary-volume-credentials", A::SharingQueryTable, "volume_credentials", Endpoint::VolumeCredentials),
    (M::GET, SHARE, "/all-skills", A::SharingListTables, OTHER, Endpoint::NotImplemented),
    (M::GET, SCHEMA, "/skills", A::SharingListTables, OTHER, Endpoint::NotImplemented),
    (M::GET, SHARE, "/all-models", A::SharingListTables, OTHER, Endpoint::NotImplemented),
    (M::GET, SCHEMA, "/models", A::SharingListTables, OTHER, Endpoint::NotImplemented),
    (M::GET.or(M::POST), "", "/{*rest}", A::SharingGetShare, OTHER, Endpoint::Nothing),
    (M::GET, "", "", A::SharingGetShare, OTHER, Endpoint::Nothing),
];

/// The parameters of a path. Those that a route lacks are empty.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Names {
    share: String,
    schema: String,
    table: String,
    volume: String,
    query: String,
}

type PathNames = Result<Path<Names>, PathRejection>;

pub fn routes(api: &Arc<SharingApi>) -> Router {
    let handler = |label: &'static str, endpoint: Endpoint| {
        move |State(api): State<Arc<SharingApi>>,
              caller: Caller,
              path: PathNames,
              request: Request<Body>| async move {
            let observed = Observed::begin(label);
            match Box::pin(serve(endpoint, &api, &caller, path, request)).await {
                Ok(Outcome::Files(prepared)) => prepared.send(&api, observed),
                Ok(Outcome::Complete(response)) => observed.end(Ok(response)),
                Err(error) => observed.end(Err(error)),
            }
        }
    };
    let mut routes = Routes::new(Arc::clone(&api.gateway), Proof::Bearer, unauthenticated);
    for base in BASES.into_iter().chain([FEDERATED_BASE]) {
        for &(method, parent, rest, action, label, endpoint) in ROUTES {
            let path = [base, parent, rest].concat();
            routes = routes.on(method, &path, action, handler(label, endpoint));
        }
    }
    // For extra slashes in and after the first base; the last base covers the second.
    let below = "/_delta-sharing/{*rest}";
    let nothing = handler(OTHER, Endpoint::Nothing);
    routes = routes.on(M::GET.or(M::POST), below, A::SharingGetShare, nothing);
    let router = routes.with_state(Arc::clone(api)).merge(sign_in::routes(api));
    ignore_empty_segments(router.method_not_allowed_fallback(wrong_method))
}

async fn serve(
    endpoint: Endpoint,
    api: &Arc<SharingApi>,
    caller: &Caller,
    path: PathNames,
    request: Request<Body>,
) -> Result<Outcome, Error> {
    let names = match (path, endpoint) {
        (Ok(Path(names)), _) => names,
        (Err(_), Endpoint::Shares | Endpoint::NotImplemented | Endpoint::Nothing) => {
            Names::default()
        }
        (Err(_), _) => return Err(Error::malformed("the request path is malformed")),
    };
    let share = names.share.as_str();
    let schema = names.schema.as_str();
    let (parts, body) = request.into_parts();
    let headers = &parts.headers;
    let query = parts.uri.query();
    let name = names.table.as_str();
    let is_feed = matches!(endpoint, Endpoint::Files(FilesRoute::Changes));
    let table = || async move {
        api.table(caller, share, schema, name).await?.for_client(api, headers, is_feed).await
    };
    let response = match endpoint {
        Endpoint::Shares => lists::shares(api, caller, &parts).await,
        Endpoint::Share => lists::share(api, caller, share).await,
        Endpoint::Schemas => lists::schemas(api, caller, share, &parts).await,
        Endpoint::Tables => lists::tables(api, caller, share, schema, &parts).await,
        Endpoint::AllTables => lists::all_tables(api, caller, share, &parts).await,
        Endpoint::Table => Ok(lists::table(&table().await?)),
        Endpoint::Version => table_routes::version(api, &table().await?, query).await,
        Endpoint::Metadata => table_routes::metadata(api, &table().await?, headers, query).await,
        Endpoint::ShareStatus => Box::pin(crate::status::share(api, caller, share)).await,
        Endpoint::TableStatus => {
            Box::pin(crate::status::table(api, caller, share, schema, name)).await
        }
        Endpoint::Details => Box::pin(portal::details(api, &table().await?)).await,
        Endpoint::Sample => Box::pin(portal::sample(api, &table().await?)).await,
        Endpoint::Download => Box::pin(portal::download(api, &table().await?, query)).await,
        Endpoint::Files(route) => {
            let began = Instant::now();
            let found = table().await?;
            stage("authorize", began);
            let files = query::files(api, caller, &found, route, &names.query, &parts, body);
            return Box::pin(files).await;
        }
        Endpoint::TableCredentials => {
            directories::table_credentials(api, caller, &table().await?, body).await
        }
        Endpoint::Volumes => lists::volumes(api, caller, share, schema, &parts).await,
        Endpoint::AllVolumes => lists::all_volumes(api, caller, share, &parts).await,
        Endpoint::Volume => lists::volume(api, caller, share, schema, names.volume.as_str()).await,
        Endpoint::VolumeCredentials => {
            directories::volume_credentials(api, caller, share, schema, names.volume.as_str()).await
        }
        Endpoint::NotImplemented => {
            Err(Error::not_implemented("this part of the protocol is not available on this server"))
        }
        Endpoint::Nothing => Err(Error::absent("no endpoint exists at this path")),
    };
    response.map(Outcome::Complete)
}

async fn wrong_method() -> Response {
    Observed::begin(OTHER).end(Err(Error::wrong_method()))
}
