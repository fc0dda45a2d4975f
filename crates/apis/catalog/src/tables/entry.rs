//! What the catalog itself knows of a table of either format.

use super::answer::json;
use super::validated::location_of;
use crate::api::id_of;
use crate::error::Error;
use crate::request::CatalogRequest;
use crate::rights::Name;
use axum::response::Response;
use lakeport_proto::control::{EntryKind, EntryRow};
use serde_json::json as object;

/// `GET …/tables/{table}/entry`: resolves a name without reading a file.
pub(crate) async fn table_entry(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    let row = req.table(&view, &warehouse, &name, req.action).await?;
    Ok(json(&object!({
        "format": format_of(&row),
        "uuid": id_of("entry", &row.uuid)?.to_string(),
        "warehouse": warehouse.name(),
        "namespace": row.levels,
        "name": row.name,
        "location": location_of(&row)?.url(),
    })))
}

pub(super) fn format_of(row: &EntryRow) -> &'static str {
    if row.kind() == EntryKind::EntryDelta { "delta" } else { "iceberg" }
}
