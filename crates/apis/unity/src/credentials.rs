//! Vends credentials for a table, and for the folder of a table that is about to be created.

use crate::request::{BATCH, Table, body, is_schema};
use axum::response::Response;
use lakeport_catalog::delta;
use lakeport_catalog::extension::{
    CatalogRequest, Error, Kind, Location, Name, On, Warehouse, json,
};
use lakeport_gateway::audit::{self, Through};
use lakeport_gateway::{Context, Resource, TableFiles, Usable};
use lakeport_iam::Action as A;
use lakeport_metadata::control::{ControlView, TableLocations};
use lakeport_proto::control::{EntryKind, EntryRow};
use serde::Deserialize;
use serde_json::json as object;
use uuid::Uuid;

/// Clients require a region, although this store has none.
const REGION: &str = "us-east-1";

#[derive(Deserialize)]
struct OfTable {
    table_id: Uuid,
    operation: TableOperation,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum TableOperation {
    Read,
    ReadWrite,
}

#[derive(Deserialize)]
struct OfPath {
    url: String,
    operation: PathOperation,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
enum PathOperation {
    #[serde(rename = "PATH_READ")]
    Read,
    #[serde(rename = "PATH_READ_WRITE")]
    ReadWrite,
    #[serde(rename = "PATH_CREATE_TABLE")]
    CreateTable,
}

/// `POST /temporary-table-credentials`
pub(crate) async fn of_table(req: CatalogRequest) -> Result<Response, Error> {
    let wanted: OfTable = body(&req)?;
    let view = req.api.view().await?;
    let Some((warehouse, row)) = find_by_id(&view, wanted.table_id)? else {
        let message =
            format!("No Delta table has the ID {}: load the table again", wanted.table_id);
        return Err(Error::new(Kind::NoSuchTable, message));
    };
    let write = wanted.operation == TableOperation::ReadWrite;
    vend_for_table(&req, &Table { view, warehouse, row }, write).await
}

/// `POST /temporary-path-credentials`
pub(crate) async fn of_path(req: CatalogRequest) -> Result<Response, Error> {
    let wanted: OfPath = body(&req)?;
    let location = Location::parse(&wanted.url)?;
    let view = req.api.view().await?;
    if wanted.operation == PathOperation::CreateTable {
        return vend_for_creation(&req, &view, &location).await;
    }
    if let Some((warehouse, row)) = view.delta_entry_at(&location.url())? {
        let warehouse = Warehouse::of(warehouse)?;
        if req.usable(&view, &warehouse)?.includes(&row) {
            let write = wanted.operation == PathOperation::ReadWrite;
            return vend_for_table(&req, &Table { view, warehouse, row }, write).await;
        }
    }
    let message = format!(
        "{} is in no Delta table that you may use. Register the table with `lakeport table register`, ask for a grant, or \
         use an access key for other files",
        location.url()
    );
    Err(Error::new(Kind::Forbidden, message))
}

fn find_by_id(view: &ControlView, id: Uuid) -> Result<Option<(Warehouse, EntryRow)>, Error> {
    let mut after: Option<String> = None;
    loop {
        let rows = view.warehouses(after.as_deref(), BATCH)?;
        after = rows.last().map(|row| row.name.clone());
        if after.is_none() {
            return Ok(None);
        }
        for row in rows {
            let warehouse = Warehouse::of(row)?;
            let entry = view.entry_by_uuid(warehouse.id, id)?;
            if let Some(entry) = entry.filter(|entry| entry.kind() == EntryKind::EntryDelta) {
                return Ok(Some((warehouse, entry)));
            }
        }
    }
}

async fn vend_for_table(
    req: &CatalogRequest,
    table: &Table,
    write: bool,
) -> Result<Response, Error> {
    let Table { view, warehouse, row } = table;
    req.may(A::GetTable, On::Entry(warehouse.name(), row)).await?;
    let locations = TableLocations::of(row);
    let name = Name::of(row);
    let mut context = req.caller.context();
    name.describe(&mut context);
    let prefix = prefix_of(locations.current());
    let files = TableFiles { bucket: locations.bucket(), prefix: &prefix, write };
    // Vending leaves out what is not allowed, and these clients must learn of it to ask again.
    if write {
        let folder = Resource::Object { bucket: files.bucket.to_owned(), key: prefix.clone() };
        if !req.api.gateway().allows(&req.caller.principal, A::PutObject, &folder, &context).await?
        {
            let message = format!(
                "you are not allowed to write {name}. To read it, ask for READ credentials: in DuckDB, attach the catalog with \
                 READ_ONLY; in Daft, load the table with operation=\"READ\""
            );
            return Err(Error::new(Kind::Forbidden, message));
        }
    }
    let url = row.facts.as_ref().map_or("", |facts| &facts.location);
    let response = vend(req, view, &context, files, url).await?;
    if audit::table_read(Through::Credentials, warehouse.name(), row) {
        audit::all_columns_visible();
    }
    Ok(response)
}

/// Spark writes a table's first version before it names the table.
async fn vend_for_creation(
    req: &CatalogRequest,
    view: &ControlView,
    location: &Location,
) -> Result<Response, Error> {
    audit::action(A::CreateTable);
    let Some((warehouse, levels)) = find_schema_to_create_in(req, view, location).await? else {
        let message = "you are not allowed to create tables in any schema: ask for a write grant on a namespace";
        return Err(Error::new(Kind::Forbidden, message));
    };
    delta::stage_location(req, &warehouse, &Name::delta(&levels, ""), location).await?;
    let mut context = req.caller.context();
    context.namespace = Some(levels);
    let prefix = prefix_of(location.key());
    let files = TableFiles { bucket: location.bucket(), prefix: &prefix, write: true };
    vend(req, view, &context, files, &location.url()).await
}

/// Finds a schema in which the caller may create a table, because the request names none. One in the warehouse of the
/// location's bucket is preferred, where the permissions on new tables reach their files.
async fn find_schema_to_create_in(
    req: &CatalogRequest,
    view: &ControlView,
    location: &Location,
) -> Result<Option<(Warehouse, Vec<String>)>, Error> {
    if let Some(row) = view.warehouse(location.bucket())? {
        let warehouse = Warehouse::of(row)?;
        if let Some(levels) = find_schema(req, view, &warehouse, true).await? {
            return Ok(Some((warehouse, levels)));
        }
    }
    let context = req.caller.context();
    let mut after: Option<String> = None;
    loop {
        let rows =
            Usable::warehouses(view, &req.caller.principal, &context, after.as_deref(), BATCH)?;
        after = rows.last().map(|row| row.name.clone());
        if after.is_none() {
            return Ok(None);
        }
        for row in rows {
            let warehouse = Warehouse::of(row)?;
            if let Some(levels) = find_schema(req, view, &warehouse, false).await? {
                return Ok(Some((warehouse, levels)));
            }
        }
    }
}

/// With `needs_data`, the caller must also be allowed to read and write the data of the schema's new tables.
async fn find_schema(
    req: &CatalogRequest,
    view: &ControlView,
    warehouse: &Warehouse,
    needs_data: bool,
) -> Result<Option<Vec<String>>, Error> {
    let usable = req.usable(view, warehouse)?;
    let whole = Resource::Warehouse(warehouse.name().to_owned());
    let table = Resource::Table { warehouse: warehouse.name().to_owned(), uuid: Uuid::nil() };
    let mut after: Option<String> = None;
    loop {
        let rows = usable.namespaces(&[], after.as_deref(), BATCH)?;
        after = rows.last().and_then(|row| row.levels.last().cloned());
        if after.is_none() {
            return Ok(None);
        }
        for row in rows {
            let levels = row.levels;
            if is_schema(&levels)
                && may_on_new_table(req, A::CreateTable, &whole, &levels).await?
                && (!needs_data
                    || may_on_new_table(req, A::GetTableData, &table, &levels).await?
                        && may_on_new_table(req, A::PutTableData, &table, &levels).await?)
            {
                return Ok(Some(levels));
            }
        }
    }
}

/// Whether the caller may perform an action on a table that a namespace does not have yet. A denial is not recorded.
async fn may_on_new_table(
    req: &CatalogRequest,
    action: A,
    resource: &Resource,
    levels: &[String],
) -> Result<bool, Error> {
    let mut context = req.caller.context();
    context.namespace = Some(levels.to_vec());
    Ok(req.api.gateway().allows(&req.caller.principal, action, resource, &context).await?)
}

fn prefix_of(folder: &str) -> String {
    if folder.is_empty() { String::new() } else { format!("{folder}/") }
}

/// deltalake and Polars take the endpoint from `access_point`, and Unity's own connectors from `external_location_settings`.
async fn vend(
    req: &CatalogRequest,
    view: &ControlView,
    context: &Context,
    files: TableFiles<'_>,
    url: &str,
) -> Result<Response, Error> {
    let credentials = req.api.gateway().vend(&req.caller.principal, context, files).await?;
    let endpoint = req.caller.endpoint(view);
    Ok(json(&object!({
        "aws_temp_credentials": {
            "access_key_id": credentials.access_key,
            "secret_access_key": credentials.secret_key.expose(),
            "session_token": credentials.session_token.expose(),
            "access_point": endpoint,
        },
        "external_location_settings": {
            "s3_compatible": {"endpoint": endpoint, "region": REGION, "path_style_access": true},
        },
        "expiration_time": credentials.expires.0,
        "url": url,
    })))
}
