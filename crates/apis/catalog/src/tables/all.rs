//! Lists every table of a warehouse.

use crate::api::id_of;
use crate::error::Error;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::control::{EntryKind, EntryRow, NamespaceRow};
use uuid::Uuid;

const PAGE: usize = 1_000;

/// Returns the UUIDs of all tables of a warehouse, in namespaces of any depth.
pub fn tables_of(view: &ControlView, warehouse: Uuid) -> Result<Vec<Uuid>, Error> {
    let mut tables = Vec::new();
    let mut namespaces = vec![Vec::new()];
    while let Some(levels) = namespaces.pop() {
        let inner = |after: Option<&str>| view.namespaces(warehouse, &levels, after, PAGE);
        for_all(inner, |namespace: &NamespaceRow| {
            namespaces.push(namespace.levels.clone());
            Ok(namespace.levels.last().cloned().unwrap_or_default())
        })?;
        let kind = EntryKind::EntryTable;
        let entries = |after: Option<&str>| view.entries(warehouse, &levels, kind, after, PAGE);
        for_all(entries, |row: &EntryRow| {
            tables.push(id_of("entry", &row.uuid)?);
            Ok(row.name.clone())
        })?;
    }
    Ok(tables)
}

/// Calls `visit` for every row of a paginated list. It returns the row's name, which is the cursor
/// for the next page.
fn for_all<T>(
    page: impl Fn(Option<&str>) -> Result<Vec<T>, ReadError>,
    mut visit: impl FnMut(&T) -> Result<String, Error>,
) -> Result<(), Error> {
    let mut after: Option<String> = None;
    loop {
        let rows = page(after.as_deref())?;
        for row in &rows {
            after = Some(visit(row)?);
        }
        if rows.len() < PAGE {
            return Ok(());
        }
    }
}
