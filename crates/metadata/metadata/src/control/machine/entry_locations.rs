//! The locations of a table or view, and the indexes that lead from a location to its entry.
//!
//! A table owns its current and previous locations. They may nest, so only the outermost ones are in the index of owned
//! locations, in which no key is a prefix of another. Added locations have an index of their own and may overlap anything.
//! A Delta table has one location, in any bucket, and an index that all warehouses share.

use super::change::{Change, Stop, refuse};
use super::check;
use super::entry_edit::check_location;
use super::nodes::feature_level;
use super::warehouses::ready_bucket;
use crate::control::keys as key;
use crate::control::level::TABLE_LOCATIONS;
use crate::control::limits::{TABLE_LOCATIONS_BYTES_MAX, TABLE_LOCATIONS_MAX};
use crate::control::locations;
use crate::control::rows::lookup_uuid;
use crate::control::table_locations::{is_within, outermost};
use lakeport_proto::control::TableLocationKind::{
    LocationAddedFile, LocationAddedFolder, LocationPrevious,
};
use lakeport_proto::control::{
    ChangeLocations, EntryFacts, EntryKind, EntryRow, Reason, TableLocation,
};
use uuid::Uuid;

/// Gives an entry a location that no other entry overlaps.
pub(super) fn take(
    change: &mut Change<'_>,
    warehouse: Uuid,
    uuid: Uuid,
    location: &str,
) -> Result<(), Stop> {
    check_free(change, Some(warehouse), location)?;
    change.put_raw(&key::location(warehouse, location), uuid.as_bytes());
    Ok(())
}

/// Gives a Delta table a location that no entry of any warehouse overlaps.
pub(super) fn take_for_delta(
    change: &mut Change<'_>,
    warehouse: Uuid,
    uuid: Uuid,
    location: &str,
) -> Result<(), Stop> {
    let path = location.strip_prefix("s3://");
    let path = path.ok_or_else(|| check::invalid("the location must begin with s3://"))?;
    let bucket = path.split_once('/').map_or(path, |(bucket, _)| bucket);
    ready_bucket(change, bucket)?;
    let name_key = key::name(key::WAREHOUSE_NAME, bucket);
    check_free(change, lookup_uuid(change.rows(), "warehouse name", &name_key)?, location)?;
    change.put_raw(
        &key::delta_location(location),
        &[*warehouse.as_bytes(), *uuid.as_bytes()].concat(),
    );
    Ok(())
}

/// `warehouse` is the one whose bucket has the location.
fn check_free(change: &Change<'_>, warehouse: Option<Uuid>, location: &str) -> Result<(), Stop> {
    if locations::is_taken(change.rows(), warehouse, location)? {
        let detail = format!("another table or view lies at, in or around {location}");
        return Err(refuse(Reason::LocationTaken, detail));
    }
    Ok(())
}

/// Refuses to delete a bucket with registered Delta tables, whose grants would open a later bucket of its name.
pub(super) fn check_no_delta_table(change: &Change<'_>, bucket: &str) -> Result<(), Stop> {
    if change.count(&key::delta_location(&format!("s3://{bucket}")), 1)? > 0 {
        let detail = format!(
            "bucket {bucket} holds Delta tables of the catalog: drop them first, with `lakeport table remove`"
        );
        return Err(refuse(Reason::InUse, detail));
    }
    Ok(())
}

/// Gives a table that has just taken its current location all the others that its row lists.
pub(super) fn take_further(
    change: &mut Change<'_>,
    warehouse: Uuid,
    uuid: Uuid,
    row: &EntryRow,
) -> Result<(), Stop> {
    // Not `release`: the others may be another table's by now.
    change.delete(&key::location(warehouse, current(row)));
    index(change, warehouse, uuid, row)
}

/// Removes all locations of an entry from the indexes.
pub(super) fn release(change: &mut Change<'_>, warehouse: Uuid, uuid: Uuid, row: &EntryRow) {
    if row.kind() == EntryKind::EntryDelta {
        change.delete(&key::delta_location(current(row)));
        return;
    }
    for location in owned(row) {
        change.delete(&key::location(warehouse, location));
    }
    for added in row.locations.iter().filter(|l| !is_previous(l)) {
        change.delete(&key::added_location(warehouse, &added.location, uuid));
    }
}

/// Moves an entry to the location in `facts`.
pub(super) fn relocate(
    change: &mut Change<'_>,
    warehouse: Uuid,
    uuid: Uuid,
    row: &mut EntryRow,
    facts: &EntryFacts,
) -> Result<(), Stop> {
    release(change, warehouse, uuid, row);
    let before = row.facts.replace(facts.clone()).unwrap_or_default();
    if row.kind() == EntryKind::EntryTable && feature_level(change)? >= TABLE_LOCATIONS {
        row.locations.retain(|l| l.location != facts.location);
        row.locations.push(TableLocation {
            location: before.location,
            kind: LocationPrevious.into(),
            added_by: String::new(),
            added_ms: change.now_ms(),
        });
    }
    index(change, warehouse, uuid, row)
}

/// Adds and removes further locations of a table.
pub(super) fn edit(
    change: &mut Change<'_>,
    warehouse: Uuid,
    uuid: Uuid,
    row: &mut EntryRow,
    requested: ChangeLocations,
) -> Result<(), Stop> {
    if row.kind() != EntryKind::EntryTable {
        return Err(check::invalid("only tables can have additional locations"));
    }
    let n_requested = requested.add.len().max(requested.remove.len());
    if n_requested > TABLE_LOCATIONS_MAX {
        return Err(too_many());
    }
    release(change, warehouse, uuid, row);
    let held_metadata = holds_metadata(row);
    row.locations.retain(|l| !requested.remove.contains(&l.location));
    if held_metadata && !holds_metadata(row) {
        let detail = "the location holds the table's current metadata file: unset the table property \
                      write.metadata.path first";
        return Err(refuse(Reason::InUse, detail));
    }
    for added in requested.add {
        check_location("the location", &added.location)?;
        if !matches!(added.kind(), LocationAddedFolder | LocationAddedFile) {
            return Err(check::invalid("an added location must be a folder or a file"));
        }
        let is_listed = row.locations.iter().any(|l| l.location == added.location);
        if !is_listed && added.location != current(row) {
            let added_ms = change.now_ms();
            row.locations.push(TableLocation { added_ms, ..added });
        }
    }
    index(change, warehouse, uuid, row)
}

fn index(change: &mut Change<'_>, warehouse: Uuid, uuid: Uuid, row: &EntryRow) -> Result<(), Stop> {
    let sizes = row.locations.iter();
    let bytes: usize = sizes.map(|l| l.location.len() + l.added_by.len()).sum();
    if row.locations.len() > TABLE_LOCATIONS_MAX || bytes > TABLE_LOCATIONS_BYTES_MAX {
        return Err(too_many());
    }
    for location in owned(row) {
        take(change, warehouse, uuid, location)?;
    }
    for added in row.locations.iter().filter(|l| !is_previous(l)) {
        change.put_raw(&key::added_location(warehouse, &added.location, uuid), &[]);
    }
    Ok(())
}

fn too_many() -> Stop {
    let detail = format!(
        "a table can have at most {TABLE_LOCATIONS_MAX} previous and added locations, with {TABLE_LOCATIONS_BYTES_MAX} \
         bytes in total: remove one with `lakeport table location remove`, or add a common parent folder"
    );
    refuse(Reason::InUse, detail)
}

fn holds_metadata(row: &EntryRow) -> bool {
    let file = row.facts.as_ref().map_or("", |f| &f.metadata_location);
    owned(row).iter().any(|folder| is_within(file, folder))
}

fn owned(row: &EntryRow) -> Vec<&str> {
    let previous = row.locations.iter().filter(|l| is_previous(l));
    let previous = previous.map(|l| l.location.as_str());
    outermost(&std::iter::once(current(row)).chain(previous).collect::<Vec<_>>())
}

fn current(row: &EntryRow) -> &str {
    row.facts.as_ref().map_or("", |facts| &facts.location)
}

fn is_previous(location: &TableLocation) -> bool {
    location.kind() == LocationPrevious
}
