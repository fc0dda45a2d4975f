//! The configuration endpoint, which clients call first.

use crate::access::REGION;
use crate::api::Warehouse;
use crate::error::{Error, Kind};
use crate::request::CatalogRequest;
use crate::rights::On;
use crate::tables::answer::json;
use axum::response::Response;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::limits::ONCE_KEPT_MS;
use lakeport_settings::ICEBERG_NAMESPACE_SEPARATOR;
use serde_json::{Value, json as object};

/// `GET /config`
pub(crate) async fn get_config(req: CatalogRequest) -> Result<Response, Error> {
    let Some(wanted) = req.query("warehouse").filter(|name| !name.is_empty()) else {
        let message = "no warehouse was given: set the client's catalog property `warehouse`";
        return Err(Error::malformed(message));
    };
    let name = warehouse_name(wanted);
    req.may_discover(req.action, On::Warehouse(name)).await?;
    let view = req.api.view().await?;
    let warehouse = Warehouse::find(&view, name)?;
    let mut overrides = serde_json::Map::new();
    overrides.insert("prefix".into(), warehouse.name().into());
    if let Some(separator) = view.setting_value(ICEBERG_NAMESPACE_SEPARATOR.name())? {
        overrides.insert("namespace-separator".into(), separator.into());
    }
    let vends = req.api.gateway.may_vend(&req.caller.context());
    let endpoints = req.endpoints.iter();
    let endpoints = endpoints.filter(|endpoint| vends || !endpoint.ends_with("/credentials"));
    Ok(json(&object!({
        "defaults": defaults(&req, &view),
        "overrides": Value::Object(overrides),
        "endpoints": endpoints.collect::<Vec<_>>(),
        "idempotency-key-lifetime": format!("PT{}M", ONCE_KEPT_MS / 60_000),
    })))
}

/// Returns the default client properties for reaching the S3 API.
pub fn defaults(req: &CatalogRequest, view: &ControlView) -> Value {
    object!({
        "s3.endpoint": req.caller.endpoint(view),
        "s3.path-style-access": "true",
        "client.region": REGION,
    })
}

/// Clients give a warehouse as its name, as the URL of its bucket, or as the ARN that policies use.
fn warehouse_name(text: &str) -> &str {
    let rest =
        text.strip_prefix("s3://").or_else(|| text.strip_prefix("arn:aws:s3tables:::bucket/"));
    rest.unwrap_or(text).trim_end_matches('/')
}

/// Handles the routes of the specification that this server neither implements nor advertises.
pub async fn not_implemented(_: CatalogRequest) -> Result<Response, Error> {
    let message = "this endpoint is not supported: GET /v1/config lists the supported ones";
    Err(Error::new(Kind::NotImplemented, message))
}

#[cfg(test)]
mod tests {
    use super::warehouse_name;

    #[test]
    fn names_of_warehouses() {
        for text in ["lake", "s3://lake", "s3://lake/", "arn:aws:s3tables:::bucket/lake"] {
            assert_eq!(warehouse_name(text), "lake", "{text}");
        }
    }
}
