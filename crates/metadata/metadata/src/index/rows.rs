//! Reading rows: messages, and the version rows of a key.

use super::keys;
use super::version_id::VersionId;
use super::version_row::VersionRow;
use crate::ApplyError;
use lakeport_kv::{Direction, Rows};
use lakeport_proto::index::{
    BucketRow, BucketSettings, BucketUsage, Incarnation, LogCursor, LogCursors, RunMark, RunMarks,
};
use prost::Message;
use std::ops::Bound;

pub(super) fn read_message<M: Message + Default>(
    rows: &dyn Rows,
    key: &[u8],
    what: &'static str,
) -> Result<Option<M>, ApplyError> {
    rows.get(key)?
        .map(|bytes| M::decode(bytes).map_err(|_| ApplyError::corrupt_row(what, key)))
        .transpose()
}

pub(super) fn any_with_prefix(rows: &dyn Rows, prefix: &[u8]) -> Result<bool, ApplyError> {
    Ok(scan_prefix(rows, prefix).next().transpose()?.is_some())
}

pub(super) fn scan_prefix<'r>(rows: &'r dyn Rows, prefix: &[u8]) -> lakeport_kv::RowIter<'r> {
    scan_from(rows, prefix, prefix)
}

pub(super) fn scan_from<'r>(
    rows: &'r dyn Rows,
    from: &[u8],
    prefix: &[u8],
) -> lakeport_kv::RowIter<'r> {
    let end = keys::prefix_end(prefix);
    let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    rows.scan(Bound::Included(from), to, Direction::Forward)
}

/// A bucket's row as kept: of its settings only what commands are validated against.
pub(super) fn bucket_head(
    rows: &dyn Rows,
    bucket_id: u64,
) -> Result<Option<BucketRow>, ApplyError> {
    let key = keys::of_bucket(keys::table::BUCKET, bucket_id);
    read_message(rows, &key, "bucket row")
}

pub(super) fn whole_bucket(rows: &dyn Rows, mut head: BucketRow) -> Result<BucketRow, ApplyError> {
    let key = keys::of_bucket(keys::table::BUCKET_DETAILS, head.bucket_id);
    if let Some(details) = read_message::<BucketSettings>(rows, &key, "bucket details")? {
        let own = head.settings.take().unwrap_or_default();
        head.settings = Some(BucketSettings {
            versioning: own.versioning,
            object_lock: own.object_lock,
            quota_bytes: own.quota_bytes,
            is_counted: own.is_counted,
            recovery_window_ms: own.recovery_window_ms,
            notifications: own.notifications,
            ..details
        });
    }
    if head.settings.as_ref().is_some_and(BucketSettings::has_usage) {
        head.usage = Some(usage(rows, head.bucket_id)?);
    }
    Ok(head)
}

/// The usage of a bucket that has a quota or is counted.
pub(super) fn usage(rows: &dyn Rows, bucket_id: u64) -> Result<BucketUsage, ApplyError> {
    let key = keys::of_bucket(keys::table::BUCKET_USAGE, bucket_id);
    Ok(read_message(rows, &key, "bucket usage")?.unwrap_or_default())
}

/// Where a version's row lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionSlot {
    /// The newest version of the key.
    Current,
    /// An older one, by its commit order.
    Older(u64),
}

pub(super) fn current(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
) -> Result<Option<VersionRow>, ApplyError> {
    version_at(rows, &keys::current(bucket_id, key))
}

pub(super) fn version_at(
    rows: &dyn Rows,
    row_key: &[u8],
) -> Result<Option<VersionRow>, ApplyError> {
    rows.get(row_key)?.map(|raw| VersionRow::parse(raw, row_key)).transpose()
}

pub(super) fn older(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    commit_order: u64,
) -> Result<Option<VersionRow>, ApplyError> {
    version_at(rows, &keys::older(bucket_id, key, commit_order))
}

/// Commit order of the null version when it lies among the older ones.
pub(super) fn null_among_older(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
) -> Result<Option<u64>, ApplyError> {
    let row_key = keys::null_among_older(bucket_id, key);
    rows.get(&row_key)?
        .map(|raw| {
            let order = raw.as_ref().try_into().map(u64::from_be_bytes);
            order.map_err(|_| ApplyError::corrupt_row("null version pointer", &row_key))
        })
        .transpose()
}

pub(super) fn version(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    id: VersionId,
) -> Result<Option<(VersionSlot, VersionRow)>, ApplyError> {
    let newest = current(rows, bucket_id, key)?;
    if let Some(row) = newest
        && VersionId::of(&row.summary()?) == id
    {
        return Ok(Some((VersionSlot::Current, row)));
    }
    let order = match id {
        VersionId::Sequence { sequence, .. } => Some(sequence),
        VersionId::Null => null_among_older(rows, bucket_id, key)?,
        VersionId::Imported(_) => order_among_older(rows, bucket_id, key, id)?,
    };
    let Some(order) = order else { return Ok(None) };
    match older(rows, bucket_id, key, order)? {
        Some(row) if VersionId::of(&row.summary()?) == id => {
            Ok(Some((VersionSlot::Older(order), row)))
        }
        _ => Ok(None),
    }
}

/// An imported id says nothing about its row, so the key's versions are searched.
fn order_among_older(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    id: VersionId,
) -> Result<Option<u64>, ApplyError> {
    for row in scan_prefix(rows, &keys::older_of(bucket_id, key)) {
        let (row_key, raw) = row?;
        let version = VersionRow::parse(raw, &row_key)?.summary()?;
        if VersionId::of(&version) == id {
            return Ok(Some(version.commit_order));
        }
    }
    Ok(None)
}

pub(super) fn cursors(rows: &dyn Rows) -> Result<Vec<LogCursor>, ApplyError> {
    let row: Option<LogCursors> = read_message(rows, &[keys::table::CURSORS], "log cursors")?;
    Ok(row.unwrap_or_default().cursors)
}

pub(super) fn run_marks(rows: &dyn Rows) -> Result<Vec<RunMark>, ApplyError> {
    let row: Option<RunMarks> = read_message(rows, &[keys::table::RUN_MARKS], "run marks")?;
    Ok(row.unwrap_or_default().runs)
}

/// A removed version that replication may still need.
pub(super) fn unreplicated(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    commit_order: u64,
) -> Result<Option<VersionRow>, ApplyError> {
    version_at(rows, &keys::unreplicated(bucket_id, key, commit_order))
}

/// A formerly current version that is kept until it is released.
pub(super) fn retained(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    commit_order: u64,
) -> Result<Option<VersionRow>, ApplyError> {
    version_at(rows, &keys::retained(bucket_id, key, commit_order))
}

/// The version of a key with a commit order, and where it lies.
pub(super) fn version_of_order(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    commit_order: u64,
) -> Result<Option<(VersionSlot, VersionRow)>, ApplyError> {
    if let Some(row) = current(rows, bucket_id, key)?
        && row.summary()?.commit_order == commit_order
    {
        return Ok(Some((VersionSlot::Current, row)));
    }
    let older = older(rows, bucket_id, key, commit_order)?;
    Ok(older.map(|row| (VersionSlot::Older(commit_order), row)))
}

/// The version with a commit order, whether its key still has it or the recovery window does.
pub(super) fn live_or_recoverable(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    commit_order: u64,
) -> Result<Option<VersionRow>, ApplyError> {
    match version_of_order(rows, bucket_id, key, commit_order)? {
        Some((_, row)) => Ok(Some(row)),
        None => version_at(rows, &keys::recoverable(bucket_id, key, commit_order)),
    }
}

pub(super) const INCARNATION: &str = "incarnation row";

/// All node incarnations that this group knows, ordered by their number.
pub(super) fn incarnation_rows(rows: &dyn Rows) -> Result<Vec<Incarnation>, ApplyError> {
    scan_prefix(rows, &[keys::table::INCARNATION])
        .map(|row| {
            let (key, value) = row?;
            Incarnation::decode(value).map_err(|_| ApplyError::corrupt_row(INCARNATION, &key))
        })
        .collect()
}

/// The highest placement group in which an index group has shards; 0 if it has none.
pub fn last_placement_group(rows: &dyn Rows) -> Result<u32, lakeport_kv::Error> {
    let from = [keys::table::REFERENCED];
    let to = [keys::table::REFERENCED + 1];
    let last = rows
        .scan(Bound::Included(&from), Bound::Excluded(&to), Direction::Reverse)
        .next()
        .transpose()?;
    Ok(last.and_then(|(key, _)| key[1..].first_chunk().copied()).map_or(0, u32::from_be_bytes))
}
