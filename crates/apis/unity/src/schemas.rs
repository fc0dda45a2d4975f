//! Namespaces of one level as schemas.

use crate::listing::Listing;
use crate::properties;
use crate::request::{body, find_warehouse, is_schema, levels_of, required, split_catalog};
use axum::response::Response;
use lakeport_catalog::extension::{
    CatalogRequest, Error, Kind, On, Warehouse, json, no_such_namespace,
};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::NamespaceRow;
use serde::Deserialize;
use serde_json::{Value, json as object};
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct CreateSchema {
    name: String,
    catalog_name: String,
    comment: Option<String>,
    properties: Option<BTreeMap<String, String>>,
    storage_root: Option<String>,
}

/// `GET /schemas`
pub(crate) async fn list(req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let warehouse = find_warehouse(&req, &view, required(&req, "catalog_name")?).await?;
    req.may_discover(req.action, On::Namespace(warehouse.name(), &[])).await?;
    let usable = req.usable(&view, &warehouse)?;
    // Pages are filled with schemas only, so that a short one is the last.
    let read = move |after: Option<&str>, n_max: usize| {
        let mut schemas = Vec::new();
        let mut after = after.map(str::to_owned);
        loop {
            let n_missing = n_max - schemas.len();
            let rows = usable.namespaces(&[], after.as_deref(), n_missing)?;
            let is_last = rows.len() < n_missing;
            after = rows.last().map(|row| name_of(row).to_owned());
            schemas.extend(rows.into_iter().filter(|row| is_schema(&row.levels)));
            if is_last || schemas.len() == n_max {
                return Ok(schemas);
            }
        }
    };
    let listing = Listing::read(&req, &format!("schemas of {}", warehouse.id), name_of, read)?;
    Ok(listing.respond("schemas", move |row| describe(&warehouse, row)))
}

/// `GET /schemas/{full_name}`
pub(crate) async fn get(req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let (warehouse, levels) = in_path(&req, &view).await?;
    Ok(json(&describe(&warehouse, &discover(&req, &view, &warehouse, &levels).await?)))
}

/// Looks up a namespace for a request that finds tables.
pub(crate) async fn discover(
    req: &CatalogRequest,
    view: &ControlView,
    warehouse: &Warehouse,
    levels: &[String],
) -> Result<NamespaceRow, Error> {
    req.may_discover(req.action, On::Namespace(warehouse.name(), levels)).await?;
    view.namespace(warehouse.id, levels)?.ok_or_else(|| no_such_namespace(levels))
}

/// `POST /schemas`
pub(crate) async fn create(req: CatalogRequest) -> Result<Response, Error> {
    let wanted: CreateSchema = body(&req)?;
    if wanted.storage_root.is_some_and(|root| !root.is_empty()) {
        return Err(Error::invalid(
            "a schema has no location, because there are no managed tables: leave it out, and give each table its own",
        ));
    }
    let view = req.api.view().await?;
    let warehouse = find_warehouse(&req, &view, &wanted.catalog_name).await?;
    let levels = levels_of(&wanted.name)?.to_vec();
    let properties = properties::to_store(wanted.comment, wanted.properties);
    let row = req.create_namespace(&view, &warehouse, levels, properties).await?;
    Ok(json(&describe(&warehouse, &row)))
}

/// `DELETE /schemas/{full_name}`. `force` drops no table, because the namespace may have some that this API does not show.
pub(crate) async fn delete(req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let (warehouse, levels) = in_path(&req, &view).await?;
    let dropped = req.drop_namespace(&view, &warehouse, levels.to_vec()).await;
    dropped.map_err(|error| match error.kind {
        Kind::NotEmpty => Error::new(
            Kind::NotEmpty,
            format!("{error}. Drop its Delta tables, Iceberg tables, views and namespaces first: `force` and CASCADE don't"),
        ),
        _ => error,
    })?;
    Ok(json(&object!({})))
}

async fn in_path(
    req: &CatalogRequest,
    view: &ControlView,
) -> Result<(Warehouse, [String; 1]), Error> {
    let full_name = req.param("full_name");
    let (catalog, schema) = split_catalog(view, full_name, 1)?
        .ok_or_else(|| Error::malformed(format!("{full_name:?} is not CATALOG.SCHEMA")))?;
    Ok((find_warehouse(req, view, catalog).await?, levels_of(schema)?))
}

fn name_of(row: &NamespaceRow) -> &str {
    row.levels.last().map_or("", String::as_str)
}

fn describe(warehouse: &Warehouse, row: &NamespaceRow) -> Value {
    let name = name_of(row);
    let mut info = object!({
        "name": name,
        "catalog_name": warehouse.name(),
        "full_name": format!("{}.{name}", warehouse.name()),
        "created_at": row.created_ms,
        "updated_at": row.updated_ms,
    });
    properties::add_to(&mut info, &row.properties);
    info
}
