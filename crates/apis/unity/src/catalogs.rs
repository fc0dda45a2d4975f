//! Warehouses as catalogs.

use crate::listing::Listing;
use crate::properties;
use crate::request::find_warehouse;
use axum::response::Response;
use lakeport_catalog::extension::{CatalogRequest, Error, On, json};
use lakeport_gateway::Usable;
use lakeport_proto::control::WarehouseRow;
use serde_json::{Value, json as object};
use uuid::Uuid;

/// `GET /catalogs`
pub(crate) async fn list(req: CatalogRequest) -> Result<Response, Error> {
    req.may_discover(req.action, On::Warehouses).await?;
    let principal = req.caller.principal.clone();
    let context = req.caller.context();
    let view = req.api.view().await?;
    let listing = Listing::read(
        &req,
        "catalogs",
        |row: &WarehouseRow| &row.name,
        move |after, n_max| Usable::warehouses(&view, &principal, &context, after, n_max),
    )?;
    Ok(listing.respond("catalogs", describe))
}

/// `GET /catalogs/{catalog}`
pub(crate) async fn get(req: CatalogRequest) -> Result<Response, Error> {
    let name = req.param("catalog");
    req.may_discover(req.action, On::Warehouse(name)).await?;
    let view = req.api.view().await?;
    Ok(json(&describe(&find_warehouse(&req, &view, name).await?.row)))
}

/// `POST /catalogs` and `DELETE /catalogs/{catalog}`
pub(crate) async fn refuse_change(_: CatalogRequest) -> Result<Response, Error> {
    Err(Error::invalid(
        "a catalog is a warehouse, which has a bucket: create or remove it with `lakeport table warehouse`",
    ))
}

fn describe(row: &WarehouseRow) -> Value {
    let mut info = object!({
        "name": row.name,
        "id": Uuid::from_slice(&row.warehouse_id).unwrap_or_default(),
        "owner": row.owner,
        "created_at": row.created_ms,
        "updated_at": row.updated_ms,
        "storage_root": format!("s3://{}", row.name),
    });
    properties::add_to(&mut info, &row.properties);
    info
}
