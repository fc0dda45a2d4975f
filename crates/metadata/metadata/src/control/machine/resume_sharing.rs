//! Lets a share serve what a restore has brought back. It adds nothing to the share, and changes none of its rules.

use super::breaks::{self, LOST_LOG};
use super::change::{Area, Change, Stop, refuse};
use super::check;
use crate::control::keys as key;
use crate::control::rows::scan_uuids;
use lakeport_proto::control::publishing::Mode;
use lakeport_proto::control::{
    ReaderRow, Reason, ResumeSharing, SchemaRow, ShareRow, TableIdRow, TableRow, Timeline,
    VolumeRow,
};
use uuid::Uuid;

/// The `last_version` of a log that is restored with every version that it had.
const ALL_VERSIONS: u64 = u64::MAX;

pub(super) fn apply(change: &mut Change<'_>, resume: &ResumeSharing) -> Result<(), Stop> {
    let id = check::id("share", &resume.share_id)?;
    let schema = &resume.schema;
    let name = &resume.name;
    let share_key = key::uuid(key::SHARE, id);
    let schema_key = key::schema(id, schema);
    let table_key = key::table(id, schema, name);
    let volume_key = key::volume(id, schema, name);
    // What has been removed meanwhile stays removed.
    let Some(mut share) = change.lookup::<ShareRow>("share", &share_key)? else {
        return Ok(());
    };
    let generation = change.revise(Area::Sharing);
    (share.revision, share.updated_ms) = (generation, change.now_ms());
    change.put(&share_key, &share);
    let id_row = |schema, name| TableIdRow { share_id: share.share_id, schema, name, generation };
    if let Some(mut row) = change.lookup::<TableRow>("shared table", &table_key)? {
        if let Some(restored) = &resume.bucket {
            match row.buckets.iter_mut().find(|bound| bound.name == restored.name) {
                Some(bound) => rebind(resume, &bound.name, &mut bound.bucket_id)?,
                None => row.buckets.push(restored.clone()),
            }
        }
        // Restored files have new commit orders, and a restored bucket counts its own.
        if let Some(pin) =
            row.published.as_mut().filter(|pin| pin.files_order.or(pin.late_files_ms).is_some())
        {
            pin.files_order.take_if(|_| resume.bucket.is_some());
            pin.late_files_ms = Some(change.now_ms());
        }
        row.generation = generation;
        if let Some(last) = resume.last_version {
            renumber(change, id, &mut row, last)?;
        }
        change.put(&table_key, &row);
        change.put(&key::hash(key::TABLE_ID, &row.table_id), &id_row(row.schema, row.name));
    } else if let Some(mut row) = change.lookup::<VolumeRow>("volume", &volume_key)? {
        rebind(resume, &row.bucket, &mut row.bucket_id)?;
        row.generation = generation;
        change.put(&volume_key, &row);
        change.put(&key::hash(key::VOLUME_ID, &row.volume_id), &id_row(row.schema, row.name));
    } else if name.is_empty()
        && let Some(mut row) = change.lookup::<SchemaRow>("schema", &schema_key)?
        && let Some(source) = &mut row.source
    {
        rebind(resume, &source.bucket, &mut source.bucket_id)?;
        change.put(&schema_key, &row);
    } else if let Some(last) = resume.last_version {
        // A discovered table has left its share, but its readers have stayed.
        if breaks::are_recorded(change) {
            return if last == ALL_VERSIONS {
                breaks::end_times(change, &table_key)
            } else {
                breaks::end_name(change, &table_key)
            };
        }
        let row = TableRow {
            schema: schema.clone(),
            name: name.clone(),
            generation,
            ..TableRow::default()
        };
        stop_readers(change, id, &row, Some(last))?;
    }
    Ok(())
}

fn rebind(resume: &ResumeSharing, bucket: &str, id: &mut u64) -> Result<(), Stop> {
    let Some(restored) = &resume.bucket else {
        return Ok(());
    };
    if restored.name != bucket || ![0, resume.former_bucket_id, restored.bucket_id].contains(id) {
        return Err(refuse(Reason::StaleRevision, "it was shared from another bucket"));
    }
    *id = restored.bucket_id;
    Ok(())
}

/// Forgets what recipients were told about the versions after `last`, and ends the table's version numbers if any were lost.
fn renumber(
    change: &mut Change<'_>,
    share: Uuid,
    row: &mut TableRow,
    last: u64,
) -> Result<(), Stop> {
    // The pin would otherwise publish whichever commit gets its number next.
    let lost_pin = row.published.take_if(|pin| pin.version.max(pin.previous_version) > last);
    let timeline = row.timeline.clone().unwrap_or_default();
    let is_pinned = matches!(row.publishing.clone().and_then(|p| p.mode), Some(Mode::Manual(_)));
    let saw_none =
        is_pinned && lost_pin.is_none() && timeline.next_version.saturating_sub(1) <= last;
    if saw_none || change.counters.share_history.is_none() {
        return Ok(());
    }
    let before = breaks::offset_of(change, row);
    row.timeline = Some(Timeline { epoch: row.generation, ..Timeline::default() });
    if breaks::are_recorded(change) {
        if last == ALL_VERSIONS {
            // The numbers keep their meaning, but restored commits have new times.
            let timeline = row.timeline.get_or_insert_default();
            timeline.version_offset = before.get();
            timeline.break_ms = change.now_ms();
        } else {
            breaks::jump(change, before.get(), row);
        }
        return Ok(());
    }
    // What streams read before the store kept a history is unknown.
    stop_readers(change, share, row, (timeline.epoch > 0).then_some(last))
}

/// Stops each reader, below feature level 21. Streams go on if they have listed no version after `last`. How far other readers of changes are is not recorded.
fn stop_readers(
    change: &mut Change<'_>,
    share: Uuid,
    row: &TableRow,
    last: Option<u64>,
) -> Result<(), Stop> {
    let grantees = key::uuid(key::GRANTEE, share);
    let grantees = scan_uuids(change.rows(), "grantee", &grantees, None, usize::MAX)?;
    for recipient in grantees.into_iter().chain([Uuid::nil()]) {
        let reader_key = key::reader(recipient, share, &row.schema, &row.name);
        let mut reader = match change.lookup::<ReaderRow>("reader", &reader_key)? {
            None if !row.history => continue,
            found => found.unwrap_or_default(),
        };
        if last.is_none_or(|last| reader.scopes.iter().any(|scope| scope.last_version > last)) {
            reader.n_resets += 1;
            reader.scopes.clear();
        }
        LOST_LOG.clone_into(&mut reader.followed_id);
        (reader.revision, reader.updated_ms) = (row.generation, change.now_ms());
        change.put(&reader_key, &reader);
    }
    Ok(())
}
