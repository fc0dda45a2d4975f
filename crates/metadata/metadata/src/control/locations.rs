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
    let path_key = key::location(warehouse, path);
    let from = Bound::Included(&first[..]);
    let to = Bound::Included(&path_key[..]);
    match rows.scan(from, to, Direction::Reverse).next().transpose()? {
        Some((found, id)) if path_key.starts_with(&found) => entry_id(&found, &id).map(Some),
        _ => Ok(None),
    }
}

/// An entry that lies at `location`, in it or around it.
pub(crate) fn overlapping(
    rows: &dyn Rows,
    warehouse: Uuid,
    location: &str,
) -> Result<Option<Uuid>, ReadError> {
    if let Some(id) = around(rows, warehouse, location)? {
        return Ok(Some(id));
    }
    let inside = scan(rows, &key::location(warehouse, location), None, 1)?;
    let inside = inside.first().map(|(found, id)| entry_id(found, id));
    inside.transpose()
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

fn entry_id(location_key: &[u8], id: &Bytes) -> Result<Uuid, ReadError> {
    Uuid::from_slice(id).map_err(|_| corrupt("location", location_key))
}
