//! Storage access for clients: vended credentials and the configuration for remote signing.
//!
//! A client either has S3 credentials of its own or receives temporary ones with the table's
//! metadata. These cover only the table's locations and last an hour. Queries may take longer, so
//! the response also names a refresh endpoint.

use crate::api::Warehouse;
use crate::error::Error;
use crate::location::Location;
use crate::request::CatalogRequest;
use crate::rights::Name;
use crate::tables::answer::json;
use axum::response::Response;
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::audit::{self, Through};
use lakeport_gateway::sigv4::canonical::encode;
use lakeport_gateway::{SESSION_TTL, TableFiles, TemporaryCredentials, VendError};
use lakeport_iam::Action as A;
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, TableLocations};
use lakeport_proto::control::{EntryKind, EntryRow};
use serde_json::{Value, json as object};
use std::sync::Arc;
use uuid::Uuid;

/// Clients require a region, although this store has none.
pub(crate) const REGION: &str = "us-east-1";

/// The header with which a client asks for vended credentials or remote signing.
const DELEGATION: &str = "x-iceberg-access-delegation";

/// The storage configuration and credentials that are returned with a table's metadata.
#[derive(Default)]
pub struct Access {
    config: Value,
    credentials: Value,
    /// Why a client that asked for credentials gets none.
    pub(crate) refusal: Option<String>,
}

impl Access {
    /// Vends credentials for a table's locations if the client asked for them and is allowed to
    /// have them. A failure does not fail the request: most clients have their own keys, and the
    /// others report the missing credentials themselves.
    pub(crate) async fn to(
        req: &CatalogRequest,
        name: &Name<'_>,
        locations: &TableLocations,
    ) -> Self {
        Self::if_wanted(req, name, locations, None).await
    }

    /// Like [`Self::to`], for a staged table that will be created with `uuid`.
    pub(crate) async fn to_staged(
        req: &CatalogRequest,
        name: &Name<'_>,
        location: &Location,
        uuid: Uuid,
    ) -> Self {
        Self::if_wanted(req, name, &TableLocations::single(&location.url()), Some(uuid)).await
    }

    async fn if_wanted(
        req: &CatalogRequest,
        name: &Name<'_>,
        locations: &TableLocations,
        staged: Option<Uuid>,
    ) -> Self {
        if !is_wanted(req) && !wants_signing(req) {
            return Self::default();
        }
        match vend(req, name, locations, staged).await {
            Ok(config) if wants_signing(req) => Self {
                config: crate::signing::config(&config, &signer(req, name, locations, staged)),
                ..Self::default()
            },
            Ok(config) => Self::with(req, config, locations),
            Err(error) => {
                tracing::debug!(%error, table = %name, "a table is returned without vended credentials");
                Self { refusal: Some(refusal(&error)), ..Self::default() }
            }
        }
    }

    /// Wraps the credentials in `config` as storage credentials for `locations`.
    pub fn with(req: &CatalogRequest, config: Value, locations: &TableLocations) -> Self {
        let prefixes = prefixes(locations, req.client_has(Quirk::PoolsCredentials)).into_iter();
        Self {
            credentials: prefixes
                .map(|prefix| object!({"prefix": prefix, "config": config}))
                .collect(),
            config,
            refusal: None,
        }
    }

    /// Returns how the audit log names a load with this access.
    pub(crate) fn through(&self) -> Through {
        if self.credentials.is_null() { Through::Load } else { Through::Credentials }
    }

    /// Records the credentials, if there are any, that come with a table which was just created or registered.
    pub(crate) fn record_credentials(&self, warehouse: &Warehouse, row: &EntryRow) {
        if self.through() == Through::Credentials {
            record_read(Through::Credentials, warehouse, row);
        }
    }

    /// Returns the body of a `loadCredentials` response.
    pub fn credentials_response(self) -> Value {
        object!({"storage-credentials": self.credentials})
    }

    /// Returns the fields to add to a table response. Without credentials `config` must be empty,
    /// because DuckDB would take any content for credentials and ignore those that its user
    /// configured.
    pub(crate) fn fields(&self) -> Vec<(&'static str, Value)> {
        match &self.config {
            Value::Null => vec![("config", object!({}))],
            config if self.credentials.is_null() => vec![("config", config.clone())],
            config => {
                vec![("config", config.clone()), ("storage-credentials", self.credentials.clone())]
            }
        }
    }
}

/// The prefixes by which a client picks credentials for a file; they grant nothing. Java refuses a
/// refresh that returns more than one, so it gets the folder that all locations share. DuckDB keeps
/// the credentials of all tables together and needs one for each location.
fn prefixes(locations: &TableLocations, is_one_each: bool) -> Vec<String> {
    let each = locations.iter().map(|(key, _)| {
        let end = if locations.is_file(key) || key.is_empty() { "" } else { "/" };
        format!("s3://{}/{key}{end}", locations.bucket())
    });
    let each: Vec<String> = each.collect();
    let Some(first) = each.first().filter(|_| !is_one_each) else {
        return each;
    };
    let mut folders = first.rmatch_indices('/').map(|(at, _)| &first[..=at]);
    let common = folders.find(|folder| each.iter().all(|prefix| prefix.starts_with(folder)));
    common.map(str::to_owned).into_iter().collect()
}

/// Returns the part of the ETag that depends on storage access. A client that gets 304 keeps its
/// old credentials, so with vended credentials the value changes every half hour.
pub(crate) fn etag_suffix(req: &CatalogRequest) -> String {
    if is_wanted(req) {
        etag_suffix_with_credentials(req)
    } else if wants_signing(req) {
        format!("remote-signing {}", req.principal())
    } else {
        String::new()
    }
}

/// Like [`etag_suffix`], for responses that always include credentials.
pub fn etag_suffix_with_credentials(req: &CatalogRequest) -> String {
    let half_life_ms = SESSION_TTL.as_millis() / 2;
    let half_lives = u128::from(req.api.now().0) / half_life_ms;
    // Credentials may expire sooner, with the caller's session or identity provider token.
    let ends = req.caller.principal.ends().map_or(0, |ends| ends.0);
    format!("{half_lives} {ends} {}", req.principal())
}

fn is_wanted(req: &CatalogRequest) -> bool {
    accepts(req, "vended-credentials")
}

/// A client that accepts both gets credentials, which cost no request for each file.
fn wants_signing(req: &CatalogRequest) -> bool {
    accepts(req, "remote-signing") && !is_wanted(req)
}

fn accepts(req: &CatalogRequest, delegation: &str) -> bool {
    let headers = req.headers.get_all(DELEGATION).iter();
    let mut accepted =
        headers.filter_map(|value| value.to_str().ok()).flat_map(|text| text.split(','));
    accepted.any(|way| way.trim() == delegation)
}

/// Vends credentials and returns them as client properties. Those for a Delta table only read: Iceberg engines can't commit to it.
async fn vend(
    req: &CatalogRequest,
    name: &Name<'_>,
    locations: &TableLocations,
    staged: Option<Uuid>,
) -> Result<Value, VendError> {
    let gateway = &req.api.gateway;
    let folder = format!("{}/", locations.current());
    let files = TableFiles {
        bucket: locations.bucket(),
        // A Delta table can have its whole bucket.
        prefix: if folder == "/" { "" } else { &folder },
        write: name.kind != EntryKind::EntryDelta,
    };
    let mut context = req.caller.context();
    name.describe(&mut context);
    let credentials = gateway.vend(&req.caller.principal, &context, files).await?;
    let view = gateway.metadata().control(Freshness::Confirmed).await;
    let view = view.map_err(|_| VendError::Unavailable)?;
    let renewal = renewal(req, "", name.name) + &staged_query(locations, staged);
    Ok(config(req, &view, &credentials, &renewal))
}

/// Returns the query string that identifies a staged table. It is empty for any other table.
fn staged_query(locations: &TableLocations, staged: Option<Uuid>) -> String {
    let location = format!("s3://{}/{}", locations.bucket(), locations.current());
    let query = staged.map(|uuid| format!("?staged={uuid}&location={}", encode(&location)));
    query.unwrap_or_default()
}

/// Returns the path of the table's remote signing endpoint.
fn signer(
    req: &CatalogRequest,
    name: &Name<'_>,
    locations: &TableLocations,
    staged: Option<Uuid>,
) -> String {
    let renewal = renewal(req, "", name.name);
    let table = renewal.strip_suffix("/credentials").unwrap_or(&renewal);
    format!("{table}/sign{}", staged_query(locations, staged))
}

/// Explains why no credentials were vended, and what the user can do about it.
fn refusal(error: &VendError) -> String {
    match error {
        VendError::Insecure => format!(
            "{error}, or give the client an access key for S3 (s3.access-key-id, s3.secret-access-key)"
        ),
        _ => error.to_string(),
    }
}

/// Returns the path of a table's credential refresh endpoint, relative to the catalog's URI.
/// `before` is inserted in front of the warehouse or share name.
pub fn renewal(req: &CatalogRequest, before: &str, table: &str) -> String {
    let [prefix, namespace] = ["prefix", "namespace"].map(|name| encode(req.param(name)));
    let table = encode(table);
    format!("v1/{before}{prefix}/namespaces/{namespace}/tables/{table}/credentials")
}

/// Builds the client properties for credentials, including the S3 and refresh endpoints.
pub fn config(
    req: &CatalogRequest,
    view: &ControlView,
    credentials: &TemporaryCredentials,
    renewal: &str,
) -> Value {
    let mut config = object!({
        "s3.access-key-id": credentials.access_key,
        "s3.secret-access-key": credentials.secret_key.expose(),
        "s3.session-token": credentials.session_token.expose(),
        "s3.session-token-expires-at-ms": credentials.expires.0.to_string(),
        "s3.endpoint": s3_endpoint(req, view),
        "s3.path-style-access": "true",
        "client.region": REGION,
    });
    if can_renew(req.header("x-client-version").unwrap_or_default()) {
        config["client.refresh-credentials-endpoint"] = renewal.into();
    }
    config
}

/// The S3 endpoint of vended credentials. `ClickHouse` finds no file of a table unless it ends in a
/// slash.
fn s3_endpoint(req: &CatalogRequest, view: &ControlView) -> String {
    format!("{}/", req.caller.endpoint(view))
}

/// Whether the client can be given a refresh endpoint. Iceberg Java and Trino call it five minutes
/// before the credentials expire. Iceberg Java before 1.9 calls it immediately and without
/// authentication, and then can't read anything.
fn can_renew(client_version: &str) -> bool {
    let minor = client_version.strip_prefix("Apache Iceberg 1.");
    let minor = minor.and_then(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
    minor.is_none_or(|minor| minor.parse().is_ok_and(|minor: u32| minor >= 9))
}

/// `GET …/tables/{table}/credentials`
pub(crate) async fn load_credentials(req: CatalogRequest) -> Result<Response, Error> {
    let Vended { config, locations, warehouse, row } = credentials(&req).await?;
    if let Some(row) = row {
        record_read(Through::Credentials, &warehouse, &row);
    }
    Ok(json(&Access::with(&req, config, &locations).credentials_response()))
}

/// Tells the audit log that the request reads a table, where that needs no metadata. The record names no columns.
pub(crate) fn record_read(through: Through, warehouse: &Warehouse, row: &EntryRow) {
    if audit::table_read(through, warehouse.name(), row) {
        audit::all_columns_visible();
    }
}

/// Lists the top-level columns of a table's current schema, for the audit records of all loads that share one response.
pub fn current_columns(table: &TableMetadata) -> Arc<[String]> {
    let columns = table.current_schema().columns();
    let top_level = columns.iter().filter(|column| column.parent.is_none());
    top_level.map(|column| column.name.to_owned()).collect()
}

/// The credentials for the table in a request's path.
pub(crate) struct Vended {
    /// The credentials as client properties.
    pub(crate) config: Value,
    locations: TableLocations,
    warehouse: Warehouse,
    /// `None` for a staged table.
    row: Option<EntryRow>,
}

/// Vends credentials for the table in the request path.
pub(crate) async fn credentials(req: &CatalogRequest) -> Result<Vended, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    let staged = match view.entry(warehouse.id, &levels, name.name)? {
        Some(_) => None,
        None => req.staged(&warehouse, &name).await?,
    };
    let (locations, uuid, row) = match staged {
        Some((location, uuid)) => (TableLocations::single(&location.url()), Some(uuid), None),
        None => {
            let row = req.table(&view, &warehouse, &name, A::GetTable).await?;
            (TableLocations::of(&row), None, Some(row))
        }
    };
    let config = vend(req, &row.as_ref().map_or(name, Name::of), &locations, uuid).await;
    let config = config.map_err(|error| Error { message: refusal(&error), ..error.into() })?;
    Ok(Vended { config, locations, warehouse, row })
}

#[cfg(test)]
mod tests {
    use super::can_renew;

    #[test]
    fn old_java_clients_get_no_refresh_endpoint() {
        for good in [
            "",
            "PyIceberg 0.12.0",
            "Apache Iceberg 1.9.0 (commit 1)",
            "Apache Iceberg 1.12.0-SNAPSHOT",
            "Apache Iceberg 2.0.0",
        ] {
            assert!(can_renew(good), "{good}");
        }
        for bad in ["Apache Iceberg 1.8.1 (commit 1)", "Apache Iceberg 1.7.0"] {
            assert!(!can_renew(bad), "{bad}");
        }
    }
}
