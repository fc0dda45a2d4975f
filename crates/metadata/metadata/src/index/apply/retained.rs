//! Retained versions: formerly current ones that keep their record and their bytes until they are released.
//!
//! The proposer of a delete or an overwrite decides. The row is independent of the noncurrent version that a versioned
//! bucket keeps: it counts for no quota or precondition, and only a query with a view finds it.
//!
//! Recovery windows (`window`) keep rows of the same kind in a table of their own, which the views of shares never read.

use super::buckets::{self, Bucket};
use super::{Step, Tx, change_log, contents, validate, versions};
use crate::index::keys::{self, table};
use crate::index::limits::MAX_PAGE;
use crate::index::rows::{self, scan_prefix};
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{ChangeKind, ObjectVersion, ReleaseRetained, Retained};

/// Retains a version that stops being current, if the command asks for that. Its body gets one more holder.
pub(super) fn retain(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    row: &VersionRow,
) -> Step<()> {
    if !tx.retains {
        return Ok(());
    }
    let version = ObjectVersion { removed_ms: tx.stamp_ms.max(1), ..row.full()? };
    change_log::record_retained(tx, bucket, key, &version, ChangeKind::Retained);
    hold(tx, &version)?;
    let row_key = keys::retained(bucket.id, key, version.commit_order);
    replace(tx, &row_key, Some(version)).map(drop)
}

/// Stores a retained version of the primary, whose bytes are held already.
pub(super) fn put_replica(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    version: ObjectVersion,
) -> Step<()> {
    versions::count_log_change(tx, bucket.id, key, false)?;
    let row_key = keys::retained(bucket.id, key, version.commit_order);
    replace(tx, &row_key, Some(version)).map(drop)
}

/// The same with the bytes that this store has of the version, if it has any. The key loses the version by a later command.
pub(super) fn update_replica(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    wanted: ObjectVersion,
) -> Step<()> {
    let live = rows::version_of_order(tx.rows(), bucket.id, key, wanted.commit_order)?;
    let retained = rows::retained(tx.rows(), bucket.id, key, wanted.commit_order)?;
    let Some(row) = retained.or(live.map(|(_, row)| row)) else {
        return Ok(());
    };
    let ObjectVersion { tags, lock, modified_ms, removed_ms, .. } = wanted;
    let version = ObjectVersion { tags, lock, modified_ms, removed_ms, ..row.full()? };
    hold(tx, &version)?;
    put_replica(tx, bucket, key, version)
}

pub(super) fn hold(tx: &mut Tx<'_, '_>, version: &ObjectVersion) -> Step<()> {
    let body = version.body.as_ref().and_then(|body| body.kind.as_ref());
    body.map_or(Ok(()), |body| versions::hold(tx, body))
}

pub(super) fn apply_release(tx: &mut Tx<'_, '_>, c: &ReleaseRetained) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    if c.is_checksum {
        tx.delete(keys::checksum(bucket.id, &c.key, c.commit_order));
        return Ok(Outcome::Retained(Retained::default()));
    }
    release(tx, &bucket, &c.key, c.commit_order).map(Outcome::Retained)
}

/// Releasing what is not retained succeeds, and never touches a version that its key still has.
pub(super) fn release(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    commit_order: u64,
) -> Step<Retained> {
    let Some(version) = replace(tx, &keys::retained(bucket.id, key, commit_order), None)? else {
        return Ok(Retained::default());
    };
    versions::count_log_change(tx, bucket.id, key, true)?;
    change_log::record_retained(tx, bucket, key, &version, ChangeKind::Released);
    Ok(Retained { objects: 1, bytes: version.size })
}

/// Releases one page of a bucket that is being dropped.
pub(super) fn release_page(tx: &mut Tx<'_, '_>, table: u8, bucket_id: u64) -> Step<Retained> {
    let page = scan_prefix(tx.rows(), &keys::of_bucket(table, bucket_id)).take(MAX_PAGE);
    let page: Vec<Bytes> = page.map(|row| row.map(|(key, _)| key)).collect::<Result<_, _>>()?;
    let mut released = Retained::default();
    for row_key in page {
        let bytes = replace(tx, &row_key, None)?.map_or(0, |version| version.size);
        released += Retained { objects: 1, bytes };
    }
    Ok(released)
}

/// Writes or removes a row. Returns the version that it had, whose body has lost a holder.
pub(super) fn replace(
    tx: &mut Tx<'_, '_>,
    row_key: &[u8],
    version: Option<ObjectVersion>,
) -> Step<Option<ObjectVersion>> {
    let before = tx.value(row_key)?;
    let after = version.map(VersionRow::encode);
    count(tx, row_key, before.as_ref(), after.as_ref())?;
    contents::update_index(tx, row_key, before.as_ref(), after.as_ref())?;
    match after {
        Some(value) => tx.put_raw(row_key, value),
        None => tx.delete(row_key),
    }
    let Some(before) = before else { return Ok(None) };
    let mut version = VersionRow::parse(before, row_key)?.full()?;
    versions::release_body(tx, version.body.take())?;
    Ok(Some(version))
}

/// Keeps the bucket's sum, and a window's order of removals, in step with this group's rows when one of them changes.
pub(super) fn count(
    tx: &mut Tx<'_, '_>,
    row_key: &[u8],
    before: Option<&Bytes>,
    after: Option<&Bytes>,
) -> Step<()> {
    let summary = |value: &Bytes| VersionRow::parse(value.clone(), row_key)?.summary();
    let is_recoverable = row_key.first() == Some(&table::RECOVERABLE);
    let sums = if is_recoverable { table::RECOVERABLE_USAGE } else { table::RETAINED_USAGE };
    let sum_key = [&[sums], &row_key[1..keys::BUCKET_HEAD_LEN]].concat();
    let mut sum: Retained = tx.get(&sum_key, "retained usage")?.unwrap_or_default();
    if let Some(version) = before.map(summary).transpose()? {
        sum.objects = sum.objects.saturating_sub(1);
        sum.bytes = sum.bytes.saturating_sub(version.size);
        if is_recoverable {
            tx.delete(keys::removal(row_key, version.removed_ms));
        }
    }
    if let Some(version) = after.map(summary).transpose()? {
        let one = Retained { objects: 1, bytes: version.size };
        sum += one;
        if is_recoverable {
            tx.put(keys::removal(row_key, version.removed_ms), &one);
        }
    }
    match sum.objects {
        0 => tx.delete(sum_key),
        _ => tx.put(sum_key, &sum),
    }
    Ok(())
}
