//! Binds shared tables of the catalog to the tables that are meant: they stay shared under other names, and what
//! gets their names later is not.
//!
//! Those that were shared before the cluster came to the level that knows of it are bound then. There may be more of them
//! than one command can change, so a row says how far it has got, and the leader asks again until that row is gone. A
//! table that is not bound yet is whatever has its name, as it was before.

use super::change::{Area, Change, Stop};
use super::nodes::feature_level;
use crate::control::keys as key;
use crate::control::level::{SHARED_BY_UUID, SHARES_END_WITH_TABLE};
use crate::control::limits::BOUND_BYTES_MAX;
use crate::control::read_error::ReadError;
use crate::control::rows::{decode, lookup_uuid, scan};
use bytes::Bytes;
use lakeport_proto::control::{EntryKind, EntryRow, TableRow, UniformSource, table_row};
use prost::Message;
use uuid::Uuid;

/// Rows read at once.
const ROWS_MAX: usize = 1_000;

/// Binds a table that is added to a share. Whoever proposes it has done so, unless the cluster came to the level
/// that knows of it only then.
pub(super) fn bind(
    change: &Change<'_>,
    source: &mut UniformSource,
    revision: u64,
) -> Result<(), Stop> {
    let level = feature_level(change)?;
    if source.table_uuid.is_empty() && level >= SHARED_BY_UUID {
        source.table_uuid = called_so(change, source)?;
    }
    source.shared_revision = match level >= SHARES_END_WITH_TABLE {
        true => revision,
        false => 0,
    };
    Ok(())
}

/// Binds the first tables that were shared before the cluster came to the level that knows of it. It does so once in
/// its lifetime. What is shared stays the same, and with it generations and URLs.
pub(super) fn begin(change: &mut Change<'_>) -> Result<(), Stop> {
    bind_behind(change, Bytes::new())
}

/// Binds the next ones; the revision, if there were any left.
pub(super) fn go_on(change: &mut Change<'_>) -> Result<Option<u64>, Stop> {
    let last = change.rows().get(&key::single(key::UNBOUND_TABLES));
    let Some(last) = last.map_err(ReadError::from)? else {
        return Ok(None);
    };
    bind_behind(change, last)?;
    Ok(Some(change.revise(Area::Sharing)))
}

/// Binds tables from behind a key on, which is given without its tag.
fn bind_behind(change: &mut Change<'_>, mut last: Bytes) -> Result<(), Stop> {
    let prefix = key::single(key::TABLE);
    let mut bytes = 0;
    change.revise(Area::Sharing);
    loop {
        let rows = scan(change.rows(), &prefix, Some(&last), ROWS_MAX)?;
        if rows.is_empty() {
            change.delete(&key::single(key::UNBOUND_TABLES));
            return Ok(());
        }
        for (table_key, value) in rows {
            let mut row: TableRow = decode("shared table", &table_key, value)?;
            last = table_key.slice(prefix.len()..);
            // One that was added meanwhile is bound already.
            if let Some(table_row::Source::Uniform(source)) = &mut row.source
                && source.table_uuid.is_empty()
            {
                source.table_uuid = called_so(change, source)?;
                change.put(&table_key, &row);
                bytes += table_key.len() + row.encoded_len();
            }
            if bytes >= BOUND_BYTES_MAX {
                change.put_raw(&key::single(key::UNBOUND_TABLES), &last);
                return Ok(());
            }
        }
    }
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
