//! Loading and listing tables.

use super::answer::{self, TableResponse, tag};
use super::validated::file_of;
use crate::access::{Access, current_columns, etag_suffix, record_read};
use crate::api::Warehouse;
use crate::converted::ConvertedMetadata;
use crate::error::Error;
use crate::files::again_if_gone;
use crate::page::Page;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use lakeport_gateway::audit::{self, Columns, Through};
use lakeport_iam::Action as A;
use lakeport_metadata::control::{ControlView, TABLE_KINDS, TableLocations};
use lakeport_proto::control::{EntryKind, EntryRow};
use serde_json::json;
use std::sync::Arc;

/// `GET …/tables/{table}`
pub(crate) async fn load_table(req: CatalogRequest) -> Result<Response, Error> {
    again_if_gone(|| load(&req)).await
}

async fn load(req: &CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    let row = req.table(&view, &warehouse, &name, A::GetTable).await?;
    let snapshots = wanted_snapshots(req)?;
    if row.kind() == EntryKind::EntryDelta {
        return Box::pin(load_delta(req, &view, &warehouse, &row)).await;
    }
    let file = file_of(&row);
    let tag = tag(file, snapshots, &etag_suffix(req));
    if let Some(answer) = unchanged(req, &tag) {
        record_read(Through::Load, &warehouse, &row);
        return Ok(answer);
    }
    let access = Access::to(req, &Name::of(&row), &TableLocations::of(&row)).await;
    let is_recorded = audit::table_read(access.through(), warehouse.name(), &row);
    let render = async {
        let loaded = req.api.table(&warehouse, &row).await?;
        let columns = is_recorded.then(|| current_columns(&loaded.metadata));
        if snapshots == "all" {
            return Ok((loaded.json.clone(), columns));
        }
        let bytes = loaded.memory_bytes();
        let choose = move || Bytes::from(loaded.metadata.with_referenced_snapshots().to_json());
        Ok((req.api.files.memory.run(bytes, choose).await?, columns))
    };
    let respond = |json: &Bytes, columns: Option<Arc<[String]>>| {
        if let Some(columns) = columns {
            audit::columns(Columns::visible(columns.iter()));
        }
        answer::table(&TableResponse { file: Some(file), json, access, tag: Some(tag) })
    };
    let key = format!("{} {snapshots} {is_recorded} {file}", row.revision);
    req.api.files.memory.respond_with_shared(key, Box::pin(render), respond).await
}

/// Loads the latest version of a Delta table, which is its only snapshot.
async fn load_delta(
    req: &CatalogRequest,
    view: &ControlView,
    warehouse: &Warehouse,
    row: &EntryRow,
) -> Result<Response, Error> {
    let converted = req.api.delta_converter()?.convert(req, view, warehouse, row).await?;
    let ConvertedMetadata { version, file, json, columns } = converted;
    audit::version(version);
    let record = |through| {
        if audit::table_read(through, warehouse.name(), row) {
            audit::columns(Columns::visible(columns));
        }
    };
    let tag = tag(&file, "all", &etag_suffix(req));
    if let Some(answer) = unchanged(req, &tag) {
        record(Through::Load);
        return Ok(answer);
    }
    let access = Access::to(req, &Name::of(row), &TableLocations::of(row)).await;
    record(access.through());
    Ok(answer::table(&TableResponse { file: Some(&file), json: &json, access, tag: Some(tag) }))
}

/// Parses the `snapshots` parameter: `all`, or `refs` for those that branches and tags point to.
pub fn wanted_snapshots(req: &CatalogRequest) -> Result<&'static str, Error> {
    match req.query("snapshots") {
        None | Some("" | "all") => Ok("all"),
        Some("refs") => Ok("refs"),
        Some(_) => Err(Error::malformed("snapshots must be all or refs")),
    }
}

/// Returns a 304 response if the client already has the response with this ETag.
pub fn unchanged(req: &CatalogRequest, tag: &str) -> Option<Response> {
    let known = req.header("if-none-match")?;
    if !names(known, tag) {
        return None;
    }
    let mut answer = answer::empty(StatusCode::NOT_MODIFIED);
    if let Ok(tag) = HeaderValue::from_str(tag) {
        answer.headers_mut().insert(header::ETAG, tag);
    }
    Some(answer)
}

/// Whether `If-None-Match` matches an ETag. Proxies may have turned it into a weak one.
fn names(tags: &str, tag: &str) -> bool {
    let mut tags = tags.split(',').map(str::trim);
    tags.any(|t| t == "*" || t.strip_prefix("W/").unwrap_or(t) == tag)
}

/// `HEAD …/tables/{table}`
pub(crate) async fn table_exists(req: CatalogRequest) -> Result<Response, Error> {
    exists(&req, EntryKind::EntryTable, req.param("table"), A::GetTable).await
}

/// Responds with 204 if the table or view exists.
pub(crate) async fn exists(
    req: &CatalogRequest,
    kind: EntryKind,
    name: &str,
    action: A,
) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let warehouse = req.warehouse(&view).await?;
    let levels = &req.levels(&view)?;
    let name = Name { kind, levels, name };
    req.table(&view, &warehouse, &name, action).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

/// `GET …/tables`
pub(crate) async fn list_tables(req: CatalogRequest) -> Result<Response, Error> {
    list(&req, &TABLE_KINDS, A::ListTables).await
}

pub(crate) async fn list(
    req: &CatalogRequest,
    kinds: &'static [EntryKind],
    action: A,
) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    req.may_discover(action, On::Namespace(warehouse.name(), &levels)).await?;
    let usable = req.usable(&view, &warehouse)?;
    if view.namespace(warehouse.id, &levels)?.is_none() {
        return Err(crate::names::no_such_namespace(&levels));
    }
    let scope = format!("{:?} of {} {levels:?}", kinds[0], warehouse.id);
    let page = Page::parse(req.query("pageToken"), req.query("pageSize"), scope)?;
    let identifier = |row: EntryRow| {
        let item = json!({"namespace": row.levels, "name": row.name});
        (row.name, item)
    };
    page.answer(
        "identifiers",
        Box::new(move |after, n_max| {
            let rows = usable.entries(&levels, kinds, after, n_max)?;
            Ok(rows.into_iter().map(identifier).collect())
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn if_none_match_accepts_lists_and_weak_etags() {
        for yes in ["\"a\"", "*", "\"b\", \"a\"", "W/\"a\""] {
            assert!(names(yes, "\"a\""), "{yes}");
        }
        for no in ["", "a", "\"b\"", "\"ab\""] {
            assert!(!names(no, "\"a\""), "{no}");
        }
    }
}
