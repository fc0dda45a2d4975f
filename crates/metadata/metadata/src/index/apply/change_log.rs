//! The change log: a row for each change that replication or an event target needs, in the batch of the change itself.
//!
//! While replication reads the log, a removed version keeps its record and its bytes until every replica has passed its
//! removal. So a replica can get all files of a table version, however soon they were deleted.

use super::buckets::Bucket;
use super::{Step, Stop, Tx, contradiction, origin, versions};
use crate::index::delta_logs::commit_of_file;
use crate::index::keys::{self, table};
use crate::index::limits::{CHANGE_LOG_ROWS, MAX_CURSORS, TRIM_ROWS};
use crate::index::version_row::VersionRow;
use crate::index::{queues, rows};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{
    BucketRow, Change, ChangeKind, ChangeLog, ChangeLogCommand, Done, LegalHold, LogCursor,
    LogCursors, LogScope, MatchedRule, ObjectVersion, QueueLength, QueueLengths, QueueRow, RunMark,
    RunMarks,
};
use lakeport_types::BucketName;

/// More than the three rows that a command adds, so that a log shrinks to a lowered limit.
const OVERFLOW_PER_COMMAND: u64 = 8;
/// A group looks rolled back if this many processes in a row mark it and fail to record that in control state.
const RUNS_MAX: usize = 32;
const WHAT: &str = "change log row";

/// What a command does to the versions of a key.
#[derive(Debug, Default)]
pub(super) struct Cause {
    kind: ChangeKind,
    /// Who deletes.
    principal: String,
    pub(super) is_undelete: bool,
}

impl Cause {
    pub(super) fn of(command: &Command) -> Self {
        let mut principal = String::new();
        let kind = match command {
            Command::CopyVersion(_) => ChangeKind::Copy,
            Command::ReleaseRetained(_) => ChangeKind::Released,
            Command::CompleteUpload(_) => ChangeKind::Complete,
            Command::SetTags(c) if c.tags.is_empty() => ChangeKind::DeleteTags,
            Command::SetTags(_) => ChangeKind::PutTags,
            Command::SetObjectLock(c) => match c.lock.unwrap_or_default().legal_hold() {
                LegalHold::Unset => ChangeKind::Retention,
                _ => ChangeKind::LegalHold,
            },
            Command::DeleteObject(c) => {
                principal.clone_from(&c.owner);
                match c.precondition.as_ref().and_then(|p| p.if_expired.as_ref()) {
                    Some(_) => ChangeKind::Expired,
                    None => ChangeKind::Delete,
                }
            }
            other => match origin::commit_of(other) {
                Some(c) if c.precondition.as_ref().is_some_and(|p| p.is_copy) => ChangeKind::Copy,
                Some(_) => ChangeKind::Put,
                None => ChangeKind::Unspecified,
            },
        };
        Self { kind, principal, is_undelete: false }
    }

    /// Whether readers see the command's effect, which they don't for an upload in progress or a rewritten body.
    pub(super) fn is_visible(&self) -> bool {
        self.kind != ChangeKind::Unspecified
    }
}

/// What becomes of the bytes of a removed version.
pub(super) enum Removal {
    Unreplicated,
    Final,
}

fn log(tx: &Tx<'_, '_>) -> ChangeLog {
    tx.group.log.unwrap_or_default()
}

fn log_mut<'t>(tx: &'t mut Tx<'_, '_>) -> &'t mut ChangeLog {
    tx.group.log.get_or_insert_default()
}

/// Logs a new version or delete marker. What the command removes after this was replaced by it.
pub(super) fn record_new(tx: &mut Tx<'_, '_>, bucket: &Bucket, key: &str, version: &ObjectVersion) {
    tx.cause.kind = match tx.cause.kind {
        ChangeKind::Delete => ChangeKind::Marker,
        ChangeKind::Expired => ChangeKind::ExpiredMarker,
        kind => kind,
    };
    if let Some(mut change) = describe(tx, bucket, key, version) {
        change.principal.clone_from(&version.owner);
        append(tx, version.commit_order, change);
    }
    tx.cause.kind = ChangeKind::Replaced;
}

/// Logs new tags or a new lock.
pub(super) fn record_update(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    version: &ObjectVersion,
) {
    if let Some(change) = describe(tx, bucket, key, version) {
        let order = tx.next_order();
        append(tx, order, change);
    }
}

pub(super) fn record_removal(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    version: &ObjectVersion,
    row: &VersionRow,
) -> Removal {
    let Some(change) = describe(tx, bucket, key, version) else {
        return Removal::Final;
    };
    let order = tx.next_order();
    let is_retained = log(tx).scope() == LogScope::All;
    append(tx, order, Change { is_retained, ..change });
    if !is_retained {
        return Removal::Final;
    }
    let removal = ObjectVersion { removed_order: order, ..ObjectVersion::default() };
    let value = [&row.raw()[..], &prost::Message::encode_to_vec(&removal)].concat();
    tx.put_raw(keys::unreplicated(bucket.id, key, version.commit_order), value);
    let log = log_mut(tx);
    log.n_retained += 1;
    log.retained_bytes = log.retained_bytes.saturating_add(version.size);
    Removal::Unreplicated
}

/// Logs that a version is retained or released. Only replicas learn of it: it is no event.
pub(super) fn record_retained(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    version: &ObjectVersion,
    kind: ChangeKind,
) {
    if log(tx).scope() == LogScope::All
        && let Some(change) = describe(tx, bucket, key, version)
    {
        let order = tx.next_order();
        append(
            tx,
            order,
            Change { kind: kind.into(), rules: Vec::new(), is_undelete: false, ..change },
        );
    }
}

pub(super) fn record_settings(tx: &mut Tx<'_, '_>, bucket: &BucketRow) {
    if log(tx).scope() == LogScope::All && !BucketName::is_internal(&bucket.name) {
        let change = Change {
            kind: ChangeKind::Bucket.into(),
            bucket_id: bucket.bucket_id,
            bucket: bucket.name.clone(),
            ..Change::default()
        };
        let order = tx.next_order();
        append(tx, order, change);
    }
}

/// The row for a change; `None` if no reader needs one.
fn describe(
    tx: &Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    version: &ObjectVersion,
) -> Option<Change> {
    let kind = tx.cause.kind;
    let log = log(tx);
    let rules = bucket.notifications.iter().filter(|rule| {
        rule.matches(kind, key) || (tx.source.is_some() && rule.matches_as_pattern(kind, key))
    });
    let rules: Vec<_> = rules
        .map(|rule| MatchedRule { id: rule.id.clone(), target: rule.target.clone() })
        .collect();
    let is_event = !rules.is_empty() || tx.stamp_ms < log.watched_until_ms;
    let source = tx.source.as_ref().filter(|_| is_event);
    let described = source.and(Some(version)).filter(|_| kind.leaves_an_object());
    let is_needed = is_event || is_in_scope(log.scope(), kind, key);
    (is_needed && !tx.is_replica() && !BucketName::is_internal(&bucket.name)).then(|| Change {
        kind: kind.into(),
        bucket_id: bucket.id,
        bucket: bucket.name.clone(),
        key: key.to_owned(),
        commit_order: version.commit_order,
        version_id: versions::display_id(bucket, version),
        size: version.size,
        etag: version.etag.clone(),
        principal: tx.cause.principal.clone(),
        is_undelete: tx.cause.is_undelete,
        rules,
        source: source.cloned(),
        headers: described.map(|version| version.headers.clone()).unwrap_or_default(),
        user_metadata: described.map(|version| version.user_metadata.clone()).unwrap_or_default(),
        ..Change::default()
    })
}

fn is_in_scope(scope: LogScope, kind: ChangeKind, key: &str) -> bool {
    match scope {
        LogScope::Rules => false,
        LogScope::Commits => kind.is_creation() && commit_of_file(key).is_some(),
        LogScope::All => true,
    }
}

fn append(tx: &mut Tx<'_, '_>, order: u64, change: Change) {
    log_mut(tx).last += 1;
    let number = log(tx).last;
    let stamp_ms = tx.stamp_ms;
    tx.put(keys::change(number), &Change { number, order, stamp_ms, ..change });
}

pub(super) fn apply(tx: &mut Tx<'_, '_>, c: ChangeLogCommand) -> Step<Outcome> {
    let mut cursors = rows::cursors(tx.rows())?;
    let now = log(tx);
    match c.kind.ok_or_else(|| Stop::invalid("an empty change log command"))? {
        Kind::Put(mut cursor) => {
            cursors.retain(|known| known.name != cursor.name);
            if cursors.len() >= MAX_CURSORS {
                return Err(Stop::invalid("the change log has too many readers"));
            }
            cursor.position = cursor.position.clamp(now.trimmed, now.last);
            cursors.push(cursor);
        }
        Kind::Advance(to) => {
            if let Some(cursor) = cursors.iter_mut().find(|known| known.name == to.name) {
                cursor.position = cursor.position.max(to.position.min(now.last));
                cursor.n_dropped += to.n_dropped;
            }
        }
        Kind::Remove(name) => cursors.retain(|known| known.name != name),
        Kind::Trim(through) => trim(tx, &cursors, through)?,
        Kind::Limit(limit) => log_mut(tx).limit = limit,
        Kind::WatchMs(ms) => log_mut(tx).watched_until_ms = tx.stamp_ms.saturating_add(ms),
        Kind::Mark(mark) => log_mut(tx).mark = now.mark.max(mark),
        Kind::RunMark(new) => record_run(tx, new)?,
        Kind::EditQueues(edit) => edit_queues(tx, &cursors, edit.rows)?,
    }
    store(tx, cursors);
    Ok(Outcome::Done(Done {}))
}

fn record_run(tx: &mut Tx<'_, '_>, mut new: RunMark) -> Step<()> {
    let mut runs = rows::run_marks(tx.rows())?;
    if let Some(at) = runs.iter().position(|known| known.run == new.run) {
        new.mark = new.mark.max(runs.remove(at).mark);
    }
    log_mut(tx).mark = log(tx).mark.max(new.mark);
    runs.push(new);
    runs.drain(..runs.len().saturating_sub(RUNS_MAX));
    tx.put([table::RUN_MARKS], &RunMarks { runs });
    Ok(())
}

/// A reader that was removed gets no new rows.
fn edit_queues(tx: &mut Tx<'_, '_>, cursors: &[LogCursor], rows: Vec<QueueRow>) -> Step<()> {
    let has_cursor = |row: &QueueRow| cursors.iter().any(|cursor| cursor.name == row.cursor);
    if rows.iter().any(|row| !row.value.is_empty() && !has_cursor(row)) {
        return Err(Stop::invalid("the change log has no such reader"));
    }
    let mut lengths = queues::lengths(tx.rows())?;
    for row in rows {
        let key = queues::key_of(&row);
        let known = lengths.iter().position(|q| q.cursor == row.cursor && q.queue == row.queue);
        let at = known.unwrap_or_else(|| {
            lengths.push(QueueLength { cursor: row.cursor, queue: row.queue, n_rows: 0 });
            lengths.len() - 1
        });
        let n_others = lengths[at].n_rows.saturating_sub(tx.exists(&key)?.into());
        lengths[at].n_rows = n_others + u64::from(!row.value.is_empty());
        if row.value.is_empty() { tx.delete(key) } else { tx.put_raw(key, row.value) }
    }
    lengths.retain(|queue| queue.n_rows > 0);
    tx.put([table::QUEUE_LENGTHS], &QueueLengths { queues: lengths });
    Ok(())
}

fn store(tx: &mut Tx<'_, '_>, cursors: Vec<LogCursor>) {
    log_mut(tx).scope = cursors.iter().map(|cursor| cursor.scope).max().unwrap_or_default();
    tx.put([table::CURSORS], &LogCursors { cursors });
}

/// Ends replication from this log after a change that it does not describe. A comparison of listings takes over.
pub(super) fn invalidate(tx: &mut Tx<'_, '_>) -> Step<()> {
    if log(tx).scope() == LogScope::All {
        let mut cursors = rows::cursors(tx.rows())?;
        cursors.retain(|cursor| cursor.scope() != LogScope::All);
        store(tx, cursors);
    }
    Ok(())
}

/// A dead event target keeps rows, but no versions.
fn trim(tx: &mut Tx<'_, '_>, cursors: &[LogCursor], through: u64) -> Step<()> {
    let before = log(tx);
    let replicas = cursors.iter().filter(|cursor| cursor.scope() == LogScope::All);
    let replicated = replicas.fold(before.last, |at, cursor| at.min(cursor.position));
    release_through(tx, replicated)?;
    let end = through.min(log(tx).released).min(before.trimmed + TRIM_ROWS);
    let end = cursors.iter().fold(end, |at, cursor| at.min(cursor.position));
    for number in before.trimmed + 1..=end {
        tx.delete(keys::change(number));
        log_mut(tx).trimmed = number;
    }
    Ok(())
}

/// Releases the versions that one page of rows retains.
fn release_through(tx: &mut Tx<'_, '_>, through: u64) -> Step<()> {
    let released = log(tx).released;
    for number in released + 1..=through.min(released + TRIM_ROWS) {
        if log(tx).n_retained == 0 {
            log_mut(tx).released = through;
            break;
        }
        log_mut(tx).released = number;
        let change = read(tx, number)?;
        if !change.is_retained {
            continue;
        }
        if let Some(row) =
            rows::unreplicated(tx.rows(), change.bucket_id, &change.key, change.commit_order)?
        {
            tx.delete(keys::unreplicated(change.bucket_id, &change.key, change.commit_order));
            versions::release_body(tx, row.body()?)?;
        }
        let log = log_mut(tx);
        log.n_retained -= 1;
        log.retained_bytes = log.retained_bytes.saturating_sub(change.size);
    }
    Ok(())
}

fn read(tx: &Tx<'_, '_>, number: u64) -> Step<Change> {
    let key = keys::change(number);
    tx.get(&key, WHAT)?.ok_or_else(|| contradiction(WHAT, &key))
}

/// Keeps the log within its limit. A replica that needed a dropped row loses its cursor, and an event target counts it.
pub(super) fn drop_overflow(tx: &mut Tx<'_, '_>) -> Step<()> {
    let before = log(tx);
    let limit = Some(before.limit).filter(|limit| *limit > 0).unwrap_or(CHANGE_LOG_ROWS);
    let end = before.last.saturating_sub(limit).min(before.trimmed + OVERFLOW_PER_COMMAND);
    if end <= before.trimmed {
        return Ok(());
    }
    let mut cursors = rows::cursors(tx.rows())?;
    cursors.retain(|cursor| cursor.position >= end || cursor.scope() != LogScope::All);
    release_through(tx, end)?;
    for number in before.trimmed + 1..=end {
        let change = read(tx, number)?;
        for cursor in cursors.iter_mut().filter(|cursor| cursor.position < number) {
            let n_rules = change.rules.iter().filter(|rule| rule.target == cursor.name).count();
            let is_commit = is_in_scope(cursor.scope(), change.kind(), &change.key);
            cursor.n_dropped += n_rules as u64 + u64::from(is_commit);
            cursor.position = number;
        }
        tx.delete(keys::change(number));
    }
    log_mut(tx).trimmed = end;
    store(tx, cursors);
    Ok(())
}
