//! The locations of staged tables, whose first files are written before the catalog has the table.

use super::change::{Applied, Change, Stop, done};
use super::check;
use super::warehouses::get_warehouse;
use crate::control::keys as key;
use crate::control::limits::{CATALOG_LOCATION_BYTES_MAX, STAGED_TABLE_KEPT_MS, STAGED_TABLES_MAX};
use crate::control::rows::{decode, scan};
use lakeport_proto::control::{EntryRow, StageTable, StagedTableRow};
use uuid::Uuid;

/// Remembers a location, and forgets those that were abandoned.
pub(super) fn stage(change: &mut Change<'_>, command: &StageTable) -> Applied {
    let (warehouse, _) = get_warehouse(change, &command.warehouse_id)?;
    if command.location.len() > CATALOG_LOCATION_BYTES_MAX {
        return Err(check::invalid("the location is too long"));
    }
    let own_key = key::staged_table(warehouse, &command.location);
    let mut kept = Vec::new();
    let mut abandoned = Vec::new();
    for (row_key, value) in scan(change.rows(), &[key::STAGED_TABLE], None, usize::MAX)? {
        let row: StagedTableRow = decode("staged table", &row_key, value)?;
        if row.staged_ms.saturating_add(STAGED_TABLE_KEPT_MS) <= super::clock::trusted_ms(change) {
            abandoned.push(row_key);
            continue;
        }
        if !command.replaced_table.is_empty()
            && command.replaced_table != row.replaced_table
            && (is_within(&own_key, &row_key) || is_within(&row_key, &own_key))
        {
            return Err(check::invalid("the location is staged for another table"));
        }
        kept.push((row.staged_ms, row_key));
    }
    let revision = change.revise_no_area();
    let staged_ms = change.now_ms();
    for row_key in &abandoned {
        change.delete(row_key);
    }
    if kept.len() >= STAGED_TABLES_MAX
        && let Some((_, oldest)) = kept.iter().min()
    {
        change.delete(oldest);
    }
    let row = StagedTableRow { staged_ms, replaced_table: command.replaced_table.clone() };
    change.put(&own_key, &row);
    Ok(done(revision))
}

/// Whether the location of one row is at or inside that of another.
fn is_within(inner: &[u8], outer: &[u8]) -> bool {
    let rest = inner.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// Forgets the locations at which there are tables now.
pub(super) fn end(
    change: &mut Change<'_>,
    warehouse: Uuid,
    entries: &[EntryRow],
) -> Result<(), Stop> {
    for facts in entries.iter().filter_map(|entry| entry.facts.as_ref()) {
        let row_key = key::staged_table(warehouse, &facts.location);
        if change.exists(&row_key)? {
            change.delete(&row_key);
        }
    }
    Ok(())
}
