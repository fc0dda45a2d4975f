//! The versions of a table as recipients of a share count them: dense, rising, never used twice while
//! the table is there. The oldest ones are forgotten; their numbers stay used.

use super::change::{Change, Stop, refuse};
use super::check;
use super::entry_edit::check_place;
use crate::control::keys as key;
use crate::control::limits::{
    DELTA_TIMESTAMP_MS_MAX, DELTA_VERSIONS_DROPPED_MAX, DELTA_VERSIONS_MAX,
    DELTA_VERSIONS_PER_TABLE_MAX, DELTA_VERSIONS_PER_TABLE_MIN,
};
use crate::control::rows::corrupt;
use lakeport_proto::control::{DeltaVersionRow, EntryFacts, EntryRow, Reason};
use uuid::Uuid;

/// Numbers the versions of a new table from 0: those it had before it was registered, else the one that
/// it is now.
pub(super) fn begin(
    change: &mut Change<'_>,
    warehouse: Uuid,
    table: &mut EntryRow,
    facts: &EntryFacts,
    mut history: Vec<DeltaVersionRow>,
) -> Result<(), Stop> {
    let uuid = check::id("table", &table.uuid)?;
    if history.is_empty() {
        history.push(version_of(facts));
    }
    let n = u64::try_from(history.len()).unwrap_or(u64::MAX);
    if n > DELTA_VERSIONS_PER_TABLE_MAX {
        let detail = format!("{n} versions; the limit is {DELTA_VERSIONS_PER_TABLE_MAX}");
        return Err(refuse(Reason::LimitReached, detail));
    }
    table.first_delta_version = n.saturating_sub(n_kept(change));
    let mut before_ms = None;
    for (number, mut row) in (0..).zip(history) {
        check_place(
            "the location of a version's metadata",
            &row.metadata_location,
        )?;
        if row.timestamp_ms > DELTA_TIMESTAMP_MS_MAX {
            return Err(check::invalid(
                "a version's timestamp is after the year 9999",
            ));
        }
        row.timestamp_ms = after(before_ms, row.timestamp_ms);
        before_ms = Some(row.timestamp_ms);
        table.delta_version = number;
        if number >= table.first_delta_version {
            put(change, warehouse, uuid, number, &row);
        }
    }
    Ok(())
}

/// Gives a table its next version.
pub(super) fn next(
    change: &mut Change<'_>,
    warehouse: Uuid,
    table: &mut EntryRow,
    facts: &EntryFacts,
) -> Result<(), Stop> {
    let uuid = check::id("table", &table.uuid)?;
    let last_key = key::delta_version(warehouse, uuid, table.delta_version);
    let last: Option<DeltaVersionRow> = change.lookup("table version", &last_key)?;
    let last = last.ok_or_else(|| corrupt("table version", &last_key))?;
    let mut row = version_of(facts);
    row.timestamp_ms = after(Some(last.timestamp_ms), row.timestamp_ms);
    table.delta_version += 1;
    put(change, warehouse, uuid, table.delta_version, &row);
    let n_kept = n_kept(change);
    for _ in 0..DELTA_VERSIONS_DROPPED_MAX {
        if table.delta_version - table.first_delta_version < n_kept {
            break;
        }
        delete(change, warehouse, uuid, table.first_delta_version);
        table.first_delta_version += 1;
    }
    Ok(())
}

/// Forgets the versions of a table that goes.
pub(super) fn delete_all(change: &mut Change<'_>, warehouse: Uuid, uuid: Uuid, table: &EntryRow) {
    for number in table.first_delta_version..=table.delta_version {
        delete(change, warehouse, uuid, number);
    }
}

/// How many versions a table may keep as things are.
fn n_kept(change: &Change<'_>) -> u64 {
    match change.counters.n_delta_versions > DELTA_VERSIONS_MAX {
        true => DELTA_VERSIONS_PER_TABLE_MIN,
        false => DELTA_VERSIONS_PER_TABLE_MAX,
    }
}

fn version_of(facts: &EntryFacts) -> DeltaVersionRow {
    DeltaVersionRow {
        snapshot_id: facts.current_snapshot_id,
        schema_id: facts.current_schema_id,
        timestamp_ms: u64::try_from(facts.data_ms).unwrap_or(0),
        metadata_location: facts.metadata_location.clone(),
    }
}

/// The time of a version: the one given, but later than that of the version before it. Iceberg lets
/// times go back a little, readers of Delta tables don't.
fn after(before_ms: Option<u64>, given_ms: u64) -> u64 {
    before_ms.map_or(given_ms, |before_ms| given_ms.max(before_ms + 1))
}

fn put(change: &mut Change<'_>, warehouse: Uuid, table: Uuid, number: u64, row: &DeltaVersionRow) {
    change.counters.n_delta_versions += 1;
    change.put(&key::delta_version(warehouse, table, number), row);
}

fn delete(change: &mut Change<'_>, warehouse: Uuid, table: Uuid, number: u64) {
    change.shrink(|c| &mut c.n_delta_versions);
    change.delete(&key::delta_version(warehouse, table, number));
}
