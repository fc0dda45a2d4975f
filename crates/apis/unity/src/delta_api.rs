//! The routes below `/delta/v1`, which Delta's Spark connector tries first.
//!
//! They describe catalog-managed tables. A load of an existing table therefore tells the client to use the other routes.

use crate::error::delta_body;
use crate::request::{TableName, body};
use crate::tables;
use axum::response::Response;
use http::StatusCode;
use lakeport_catalog::extension::{CatalogRequest, Error, empty, json};
use serde::Deserialize;

#[derive(Deserialize)]
struct Rename {
    #[serde(rename = "new-name")]
    new_name: String,
}

/// `GET …/tables/{table}`. Clients fall back only on this exception, and take a 404 for a missing table.
pub(crate) async fn load(req: CatalogRequest) -> Result<Response, Error> {
    in_path(&req)?.find(&req).await?;
    let status = StatusCode::BAD_REQUEST;
    let message = "the table is an external one: load it with GET /tables/CATALOG.SCHEMA.TABLE";
    let mut response = json(&delta_body("UnsupportedTableFormatException", status, message));
    *response.status_mut() = status;
    Ok(response)
}

/// `HEAD …/tables/{table}`
pub(crate) async fn exists(req: CatalogRequest) -> Result<Response, Error> {
    in_path(&req)?.find(&req).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// `DELETE …/tables/{table}`
pub(crate) async fn delete(req: CatalogRequest) -> Result<Response, Error> {
    tables::drop_table(&req, &in_path(&req)?).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// `POST …/tables/{table}/rename`
pub(crate) async fn rename(req: CatalogRequest) -> Result<Response, Error> {
    let Rename { new_name } = body(&req)?;
    tables::rename(&req, &in_path(&req)?, &new_name).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

fn in_path(req: &CatalogRequest) -> Result<TableName, Error> {
    TableName::new(req.param("catalog"), req.param("schema"), req.param("table"))
}
