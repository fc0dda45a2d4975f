//! Records what the recipients of shared tables were told (`docs/internals/adr/0024-share-history.md`).

use super::change::{Applied, Change, Stop, done, refuse};
use super::nodes::feature_level;
use super::{breaks, check};
use crate::control::keys as key;
use crate::control::level::{BOUNDED_RETENTION, ERASED_CHANGES, SHARE_HISTORY};
use crate::control::limits::READER_BYTES_MAX;
use crate::control::promises;
use crate::control::rows::{decode, scan, scan_uuids};
use crate::control::version_offset::raise_fork_offset;
use crate::control::view::{PROMISE_RENEWALS, PUBLISHED_CHANGES_MS};
use bytes::Bytes;
use lakeport_proto::control::history_command::Kind;
use lakeport_proto::control::publishing::Mode;
use lakeport_proto::control::{
    Counters, ErasedChanges, ForgetHistory, HistoryCommand, Promise, PutErasedChanges, PutReader,
    ReaderRow, Reason, RecordRead, ShareHistory, TableIdRow, TableRow, table_row,
};
use uuid::Uuid;

const PAGE: usize = 1_000;
/// Existing shared tables that are linked when the history begins, which has to fit into one batch of the store.
const LINKED_AT_ONCE_MAX: usize = 500_000;
/// The longest history window. A reader may have been away during all forks within it.
const FORKS_MS: u64 = 366 * 86_400_000;

/// Bucket IDs that a recovery skips. A new bucket with the ID of one whose creation was lost would serve that one's objects.
const LOST_BUCKETS_MAX: u64 = 1 << 20;

/// The hashes of a table's location and of a filter.
const ERASED_CHANGES_ID_BYTES: usize = 32;

/// A stream may be one history window behind, and then pause for another.
const READ_WINDOWS_MAX: u64 = 2;

/// Starts to keep the history of shared tables, to treat unknown clients as streams, and to record breaks, each once all nodes can.
pub(super) fn begin(change: &mut Change<'_>) -> Result<(), Stop> {
    create(change)?;
    if let Some(mut history) = change.counters.share_history
        && history.unknown_streams_revision == 0
        && change.counters.standby.is_none()
        && feature_level(change)? >= BOUNDED_RETENTION
    {
        history.unknown_streams_revision = change.revise_no_area();
        history.unknown_streams_ms = change.now_ms();
        change.counters.share_history = Some(history);
    }
    breaks::begin(change)
}

fn create(change: &mut Change<'_>) -> Result<(), Stop> {
    let counters = change.counters;
    if counters.share_history.is_some()
        || counters.standby.is_some()
        || counters.n_shares == 0
        || feature_level(change)? < SHARE_HISTORY
    {
        return Ok(());
    }
    // A state machine has no randomness, but the sealed signing keys are random, and no recipient knows them.
    let mut hasher = blake3::Hasher::new_derive_key("lakeport order of shared files");
    for (_, sealed) in scan(change.rows(), &[key::SIGNING_KEY], None, usize::MAX)? {
        hasher.update(&sealed);
    }
    let seed = hasher.finalize();
    let half =
        |from: usize| u64::from_le_bytes(std::array::from_fn(|at| seed.as_bytes()[from + at]));
    change.counters.share_history = Some(ShareHistory {
        order_key_low: half(0),
        order_key_high: half(8),
        since_ms: change.now_ms(),
        since_revision: change.revise_no_area(),
        ..ShareHistory::default()
    });
    let mut after = Bytes::new();
    for _ in 0..LINKED_AT_ONCE_MAX / PAGE {
        let page = scan(change.rows(), &[key::TABLE], Some(&after), PAGE)?;
        if page.is_empty() {
            break;
        }
        for (table_key, value) in page {
            link(change, &decode("shared table", &table_key, value)?, true);
            after = table_key.slice(1..);
        }
    }
    Ok(())
}

/// Notes that commits after `now_ms` may get version numbers which recipients have seen with other content.
pub fn fork_history(counters: &mut Counters, now_ms: u64) {
    if let Some(history) = &mut counters.share_history {
        if history.fork_revision == 0 || history.fork_ms + FORKS_MS < now_ms {
            history.common_ms = now_ms;
        }
        (history.fork_revision, history.fork_ms) = (counters.revision, now_ms);
    }
}

/// Notes that the store goes on without commits that recipients may have seen.
pub(super) fn fork(change: &mut Change<'_>) {
    let now_ms = change.now_ms();
    fork_history(&mut change.counters, now_ms);
    if breaks::are_recorded(change) {
        raise_fork_offset(&mut change.counters, now_ms);
    }
}

/// Writes or deletes the row by which a table of the catalog finds this shared table.
pub(super) fn link(change: &mut Change<'_>, table: &TableRow, is_shared: bool) {
    if let (Some(table_row::Source::Uniform(source)), Some(_)) =
        (&table.source, change.counters.share_history)
        && !source.table_uuid.is_empty()
    {
        let link_key = [&[key::SHARED_ENTRY][..], &source.table_uuid, &table.table_id].concat();
        if is_shared { change.put_raw(&link_key, &[]) } else { change.delete(&link_key) }
    }
}

pub(super) fn is_shared(change: &Change<'_>, entry: Uuid) -> Result<bool, Stop> {
    Ok(change.count(&key::uuid(key::SHARED_ENTRY, entry), 1)? > 0)
}

/// Whether a share may need a version of a table of the catalog. `superseded_ms` is the commit time of the next one.
pub(super) fn is_promised(
    change: &Change<'_>,
    entry: Uuid,
    version: u64,
    superseded_ms: u64,
) -> Result<bool, Stop> {
    let links = key::uuid(key::SHARED_ENTRY, entry);
    let now_ms = change.now_ms();
    for id in scan_uuids(change.rows(), "shared entry", &links, None, usize::MAX)? {
        let Some((_, table)) = find(change, id)? else {
            continue;
        };
        if let Some(Mode::DelaySecs(secs)) = table.publishing.and_then(|p| p.mode)
            && superseded_ms + secs * 1_000 + PUBLISHED_CHANGES_MS > now_ms
        {
            return Ok(true);
        }
        let timeline = table.timeline.unwrap_or_default();
        let covers = |all: &[Promise], kept_ms| {
            all.iter().any(|p| p.first_version <= version + 1 && p.renewed_ms + kept_ms > now_ms)
        };
        // A reader that asks for the same old version again and again must not make the catalog grow without end.
        let is_too_old = superseded_ms + READ_WINDOWS_MAX * timeline.kept_ms < now_ms
            && feature_level(change)? >= BOUNDED_RETENTION;
        if table.history
            && (covers(&timeline.promises, timeline.kept_ms) && !is_too_old
                || covers(&timeline.releases, PUBLISHED_CHANGES_MS)
                || table.published.is_some_and(|published| published.version <= version + 1))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn find(change: &Change<'_>, id: Uuid) -> Result<Option<(Vec<u8>, TableRow)>, Stop> {
    let found: Option<TableIdRow> = change.lookup("table id", &key::uuid(key::TABLE_ID, id))?;
    let Some(found) = found else {
        return Ok(None);
    };
    let table_key = key::table(check::id("share", &found.share_id)?, &found.schema, &found.name);
    Ok(change.lookup("shared table", &table_key)?.map(|row| (table_key, row)))
}

pub(super) fn apply(change: &mut Change<'_>, command: HistoryCommand) -> Applied {
    match command.kind.ok_or_else(|| check::invalid("an empty history command"))? {
        Kind::Read(read) => record_read(change, &read)?,
        Kind::Reader(put) => put_reader(change, put)?,
        Kind::Resume(resume) => super::resume_sharing::apply(change, &resume)?,
        Kind::Erased(put) => put_erased_changes(change, put)?,
        Kind::Forget(expired) => forget(change, expired)?,
        // Every surviving node reports the same recovery.
        Kind::RecoveredMs(at_ms) => {
            if feature_level(change)? >= BOUNDED_RETENTION {
                change.counters.last_bucket_id += LOST_BUCKETS_MAX;
            }
            if change.counters.share_history.is_some_and(|history| history.fork_ms < at_ms) {
                change.revise_no_area();
                fork(change);
            }
        }
    }
    Ok(done(change.revise_no_area()))
}

/// A read of a table that has been removed or replaced since is ignored.
fn record_read(change: &mut Change<'_>, read: &RecordRead) -> Result<(), Stop> {
    let Some((table_key, mut table)) = find(change, check::id("table", &read.table_id)?)? else {
        return Ok(());
    };
    let timeline = table.timeline.get_or_insert_default();
    if timeline.epoch != read.epoch {
        return Ok(());
    }
    timeline.kept_ms = read.window_ms + read.window_ms / PROMISE_RENEWALS;
    promises::record(&mut timeline.promises, read, timeline.kept_ms);
    timeline.erased_below = timeline.erased_below.max(read.erased_below);
    let mode = table.publishing.as_ref().and_then(|publishing| publishing.mode.as_ref());
    if let (Some(version), Some(Mode::DelaySecs(secs))) = (read.visible_version, mode) {
        let until_ms = read.now_ms.saturating_sub(secs * 1_000);
        timeline.visible_version = Some(version);
        timeline.visible_until_ms = timeline.visible_until_ms.max(until_ms);
    }
    change.put(&table_key, &table);
    let revision = change.revise_no_area();
    if let Some(history) = &mut change.counters.share_history {
        history.revision = revision;
    }
    Ok(())
}

fn put_reader(change: &mut Change<'_>, put: PutReader) -> Result<(), Stop> {
    let recipient = Uuid::from_slice(&put.recipient_id).unwrap_or_default();
    let share = check::id("share", &put.share_id)?;
    let row_key = key::reader(recipient, share, &put.schema, &put.table);
    let old: ReaderRow = change.lookup("reader", &row_key)?.unwrap_or_default();
    let mut row = put.row.unwrap_or_default();
    check::at_most("a reader's history", prost::Message::encoded_len(&row), READER_BYTES_MAX)?;
    if row.revision != old.revision {
        return Err(refuse(Reason::StaleRevision, "another read was recorded first"));
    }
    (row.revision, row.updated_ms) = (change.revise_no_area(), change.now_ms());
    change.put(&row_key, &row);
    Ok(())
}

fn put_erased_changes(change: &mut Change<'_>, put: PutErasedChanges) -> Result<(), Stop> {
    if feature_level(change)? < ERASED_CHANGES {
        return Err(check::invalid("records of erased changes need a higher feature level"));
    }
    for edit in put.edits {
        check::at_most("the id of erased changes", edit.id.len(), ERASED_CHANGES_ID_BYTES)?;
        let row_key = key::erased_changes(&edit.id);
        if let Some(mut row) = edit.row {
            row.updated_ms = change.now_ms();
            change.put(&row_key, &row);
        } else {
            change.delete(&row_key);
        }
    }
    Ok(())
}

fn forget(change: &mut Change<'_>, expired: ForgetHistory) -> Result<(), Stop> {
    for row_key in expired.keys {
        let is_expired = match row_key.first() {
            Some(&key::PUBLICATION) => true,
            Some(&key::READER) => {
                let row: Option<ReaderRow> = change.lookup("reader", &row_key)?;
                row.is_some_and(|row| row.updated_ms < expired.before_ms)
            }
            Some(&key::ERASED_CHANGES) => {
                let row: Option<ErasedChanges> = change.lookup("erased changes", &row_key)?;
                row.is_some_and(|row| row.updated_ms < expired.before_ms)
            }
            _ => return Err(check::invalid("a key is not that of a publication or a reader")),
        };
        if is_expired {
            change.delete(&row_key);
        }
    }
    Ok(())
}
