//! Lists the running jobs and the maintenance problems of a warehouse or namespace.
//!
//! Run records are stored with each table, so there is no central index to keep up to date. Every
//! table must therefore be read, and the response is paginated.

use crate::board::Board;
use crate::delta_entries;
use crate::health::Health;
use crate::runs::Runs;
use crate::status::JobStatus;
use axum::response::Response;
use lakeport_catalog::extension::{
    CatalogRequest, Error, Name, On, Site, Warehouse, delayed_purges, id_of, json, location_of,
    no_such_namespace, open_page_token, page_token,
};
use lakeport_gateway::{Resource, Usable};
use lakeport_iam::Action as A;
use lakeport_metadata::control::{ReadError, TABLE_KINDS};
use lakeport_object::BucketHandle;
use lakeport_proto::control::{EntryKind, EntryRow};
use lakeport_settings::maintenance::Job;
use serde_json::{Map, Value, json as object};
use std::sync::Arc;

/// The most tables that one page covers. Each costs reads of its run record, its metadata and its
/// manifest list.
const TABLES_MAX: usize = 200;

/// The most namespaces that one page visits, since many may be empty.
const NAMESPACES_MAX: usize = 1_000;

/// The most delayed purges that are listed.
const PURGES_MAX: usize = 1_000;

/// The number of tables that are read concurrently. The metadata of each may be large.
const CONCURRENT_READS: usize = 4;

/// `GET /warehouses/{warehouse}/maintenance/status` and
/// `GET …/namespaces/{namespace}/maintenance/status`
///
/// Lists the tables that the caller may see and that have a running job, a failed last run or a
/// warning. The first page also lists the delayed purges.
pub(crate) async fn overview(board: Arc<Board>, req: CatalogRequest) -> Result<Response, Error> {
    let view = req.api.view().await?;
    let warehouse = req.warehouse(&view).await?;
    let root = match req.param("namespace") {
        "" => Vec::new(),
        _ => req.levels(&view)?,
    };
    let on = On::Namespace(warehouse.name(), &root);
    req.may_discover(A::ListTables, on).await?;
    if !root.is_empty() && view.namespace(warehouse.id, &root)?.is_none() {
        return Err(no_such_namespace(&root));
    }
    let scope = format!("maintenance of {} {root:?}", warehouse.id);
    let from = match req.query("pageToken") {
        None | Some("") => Cursor::first_in(&root),
        Some(token) => Cursor::parse(&open_page_token(token, &scope)?)?,
    };
    let (listed, next) = tables_from(&req.usable(&view, &warehouse)?, &root, from)?;
    // A view pins old rows, so it is released early.
    drop(view);
    let mut rows = Vec::new();
    for row in listed {
        if may_see(&req, &warehouse, &row).await? {
            rows.push(row);
        }
    }
    let bucket = req.api.bucket(&warehouse).await?;
    let mut found = Vec::new();
    for rows in rows.chunks(CONCURRENT_READS) {
        let entries = rows.iter().map(|row| table_entry(&req, &board, &warehouse, &bucket, row));
        found.extend(futures::future::join_all(entries).await);
    }
    let found: Vec<Value> = found.into_iter().flatten().collect();
    let purges = match req.query("pageToken") {
        None | Some("") => Box::pin(purges(&req, &warehouse, &root)).await?,
        Some(_) => Vec::new(),
    };
    let next = next.map(|next| page_token(&next.written(), &scope));
    Ok(json(&object!({
        "tables": found,
        "purges": purges,
        "tables-looked-at": rows.len(),
        "next-page-token": next,
    })))
}

/// The delayed purges of tables that were in or below a namespace.
async fn purges(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    root: &[String],
) -> Result<Vec<Value>, Error> {
    let mut found = Vec::new();
    for purge in delayed_purges(&req.api, warehouse, PURGES_MAX).await? {
        let row = EntryRow {
            uuid: purge.table.as_bytes().to_vec().into(),
            kind: EntryKind::EntryTable.into(),
            levels: purge.levels,
            name: purge.name,
            ..EntryRow::default()
        };
        if row.levels.starts_with(root) && may_see(req, warehouse, &row).await? {
            let mut entry = object!(purge.delay);
            entry["namespace"] = row.levels.into();
            entry["name"] = row.name.into();
            entry["location"] = purge.location.into();
            found.push(entry);
        }
    }
    Ok(found)
}

async fn may_see(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    row: &EntryRow,
) -> Result<bool, Error> {
    let mut context = req.caller.context();
    Name::of(row).describe(&mut context);
    let table = Resource::Table {
        warehouse: warehouse.name().to_owned(),
        uuid: id_of("entry", &row.uuid)?,
    };
    let principal = &req.caller.principal;
    let action = req.action;
    let gateway = req.api.gateway();
    Ok(gateway.allows(principal, action, &table, &context).await?)
}

/// Returns a table's entry, or `None` if there is nothing to report. A failure to read its status
/// is reported too.
async fn table_entry(
    req: &CatalogRequest,
    board: &Board,
    warehouse: &Warehouse,
    bucket: &BucketHandle,
    row: &EntryRow,
) -> Option<Value> {
    let mut entry = object!({"namespace": row.levels, "name": row.name});
    match jobs_of(req, board, warehouse, bucket, row).await {
        Ok(jobs) if jobs.is_empty() => return None,
        Ok(jobs) => entry["status"] = jobs.into(),
        Err(error) => entry["message"] = error.message.into(),
    }
    Some(entry)
}

async fn jobs_of(
    req: &CatalogRequest,
    board: &Board,
    warehouse: &Warehouse,
    bucket: &BucketHandle,
    row: &EntryRow,
) -> Result<Map<String, Value>, Error> {
    if row.kind() == EntryKind::EntryDelta {
        let known = delta_entries::status(&req.api, board, row).await?;
        let job = || (Job::Compaction.name().to_owned(), known.rendered().into());
        return Ok(known.needs_attention().then(job).into_iter().collect());
    }
    let site = Site {
        engine: req.api.engine(),
        bucket,
        location: &location_of(row)?,
        owner: &warehouse.row.owner,
    };
    let runs: Runs = site.read(Runs::NAME).await?;
    let health = match req.api.table_or_later(warehouse, row).await {
        Ok(table) => board.near_limit.check(warehouse.id, site, &table, req.api.now()).await,
        // Its runs say more than this error would.
        Err(_) => Health::default(),
    };
    let mut jobs = Map::new();
    for job in Job::ALL {
        let known = JobStatus::of(&req.api, board, site, job, &runs).await?;
        if known.needs_attention() || !health.warnings(job).is_empty() {
            let mut status = known.rendered();
            status.entry("status").or_insert_with(|| "Not_Yet_Run".into());
            jobs.insert(job.name().to_owned(), health.add_to(job, status));
        }
    }
    Ok(jobs)
}

/// A position in the listing, which visits namespaces in pre-order and their tables by name.
#[derive(Debug, PartialEq, Eq)]
struct Cursor {
    levels: Vec<String>,
    /// The last table that was listed.
    after: Option<String>,
}

impl Cursor {
    fn first_in(levels: &[String]) -> Self {
        Self { levels: levels.to_vec(), after: None }
    }

    fn written(&self) -> String {
        object!([self.levels, self.after]).to_string()
    }

    fn parse(text: &str) -> Result<Self, Error> {
        let (levels, after) =
            serde_json::from_str(text).map_err(|error| Error::malformed(error.to_string()))?;
        Ok(Self { levels, after })
    }
}

/// Returns the next page of usable tables under `root`, and the cursor for the page after it.
fn tables_from(
    usable: &Usable,
    root: &[String],
    from: Cursor,
) -> Result<(Vec<EntryRow>, Option<Cursor>), ReadError> {
    let mut tables = Vec::new();
    let mut cursor = from;
    for _ in 0..NAMESPACES_MAX {
        let levels = &cursor.levels;
        let after = cursor.after.as_deref();
        let n_max = TABLES_MAX - tables.len();
        let rows = usable.entries(levels, &TABLE_KINDS, after, n_max)?;
        let last = rows.last().map(|row| row.name.clone());
        let is_full = rows.len() == n_max;
        tables.extend(rows);
        if is_full {
            cursor.after = last;
            return Ok((tables, Some(cursor)));
        }
        match next_namespace(usable, root, &cursor.levels)? {
            Some(levels) => cursor = Cursor::first_in(&levels),
            None => return Ok((tables, None)),
        }
    }
    Ok((tables, Some(cursor)))
}

/// Returns the next namespace in pre-order: the first child, or else the next sibling of this
/// namespace or of an ancestor.
fn next_namespace(
    usable: &Usable,
    root: &[String],
    now: &[String],
) -> Result<Option<Vec<String>>, ReadError> {
    let mut now = now.to_vec();
    let mut inner = usable.namespaces(&now, None, 1)?;
    while inner.is_empty() && now.len() > root.len() {
        let last = now.pop();
        inner = usable.namespaces(&now, last.as_deref(), 1)?;
    }
    Ok(inner.pop().map(|namespace| namespace.levels))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors() {
        let levels = ["a \"b\"".to_owned(), "c".to_owned()];
        let first = Cursor::first_in(&levels);
        let behind = Cursor { after: Some("t".to_owned()), ..Cursor::first_in(&levels) };
        for cursor in [first, behind] {
            assert_eq!(Cursor::parse(&cursor.written()).unwrap(), cursor);
        }
        assert!(Cursor::parse("x").is_err());
    }
}
