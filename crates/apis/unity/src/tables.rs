//! Lists, loads, renames and drops Delta entries.

use crate::describe::Describer;
use crate::listing::Listing;
use crate::request::{Table, TableName, body, find_warehouse, levels_of, required};
use crate::schemas;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use lakeport_catalog::delta;
use lakeport_catalog::extension::{CatalogRequest, Error, Kind, Name, json};
use lakeport_gateway::audit::{self, Columns, Through};
use lakeport_proto::control::{EntryKind, EntryRow};
use lakeport_table_read::{ColumnMapping, delta_schema};
use serde_json::{Map, Value, json as object};

/// `GET /tables`
pub(crate) async fn list(req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let warehouse = find_warehouse(&req, &view, required(&req, "catalog_name")?).await?;
    let levels = levels_of(required(&req, "schema_name")?)?;
    schemas::discover(&req, &view, &warehouse, &levels).await?;
    let usable = req.usable(&view, &warehouse)?;
    let listing = Listing::read(
        &req,
        &format!("Delta tables of {} {levels:?}", warehouse.id),
        |row: &EntryRow| &row.name,
        move |after, n_max| usable.entries(&levels, &[EntryKind::EntryDelta], after, n_max),
    )?;
    let describer = Describer::new(&req, &warehouse);
    if req.flag("omit_columns")? {
        return Ok(listing.respond("tables", move |row| describer.entry(row)));
    }
    Ok(listing.respond_with("tables", |rows| describer.all(rows)))
}

/// `GET /tables/{full_name}`
pub(crate) async fn get(req: CatalogRequest) -> Result<Response, Error> {
    let Table { warehouse, row, .. } = TableName::in_path(&req).await?.find(&req).await?;
    let describer = Describer::new(&req, &warehouse);
    let log = describer.open(&row).await;
    if audit::table_read(Through::Load, warehouse.name(), &row) {
        let fields = log.as_ref().ok().and_then(|log| {
            delta_schema::parse(&log.metadata.schema_string, ColumnMapping::None).ok()
        });
        audit::columns(Columns::visible(fields.into_iter().flatten().map(|field| field.name)));
        audit::all_columns_visible();
    }
    Ok(json_text(describer.text(row, log).await?))
}

/// `GET /tables/{full_name}/exists`
pub(crate) async fn exists(req: CatalogRequest) -> Result<Response, Error> {
    let exists = match TableName::in_path(&req).await?.find(&req).await {
        Ok(_) => true,
        Err(error) if error.kind == Kind::NoSuchTable => false,
        Err(error) => return Err(error),
    };
    Ok(json(&object!({"table_exists": exists})))
}

/// `PATCH /tables/{full_name}`
pub(crate) async fn update(req: CatalogRequest) -> Result<Response, Error> {
    let name = TableName::in_path(&req).await?;
    let mut changes: Map<String, Value> = body(&req)?;
    // Java's client sends empty lists and maps for what it leaves unchanged.
    changes.retain(|_, value| ![Value::Null, object!([]), object!({})].contains(value));
    let (Some(Value::String(new_name)), true) = (changes.remove("new_name"), changes.is_empty())
    else {
        return Err(Error::invalid(
            "only new_name can be changed here: change a table's columns, comment and properties in its log, with a Delta writer",
        ));
    };
    let Table { warehouse, mut row, .. } = rename(&req, &name, &new_name).await?;
    row.name = new_name;
    // The response has no columns, because a rename does not need the permission to read them.
    Ok(json(&Describer::new(&req, &warehouse).entry(&row)))
}

/// Renames a table within its schema, and returns it as it was.
pub(crate) async fn rename(
    req: &CatalogRequest,
    name: &TableName,
    new_name: &str,
) -> Result<Table, Error> {
    let table = name.find(req).await?;
    delta::rename_entry(req, &table.warehouse, name.name(), Name::delta(&name.levels, new_name))
        .await?;
    Ok(table)
}

/// `DELETE /tables/{full_name}`
pub(crate) async fn delete(req: CatalogRequest) -> Result<Response, Error> {
    drop_table(&req, &TableName::in_path(&req).await?).await?;
    Ok(json(&object!({})))
}

/// Drops an entry. Its files stay, as those of any external table do.
pub(crate) async fn drop_table(req: &CatalogRequest, name: &TableName) -> Result<(), Error> {
    let table = name.find(req).await?;
    delta::drop_entry(req, &table.warehouse, &name.name()).await
}

fn json_text(text: Bytes) -> Response {
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}
