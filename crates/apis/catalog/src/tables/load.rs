//! Loading and listing tables.

use super::answer::{self, TableResponse, tag};
use super::validated::file_of;
use crate::access::{Access, etag_suffix};
use crate::error::Error;
use crate::files::again_if_gone;
use crate::page::Page;
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use lakeport_iam::Action as A;
use lakeport_metadata::control::TableLocations;
use lakeport_proto::control::{EntryKind, EntryRow};
use serde_json::json;

/// `GET …/tables/{table}`
pub(crate) async fn load_table(req: CatalogRequest) -> Result<Response, Error> {
    again_if_gone(|| load(&req)).await
}

async fn load(req: &CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    let row = req.entry(&view, &warehouse, &name, A::GetTable).await?;
    let snapshots = wanted_snapshots(req)?;
    let file = file_of(&row);
    let tag = tag(file, snapshots, &etag_suffix(req));
    if let Some(answer) = unchanged(req, &tag) {
        return Ok(answer);
    }
    let render = async {
        let loaded = req.api.table(&warehouse, &row).await?;
        if snapshots == "all" {
            return Ok((loaded.json.clone(), ()));
        }
        let bytes = loaded.memory_bytes();
        let choose = move || Bytes::from(loaded.metadata.with_referenced_snapshots().to_json());
        Ok((req.api.files.memory.run(bytes, choose).await?, ()))
    };
    let access = Access::to(req, &Name::of(&row), &TableLocations::of(&row)).await;
    let respond = |json: &Bytes, ()| {
        answer::table(&TableResponse { file: Some(file), json, access, tag: Some(tag) })
    };
    let key = format!("{} {snapshots} {file}", row.revision);
    req.api.files.memory.respond_with_shared(key, Box::pin(render), respond).await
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
    req.entry(&view, &warehouse, &name, action).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

/// `GET …/tables`
pub(crate) async fn list_tables(req: CatalogRequest) -> Result<Response, Error> {
    list(&req, EntryKind::EntryTable, A::ListTables).await
}

pub(crate) async fn list(
    req: &CatalogRequest,
    kind: EntryKind,
    action: A,
) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    req.may(action, On::Namespace(warehouse.name(), &levels)).await?;
    if view.namespace(warehouse.id, &levels)?.is_none() {
        return Err(crate::names::no_such_namespace(&levels));
    }
    let scope = format!("{kind:?} of {} {levels:?}", warehouse.id);
    let page = Page::parse(req.query("pageToken"), req.query("pageSize"), scope)?;
    let identifier = |row: EntryRow| {
        let item = json!({"namespace": row.levels, "name": row.name});
        (row.name, item)
    };
    page.answer(
        "identifiers",
        Box::new(move |after, n_max| {
            let rows = view.entries(warehouse.id, &levels, kind, after, n_max)?;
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
