//! Warehouses, which are buckets whose tables are in the catalog. These routes are extensions to
//! the REST specification.

mod create;
mod delete;

pub(crate) use create::create_warehouse;
pub(crate) use delete::delete_warehouse;

use crate::api::Warehouse;
use crate::error::{Error, Kind, UNKNOWN};
use crate::page::Page;
use crate::request::CatalogRequest;
use crate::rights::On;
use crate::tables::answer::json;
use axum::response::Response;
use lakeport_gateway::Usable;
use lakeport_proto::control::{Once, WarehouseRow};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::{Value, json as object};
use uuid::Uuid;

/// The warehouse ID under which control state stores the idempotent responses to creating and
/// deleting warehouses, since the real one does not exist before or after such a request.
const NO_WAREHOUSE: Uuid = Uuid::nil();

/// Returns the idempotency key for a command that creates or deletes a warehouse.
fn once(req: &CatalogRequest) -> Option<Once> {
    req.once.map(|once| once.to_command(&req.principal()))
}

/// `GET /warehouses`
pub(crate) async fn list_warehouses(req: CatalogRequest) -> Result<Response, Error> {
    req.may_discover(req.action, On::Warehouses).await?;
    let principal = req.caller.principal.clone();
    let context = req.caller.context();
    let view = req.api.view().await?;
    let token = req.query("pageToken");
    let size = req.query("pageSize");
    let page = Page::parse(token, size, "warehouses".to_owned())?;
    page.answer(
        "warehouses",
        Box::new(move |after, n_max| {
            let rows = Usable::warehouses(&view, &principal, &context, after, n_max)?;
            let named = rows.into_iter().map(|row| (row.name.clone(), warehouse_json(&row)));
            Ok(named.collect())
        }),
    )
}

/// `GET /warehouses/{warehouse}`
pub(crate) async fn get_warehouse(req: CatalogRequest) -> Result<Response, Error> {
    let name = req.param("warehouse");
    req.may_discover(req.action, On::Warehouse(name)).await?;
    let view = req.api.view().await?;
    let row = Warehouse::find(&view, name)?.row;
    Ok(with_revision(&row, json(&warehouse_json(&row))))
}

pub(crate) fn with_revision(row: &WarehouseRow, mut response: Response) -> Response {
    response.headers_mut().insert("etag", lakeport_gateway::revision_tag(row.revision));
    response
}

/// Returns the revision that the request requires, or 0. Fails if the warehouse has another.
pub(crate) fn check_revision(req: &CatalogRequest, row: &WarehouseRow) -> Result<u64, Error> {
    let required = lakeport_gateway::required_revision(&req.headers);
    match required.map_err(|why| Error::new(Kind::Malformed, why))? {
        Some(revision) if revision != row.revision => {
            let name = &row.name;
            let message = format!(
                "The KMS key or the properties of warehouse {name} have changed since it was read. Read it again"
            );
            Err(Error::new(Kind::Changed, message))
        }
        required => Ok(required.unwrap_or(0)),
    }
}

fn warehouse_json(row: &WarehouseRow) -> Value {
    let properties = row.properties.iter();
    let properties = properties.map(|p| (p.name.clone(), Value::from(p.value.as_str())));
    let properties: serde_json::Map<_, _> = properties.collect();
    object!({
        "name": row.name,
        "uuid": Uuid::from_slice(&row.warehouse_id).unwrap_or_default(),
        "location": format!("s3://{}", row.name),
        "owner": row.owner,
        "properties": properties,
        "created-ms": row.created_ms,
        "namespaces": row.n_namespaces,
        "tables-and-views": row.n_entries,
    })
}

fn of_bucket(error: &lakeport_object::Error) -> Error {
    tracing::warn!(%error, "the bucket of a warehouse can't be changed");
    let kind = match error.class() {
        ErrorClass::NotFound => Kind::NoSuchWarehouse,
        ErrorClass::AlreadyExists => Kind::AlreadyExists,
        ErrorClass::PreconditionFailed => Kind::NotEmpty,
        ErrorClass::InvalidInput => Kind::Malformed,
        ErrorClass::Unavailable | ErrorClass::Throttled => Kind::NotNow,
        ErrorClass::OutOfSpace => Kind::Full,
        ErrorClass::OutcomeUnknown => return Error::new(Kind::Unknown, UNKNOWN),
        _ => Kind::Internal,
    };
    Error::new(kind, error.to_string())
}
