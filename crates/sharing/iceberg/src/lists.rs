//! The configuration and listing routes of a share.

use crate::request::ShareRequest;
use axum::response::Response;
use http::StatusCode;
use lakeport_catalog::extension::{Error, empty, json, no_such_namespace};
use lakeport_catalog::protocol::{Page, defaults};
use lakeport_metadata::control::Share;
use serde_json::json as object;

/// `GET /config`
pub(crate) async fn get_config(req: ShareRequest) -> Result<Response, Error> {
    let Some(name) = req.query("warehouse").filter(|name| !name.is_empty()) else {
        let message = "no share was given: set the client's catalog property `warehouse` to the name of the share";
        return Err(Error::malformed(message));
    };
    let view = req.api.catalog.view().await?;
    let share = req.share(&view, name).await?;
    let mut defaults = defaults(&req, &view);
    // Makes Iceberg Java renew its access token with the client secret.
    defaults["token-exchange-enabled"] = "false".into();
    Ok(json(&object!({
        "defaults": defaults,
        "overrides": {"prefix": format!("shares/{}", name_in_paths(&share))},
        "endpoints": &*req.endpoints,
    })))
}

/// Returns the share's name for use in paths. Clients escape the prefix never, once or twice, so a
/// share whose name needs escaping is addressed by its ID.
fn name_in_paths(share: &Share) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    // This excludes `.` and `..`, which clients would resolve.
    let begins_well = share.name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if begins_well && share.name.chars().all(is_plain) {
        share.name.clone()
    } else {
        share.id.to_string()
    }
}

/// `GET /namespaces`
pub(crate) async fn list_namespaces(req: ShareRequest) -> Result<Response, Error> {
    let view = req.api.catalog.view().await?;
    let share = req.share(&view, req.param("prefix")).await?.id;
    let parent = req.query("parent").filter(|parent| !parent.is_empty());
    if let Some(parent) = parent
        && view.schema(share, parent)?.is_none()
    {
        return Err(no_such_namespace(&[parent.to_owned()]));
    }
    // Schemas are not nested.
    let is_inside = parent.is_some();
    let scope = format!("schemas of {share} {parent:?}");
    let page = Page::parse(req.query("pageToken"), req.query("pageSize"), scope)?;
    page.answer(
        "namespaces",
        Box::new(move |after, n_max| {
            if is_inside {
                return Ok(Vec::new());
            }
            let schemas = view.schemas(share, after, n_max)?.into_iter();
            let named = schemas.map(|schema| {
                let item = object!([schema.name]);
                (schema.name, item)
            });
            Ok(named.collect())
        }),
    )
}

/// `GET /namespaces/{namespace}`
pub(crate) async fn load_namespace(req: ShareRequest) -> Result<Response, Error> {
    let view = req.api.catalog.view().await?;
    let (_, schema) = req.schema(&view).await?;
    Ok(json(&object!({"namespace": [schema.name], "properties": {}})))
}

/// `HEAD /namespaces/{namespace}`
pub(crate) async fn namespace_exists(req: ShareRequest) -> Result<Response, Error> {
    let view = req.api.catalog.view().await?;
    req.schema(&view).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// `GET …/tables`
pub(crate) async fn list_tables(req: ShareRequest) -> Result<Response, Error> {
    let view = req.api.catalog.view().await?;
    let (share, schema) = req.schema(&view).await?;
    let scope = format!("tables of {} {}", share.id, schema.name);
    let page = Page::parse(req.query("pageToken"), req.query("pageSize"), scope)?;
    page.answer(
        "identifiers",
        Box::new(move |after, n_max| {
            // Tables that can't be loaded here are omitted, because engines load every table that
            // they list.
            let mut tables = Vec::new();
            let mut after = after.map(str::to_owned);
            while tables.len() < n_max {
                let wanted = n_max - tables.len();
                let found =
                    view.tables_of_schema(share.id, &schema.name, after.as_deref(), wanted)?;
                let Some(last) = found.last() else {
                    break;
                };
                after = Some(last.name.clone());
                tables.extend(found.into_iter().filter(|table| !table.awaits_publishing()));
            }
            let named = tables.into_iter().map(|table| {
                let item = object!({"namespace": [table.schema], "name": table.name});
                (table.name, item)
            });
            Ok(named.collect())
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::TimestampMs;
    use uuid::Uuid;

    #[test]
    fn names_that_no_client_escapes() {
        let id = Uuid::from_u128(7);
        let share = |name: &str| Share {
            prunes_before_copy: false,
            is_known_unrestricted: false,
            notice: None,
            id,
            name: name.to_owned(),
            description: String::new(),
            created: TimestampMs(0),
            updated: TimestampMs(0),
            revision: 1,
            n_schemas: 0,
            n_tables: 0,
            n_grants: 0,
            publishing: Default::default(),
            owner: String::new(),
            rule: None,
        };
        for plain in ["Sales", "sales-2026.q1_x", "1"] {
            assert_eq!(name_in_paths(&share(plain)), plain);
        }
        for other in ["Größe", "a%20b", "a?b", "a+b", "..", ".", "-a", "a~b"] {
            assert_eq!(name_in_paths(&share(other)), id.to_string(), "{other}");
        }
    }
}
