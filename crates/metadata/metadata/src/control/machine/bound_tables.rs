//! Binds shared tables of the catalog to the tables that are meant: they stay shared under other names, and what
//! gets their names later is not.

use super::change::{Change, Stop};
use super::nodes::feature_level;
use crate::control::keys as key;
use crate::control::level::{SHARED_BY_UUID, SHARES_END_WITH_TABLE};
use crate::control::read_error::ReadError;
use crate::control::rows::lookup_uuid;
use bytes::Bytes;
use lakeport_proto::control::{EntryKind, EntryRow, UniformSource};
use uuid::Uuid;

/// Binds a table that is added to a share. A source without a UUID gets that of the table with its name.
pub(super) fn bind(
    change: &Change<'_>,
    source: &mut UniformSource,
    revision: u64,
) -> Result<(), Stop> {
    let level = feature_level(change)?;
    if source.table_uuid.is_empty() && level >= SHARED_BY_UUID {
        source.table_uuid = called_so(change, source)?;
    }
    source.shared_revision = if level >= SHARES_END_WITH_TABLE { revision } else { 0 };
    Ok(())
}

/// The table that is called as a share has it. If there is none, a UUID that no table ever has.
fn called_so(change: &Change<'_>, source: &UniformSource) -> Result<Bytes, Stop> {
    let nobody = || Bytes::copy_from_slice(Uuid::nil().as_bytes());
    let name_key = key::name(key::WAREHOUSE_NAME, &source.warehouse);
    let Some(warehouse) = lookup_uuid(change.rows(), "warehouse name", &name_key)? else {
        return Ok(nobody());
    };
    let kind = EntryKind::EntryTable;
    let table_key = key::entry(warehouse, &source.namespace, kind, &source.table);
    let table: Option<EntryRow> = change.lookup("table", &table_key)?;
    Ok(table.map_or_else(nobody, |table| table.uuid))
}

/// The table behind a shared one, and the id of its warehouse.
pub(super) fn find(
    change: &Change<'_>,
    source: &UniformSource,
) -> Result<Option<(Uuid, EntryRow)>, Stop> {
    let name_key = key::name(key::WAREHOUSE_NAME, &source.warehouse);
    let warehouse = lookup_uuid(change.rows(), "warehouse name", &name_key)?;
    let Some((warehouse, uuid)) = warehouse.zip(Uuid::from_slice(&source.table_uuid).ok()) else {
        return Ok(None);
    };
    let suffix = change.rows().get(&key::uuid_pair(key::ENTRY_UUID, warehouse, uuid));
    let Some(suffix) = suffix.map_err(ReadError::from)? else {
        return Ok(None);
    };
    let entry: Option<EntryRow> =
        change.lookup("table", &key::entry_with_suffix(warehouse, &suffix))?;
    let entry = entry.filter(|entry| entry.created_revision <= source.shared_revision);
    Ok(entry.map(|entry| (warehouse, entry)))
}
