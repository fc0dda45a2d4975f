//! The versions of a table as recipients of a share count them: dense, rising, and never used twice, also if the table is
//! dropped and registered again. The oldest ones are forgotten; their numbers stay used.

use super::change::{Change, Stop, refuse};
use super::check;
use super::entry_edit::check_location;
use super::history::{is_promised, is_shared};
use super::nodes::feature_level;
use crate::control::keys as key;
use crate::control::level::{PROTECTION, SHARING_RULES};
use crate::control::limits::{
    DELTA_TIMESTAMP_MS_MAX, DELTA_VERSIONS_DROPPED_MAX, DELTA_VERSIONS_MAX,
    DELTA_VERSIONS_PER_TABLE_MAX, DELTA_VERSIONS_PER_TABLE_MIN, DROPPED_TABLE_BYTES_MAX,
    DROPPED_VERSIONS_MAX, PROMISED_VERSIONS_MAX,
};
use crate::control::rows::{corrupt, scan};
use bytes::Bytes;
use lakeport_proto::control::{DeltaVersionRow, DroppedTableRow, EntryFacts, EntryRow, Reason};
use prost::Message;
use uuid::Uuid;

/// Numbers the versions of a new table. One that was dropped from this warehouse continues its numbers. Any other starts
/// with the versions that it had before it was registered, or else with the one that it is now.
pub(super) fn begin(
    change: &mut Change<'_>,
    warehouse: Uuid,
    name: &str,
    table: &mut EntryRow,
    facts: &EntryFacts,
    mut history: Vec<DeltaVersionRow>,
) -> Result<(), Stop> {
    let uuid = check::id("table", &table.uuid)?;
    // A registered table may be one of those that are forgotten.
    let mut first = change.counters.first_unused_version;
    if history.is_empty() {
        first = 0;
        history.push(version_of(change, facts)?);
    }
    let n = u64::try_from(history.len()).unwrap_or(u64::MAX);
    if n > DELTA_VERSIONS_PER_TABLE_MAX {
        let detail = format!("{n} versions; the limit is {DELTA_VERSIONS_PER_TABLE_MAX}");
        return Err(refuse(Reason::LimitReached, detail));
    }
    for row in &history {
        check_location("the location of a version's metadata", &row.metadata_location)?;
        if row.timestamp_ms > DELTA_TIMESTAMP_MS_MAX {
            return Err(check::invalid("a version's timestamp is after the year 9999"));
        }
    }
    let mut before_ms = None;
    match take_dropped(change, &key::dropped_table(name, uuid))? {
        Some(dropped) => {
            (first, before_ms, history) = resume(dropped, &history, version_of(change, facts)?)
        }
        // Numbers that its shares have given out can't be continued, so it does not return to them.
        None if feature_level(change)? >= PROTECTION => {
            table.created_revision = change.revise_no_area();
        }
        None => {}
    }
    table.first_delta_version = first + (history.len() as u64).saturating_sub(n_kept(change));
    for (number, mut row) in (first..).zip(history) {
        row.timestamp_ms = after(before_ms, row.timestamp_ms);
        before_ms = Some(row.timestamp_ms);
        table.delta_version = number;
        if number >= table.first_delta_version {
            put(change, warehouse, uuid, number, &row);
        }
    }
    Ok(())
}

/// The versions of a table that returns with `history`: the number of the first, the time before it, and their rows.
///
/// If the table has been in the state in which it was dropped, its versions stay, and whatever happened since is one more.
/// Otherwise it comes from an older or a diverged metadata file, which may use schema ids differently. Then only a new
/// version remains, and its changes are unknown.
fn resume(
    dropped: DroppedTableRow,
    history: &[DeltaVersionRow],
    now: DeltaVersionRow,
) -> (u64, Option<u64>, Vec<DeltaVersionRow>) {
    let mut versions = dropped.versions;
    let next = dropped.delta_version + 1;
    let last = versions.last().cloned().unwrap_or_default();
    let has_snapshot =
        |row: &DeltaVersionRow| last.snapshot_id.is_none() || row.snapshot_id == last.snapshot_id;
    let has_schema = |row: &DeltaVersionRow| row.schema_id >= last.schema_id;
    if !history.iter().any(has_snapshot) || !history.iter().any(has_schema) {
        return (next, Some(last.timestamp_ms), vec![now]);
    }
    let first = next - versions.len() as u64;
    for row in &mut versions {
        row.metadata_location.clone_from(&now.metadata_location);
    }
    if (now.snapshot_id, now.schema_id) != (last.snapshot_id, last.schema_id) {
        versions.push(now);
    }
    (first, None, versions)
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
    let mut row = version_of(change, facts)?;
    // A recipient who asks for the changes since a time must get this one, however long its writer took to commit it.
    if is_shared(change, uuid)? {
        row.timestamp_ms = change.now_ms();
    }
    row.timestamp_ms = after(Some(last.timestamp_ms), row.timestamp_ms);
    table.delta_version += 1;
    put(change, warehouse, uuid, table.delta_version, &row);
    let n_kept = n_kept(change);
    for _ in 0..DELTA_VERSIONS_DROPPED_MAX {
        if table.delta_version - table.first_delta_version < n_kept
            || is_oldest_promised(change, warehouse, uuid, table)?
        {
            break;
        }
        delete(change, warehouse, uuid, table.first_delta_version);
        table.first_delta_version += 1;
    }
    Ok(())
}

fn is_oldest_promised(
    change: &Change<'_>,
    warehouse: Uuid,
    uuid: Uuid,
    table: &EntryRow,
) -> Result<bool, Stop> {
    let oldest = table.first_delta_version;
    if table.delta_version - oldest >= PROMISED_VERSIONS_MAX
        || change.counters.n_delta_versions > 2 * DELTA_VERSIONS_MAX
    {
        return Ok(false);
    }
    let next_key = key::delta_version(warehouse, uuid, oldest + 1);
    let next: DeltaVersionRow = change.lookup("table version", &next_key)?.unwrap_or_default();
    is_promised(change, uuid, oldest, next.committed_ms.max(next.timestamp_ms))
}

/// Deletes the versions of a table that is dropped, and keeps the last ones for its return.
pub(super) fn end(
    change: &mut Change<'_>,
    warehouse: Uuid,
    name: &str,
    uuid: Uuid,
    table: &EntryRow,
    purge_key: Bytes,
    stays_published: bool,
) -> Result<(), Stop> {
    let is_kept = feature_level(change)? >= PROTECTION;
    let mut versions = Vec::new();
    for number in table.first_delta_version..=table.delta_version {
        if is_kept && table.delta_version - number < DROPPED_VERSIONS_MAX {
            let version_key = key::delta_version(warehouse, uuid, number);
            let row: Option<DeltaVersionRow> = change.lookup("table version", &version_key)?;
            let mut row = row.ok_or_else(|| corrupt("table version", &version_key))?;
            if !stays_published {
                row.metadata_location.clear();
            }
            versions.push(row);
        }
        delete(change, warehouse, uuid, number);
    }
    if !is_kept {
        return Ok(());
    }
    let dropped_key = key::dropped_table(name, uuid);
    let row = DroppedTableRow {
        delta_version: table.delta_version,
        revision: change.revise_no_area(),
        versions,
        purge_key,
        entry: stays_published.then(|| table.clone()),
    };
    change.counters.last_drop_revision = row.revision;
    change.counters.dropped_table_bytes += bytes_of(&dropped_key, &row);
    change.put_raw(&key::drop_order(row.revision, &dropped_key), &dropped_key);
    change.put(&dropped_key, &row);
    while change.counters.dropped_table_bytes > DROPPED_TABLE_BYTES_MAX {
        let oldest = scan(change.rows(), &key::single(key::DROP_ORDER), None, 1)?.pop();
        let Some((order_key, oldest_key)) = oldest else {
            break;
        };
        let forgotten = take_dropped(change, &oldest_key)?;
        let forgotten = forgotten.ok_or_else(|| corrupt("dropped table", &order_key))?;
        let unused = &mut change.counters.first_unused_version;
        *unused = (*unused).max(forgotten.delta_version + 1);
    }
    Ok(())
}

/// Removes the row of a dropped table, and returns it.
fn take_dropped(
    change: &mut Change<'_>,
    dropped_key: &[u8],
) -> Result<Option<DroppedTableRow>, Stop> {
    let row: Option<DroppedTableRow> = change.lookup("dropped table", dropped_key)?;
    if let Some(row) = &row {
        change.counters.dropped_table_bytes -= bytes_of(dropped_key, row);
        change.delete(&key::drop_order(row.revision, dropped_key));
        change.delete(dropped_key);
    }
    Ok(row)
}

/// Its key is also in the key and the value of the row that orders it.
fn bytes_of(dropped_key: &[u8], row: &DroppedTableRow) -> u64 {
    (3 * dropped_key.len() + row.encoded_len()) as u64
}

fn n_kept(change: &Change<'_>) -> u64 {
    if change.counters.n_delta_versions > DELTA_VERSIONS_MAX {
        DELTA_VERSIONS_PER_TABLE_MIN
    } else {
        DELTA_VERSIONS_PER_TABLE_MAX
    }
}

fn version_of(change: &Change<'_>, facts: &EntryFacts) -> Result<DeltaVersionRow, Stop> {
    let is_stamped = feature_level(change)? >= SHARING_RULES;
    Ok(DeltaVersionRow {
        committed_ms: if is_stamped { change.now_ms() } else { 0 },
        snapshot_id: facts.current_snapshot_id,
        schema_id: facts.current_schema_id,
        timestamp_ms: u64::try_from(facts.data_ms).unwrap_or(0),
        metadata_location: facts.metadata_location.clone(),
    })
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
