use super::page::{PAGE_MAX, Page};
use crate::access::Access;
use crate::api::{FoundTable, SharingApi};
use crate::error::{Error, json};
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use lakeport_gateway::{Caller, Principal, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ReadError, Share, SharedTable};
use lakeport_table_read::needs_view;
use serde::Serialize;
use std::collections::BTreeMap;
use uuid::Uuid;

#[derive(Serialize)]
struct ShareItem {
    name: String,
    id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    comment: String,
}

#[derive(Serialize)]
struct SchemaItem {
    name: String,
    share: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TableItem {
    name: String,
    schema: String,
    share: String,
    share_id: String,
    id: String,
    #[serde(flatten)]
    access: Access,
}

impl ShareItem {
    fn of(share: Share) -> Self {
        Self { name: share.name, id: share.id.to_string(), comment: share.description }
    }
}

impl TableItem {
    fn of(share: &Share, table: SharedTable) -> Self {
        Self {
            access: Access::of(&table),
            name: table.name,
            schema: table.schema,
            share: share.name.clone(),
            share_id: share.id.to_string(),
            id: table.id.to_string(),
        }
    }
}

/// The shares that the caller's recipient was granted.
pub(crate) async fn shares(
    api: &SharingApi,
    caller: &Caller,
    request: &Parts,
) -> Result<Response, Error> {
    let page = Page::of(request, "shares".to_owned())?;
    let position = |item: &ShareItem| vec![item.id.clone()];
    let Principal::Recipient(recipient) = &caller.principal else {
        return Ok(page.respond(None, position));
    };
    let after = match page.behind::<1>()? {
        None => None,
        Some([id]) => {
            let invalid = |_| Error::parameter("invalid 'nextPageToken'");
            Some(Uuid::parse_str(id).map_err(invalid)?)
        }
    };
    let view = api.view(Freshness::Linearizable).await?;
    let ids = view.shares_of_recipient(recipient.recipient_id, after, page.max + 1)?;
    let mut found = Vec::new();
    for id in ids {
        if let Some(share) = view.share_by_id(id)?
            && caller.authorize(&Resource::Share(id)).await.is_ok()
        {
            found.push(ShareItem::of(share));
        }
    }
    Ok(page.respond(found, position))
}

pub(crate) async fn share(
    api: &SharingApi,
    caller: &Caller,
    name: &str,
) -> Result<Response, Error> {
    let share = ShareItem::of(api.share(caller, name).await?.share);
    Ok(json(StatusCode::OK, &BTreeMap::from([("share", share)])))
}

/// One table. `format` names the APIs that serve it.
pub(crate) fn table(found: &FoundTable) -> Response {
    #[derive(Serialize)]
    struct One {
        #[serde(flatten)]
        table: TableItem,
        format: &'static str,
    }
    let options = &found.table.options;
    let is_for_iceberg = needs_view(options) || options.allowed_locations.is_empty();
    let format = if is_for_iceberg { "delta,iceberg" } else { "delta" };
    let table = TableItem::of(&found.share, SharedTable::clone(&found.table));
    json(StatusCode::OK, &One { table, format })
}

pub(crate) async fn schemas(
    api: &SharingApi,
    caller: &Caller,
    share: &str,
    request: &Parts,
) -> Result<Response, Error> {
    let found = api.share_to_list(caller, share).await?;
    let page = Page::of(request, format!("schemas/{}", found.share.id))?;
    let after = page.behind::<1>()?.map(|[name]| name);
    let schemas = found.view.schemas(found.share.id, after, page.max + 1)?;
    let items = schemas
        .into_iter()
        .map(|schema| SchemaItem { name: schema.name, share: found.share.name.clone() });
    Ok(page.respond(items, |item| vec![item.name.clone()]))
}

/// Up to one item more than the page has. `read` gives the tables after one. It is called for a few at a time, because
/// a table's options can be far larger than its item.
fn read_tables(
    share: &Share,
    page: &Page,
    read: impl Fn(Option<&SharedTable>, usize) -> Result<Vec<SharedTable>, ReadError>,
) -> Result<Vec<TableItem>, ReadError> {
    let mut items = Vec::new();
    let n_at_once = page.max.min(PAGE_MAX) + 1;
    let mut last = None;
    loop {
        let mut tables = read(last.as_ref(), n_at_once)?;
        let is_last = tables.len() < n_at_once;
        last = tables.last().cloned();
        tables.retain(|table| !table.awaits_publishing());
        items.extend(tables.into_iter().map(|table| TableItem::of(share, table)));
        if is_last || items.len() > page.max {
            return Ok(items);
        }
    }
}

pub(crate) async fn tables(
    api: &SharingApi,
    caller: &Caller,
    share: &str,
    schema: &str,
    request: &Parts,
) -> Result<Response, Error> {
    let found = api.share_to_list(caller, share).await?;
    let schema = found.schema(schema)?;
    let page = Page::of(request, format!("tables/{}/{schema}", found.share.id))?;
    let after = page.behind::<1>()?.map(|[name]| name);
    let items = read_tables(&found.share, &page, |last, max| {
        let after = last.map(|item| item.name.as_str()).or(after);
        found.view.tables_of_schema(found.share.id, &schema, after, max)
    })?;
    Ok(page.respond(items, |item| vec![item.name.clone()]))
}

pub(crate) async fn all_tables(
    api: &SharingApi,
    caller: &Caller,
    share: &str,
    request: &Parts,
) -> Result<Response, Error> {
    let found = api.share_to_list(caller, share).await?;
    let page = Page::of(request, format!("all-tables/{}", found.share.id))?;
    let after = page.behind::<2>()?.map(|[schema, name]| (schema, name));
    let items = read_tables(&found.share, &page, |last, max| {
        let last = last.map(|item| (item.schema.as_str(), item.name.as_str()));
        found.view.tables(found.share.id, last.or(after), max)
    })?;
    Ok(page.respond(items, |item| vec![item.schema.clone(), item.name.clone()]))
}
