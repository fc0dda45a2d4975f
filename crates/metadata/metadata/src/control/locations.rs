//! Who lies at, in or around a place of a warehouse.
//!
//! No entry lies in another, and the keys of their locations end in a slash. So of all keys that a
//! path begins with there is at most one, and it is the last one not behind that of the path: any key
//! between the two would begin with it as well. One look backwards and one forwards find every overlap.

use super::keys as key;
use super::read_error::ReadError;
use super::rows::{corrupt, scan};
use super::table_locations::AddedLocation;
use bytes::Bytes;
use lakeport_kv::{Direction, Rows};
use std::ops::Bound;
use uuid::Uuid;

/// The entry whose location is `path` or holds it.
pub(crate) fn around(
    rows: &dyn Rows,
    warehouse: Uuid,
    path: &str,
) -> Result<Option<Uuid>, ReadError> {
    let first = key::uuid(key::LOCATION, warehouse);
    let found = row_around(rows, &first, &key::location(warehouse, path))?;
    found.map(|(found, id)| entry_id(&found, &id)).transpose()
}

/// A Delta table of the catalog.
#[derive(Clone, Copy)]
pub(crate) struct DeltaId {
    pub(crate) warehouse: Uuid,
    pub(crate) table: Uuid,
}

/// The Delta table whose location is `path` or holds it.
pub(crate) fn delta_around(rows: &dyn Rows, path: &str) -> Result<Option<DeltaId>, ReadError> {
    let found = row_around(rows, &[key::DELTA_LOCATION], &key::delta_location(path))?;
    found.map(|(found, ids)| delta_id(&found, &ids)).transpose()
}

/// Delta tables at or inside `location`, at most `n_max`.
pub(crate) fn delta_within(
    rows: &dyn Rows,
    location: &str,
    n_max: usize,
) -> Result<Vec<DeltaId>, ReadError> {
    let inside = scan(rows, &key::delta_location(location), None, n_max)?;
    inside.iter().map(|(found, ids)| delta_id(found, ids)).collect()
}

/// Whether an entry lies at `location`, in it or around it. `warehouse` is the one whose bucket has the location.
pub(crate) fn is_taken(
    rows: &dyn Rows,
    warehouse: Option<Uuid>,
    location: &str,
) -> Result<bool, ReadError> {
    if let Some(warehouse) = warehouse
        && (around(rows, warehouse, location)?.is_some()
            || !within(rows, warehouse, location, 1)?.is_empty())
    {
        return Ok(true);
    }
    Ok(delta_around(rows, location)?.is_some() || !delta_within(rows, location, 1)?.is_empty())
}

/// The row from `first` on whose key is a prefix of `path_key`.
fn row_around(
    rows: &dyn Rows,
    first: &[u8],
    path_key: &[u8],
) -> Result<Option<(Bytes, Bytes)>, ReadError> {
    let mut before =
        rows.scan(Bound::Included(first), Bound::Included(path_key), Direction::Reverse);
    Ok(before.next().transpose()?.filter(|(found, _)| path_key.starts_with(found)))
}

/// Entries with a location at or inside `location`, at most `n_max`. One with several such locations is repeated.
pub(crate) fn within(
    rows: &dyn Rows,
    warehouse: Uuid,
    location: &str,
    n_max: usize,
) -> Result<Vec<Uuid>, ReadError> {
    let inside = scan(rows, &key::location(warehouse, location), None, n_max)?;
    let ids = inside.iter().map(|(found, id)| entry_id(found, id));
    ids.collect()
}

/// Added locations strictly around `path`: one seek for each of its parent folders.
pub(crate) fn added_around(
    rows: &dyn Rows,
    warehouse: Uuid,
    path: &str,
) -> Result<Vec<AddedLocation>, ReadError> {
    let mut found = Vec::new();
    // The first three slashes are those of `s3://BUCKET/`.
    for (end, _) in path.match_indices('/').skip(3) {
        found.extend(added(rows, &key::added_at(warehouse, &path[..end]))?);
    }
    Ok(found)
}

pub(crate) fn added(rows: &dyn Rows, prefix: &[u8]) -> Result<Vec<AddedLocation>, ReadError> {
    let found = scan(rows, prefix, None, usize::MAX)?;
    let parsed = found.iter().map(|(row_key, _)| {
        let parsed = key::parse_added_location(row_key);
        let (location, table) = parsed.ok_or_else(|| corrupt("added location", row_key))?;
        let location = location.to_owned();
        Ok(AddedLocation { table, location })
    });
    parsed.collect()
}

fn delta_id(location_key: &[u8], ids: &Bytes) -> Result<DeltaId, ReadError> {
    match ids.as_chunks() {
        ([warehouse, table], []) => {
            Ok(DeltaId { warehouse: Uuid::from_bytes(*warehouse), table: Uuid::from_bytes(*table) })
        }
        _ => Err(corrupt("location", location_key)),
    }
}

fn entry_id(location_key: &[u8], id: &Bytes) -> Result<Uuid, ReadError> {
    Uuid::from_slice(id).map_err(|_| corrupt("location", location_key))
}
