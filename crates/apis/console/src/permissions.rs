//! Tells the page what its user may do, anywhere or in one place. The gateway decides it.

use crate::Console;
use crate::response::Refusal;
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{Request, StatusCode};
use lakeport_gateway::{Context, RequestInfo, Resource};
use serde_json::json;
use std::collections::BTreeMap;

/// The longest object key. Each name is matched against every statement, for every action.
const NAME_BYTES_MAX: usize = 1_024;

pub(crate) async fn list(console: &Console, request: &Request<()>) -> Result<Response, Refusal> {
    let principal = console.principal(request).await?;
    if !console.has_csrf_token(request) {
        return Err(Refusal::cross_origin());
    }
    let info = request.extensions().get::<RequestInfo>().ok_or_else(Refusal::not_found)?;
    let mut context = console.gateway.context(info);
    let query = request.uri().query().unwrap_or_default();
    let resources = place(query, &mut context).ok_or_else(|| {
        let message = "expected the name of one share, recipient, bucket, folder, table or view";
        Refusal::new(StatusCode::BAD_REQUEST, "InvalidArgument", message, "check the address")
    })?;
    let actions = console.gateway.permitted_actions(&principal, &resources, &context).await;
    let actions = actions.map_err(|denied| Refusal::unavailable(&denied.reason))?;
    let names: Vec<&str> = actions.into_iter().map(|action| action.as_str()).collect();
    Ok(Json(json!({ "actions": names })).into_response())
}

/// What a query names, whether or not it exists. An empty query names nothing.
fn place(query: &str, context: &mut Context) -> Option<Vec<Resource>> {
    let mut given: BTreeMap<String, String> =
        url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    if given.values().any(|name| name.len() > NAME_BYTES_MAX) {
        return None;
    }
    let resources = if let Some(share) = given.remove("share") {
        vec![Resource::NamedShare(share)]
    } else if let Some(recipient) = given.remove("recipient") {
        vec![Resource::NamedRecipient(recipient)]
    } else if let Some(bucket) = given.remove("bucket") {
        match given.remove("prefix") {
            // Permissions on a table apply to the folder.
            Some(prefix) => vec![
                Resource::some_object(&bucket, &prefix),
                Resource::folder(&bucket, prefix.trim_end_matches('/')),
            ],
            None => vec![Resource::Bucket(bucket)],
        }
    } else if let Some(warehouse) = given.remove("warehouse") {
        let levels = |namespace: String| namespace.split('.').map(str::to_owned).collect();
        context.namespace = given.remove("namespace").map(levels);
        context.table_name = given.remove("table");
        context.view_name = given.remove("view");
        match given.remove("uuid") {
            Some(uuid) if context.view_name.is_some() => {
                vec![Resource::View { warehouse, uuid: uuid.parse().ok()? }]
            }
            Some(uuid) => vec![Resource::Table { warehouse, uuid: uuid.parse().ok()? }],
            None => vec![Resource::Warehouse(warehouse)],
        }
    } else {
        Vec::new()
    };
    given.is_empty().then_some(resources)
}
