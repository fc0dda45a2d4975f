//! Bucket usage and quotas: the bytes of all versions are counted as they are written and removed.
//!
//! A bucket that gets a quota is counted in steps, in the order of its keys. Meanwhile only changes of keys that were
//! already counted adjust the usage.

use super::buckets::{self, Bucket};
use super::{Step, Stop, Tx};
use crate::ApplyError;
use crate::index::hosted;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use crate::index::limits::ROWS_PER_COUNT;
use crate::index::rows::{self, scan_from, scan_prefix};
use crate::index::version_row::VersionRow;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{
    BucketSettings, BucketUsage, CountUsage, Counts, ObjectVersion, Reason, Versioning,
};

/// Refuses `size` more bytes for a key whose newest object is `live`, if the bucket would grow beyond its quota.
pub(super) fn check(
    tx: &Tx<'_, '_>,
    bucket: &Bucket,
    size: u64,
    live: Option<&ObjectVersion>,
) -> Step<()> {
    let replaced =
        live.filter(|live| live.is_null_version && bucket.versioning != Versioning::Enabled);
    let growth = size.saturating_sub(replaced.map_or(0, |live| live.size));
    if bucket.quota_bytes == 0 || growth == 0 || tx.is_replica() {
        return Ok(());
    }
    let usage = rows::usage(tx.rows(), bucket.id)?;
    if usage
        .bytes
        .max(usage.bytes_before)
        .saturating_add(usage.bytes_elsewhere)
        .saturating_add(growth)
        > bucket.quota_bytes
    {
        Err(Stop::refused(Reason::QuotaExceeded, ""))
    } else {
        Ok(())
    }
}

/// Records that a key has gained (`sign` 1) or lost (-1) a version.
pub(super) fn count_version(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    sign: i64,
    version: &ObjectVersion,
) -> Step<()> {
    adjust(tx, bucket, key, |usage| {
        add(usage, sign, version.size, Counts::of_version(version.delete_marker, false))
    })
}

/// Records whether the newest version of a key was an object, and whether it is one now.
pub(super) fn count_current(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    was_live: bool,
    is_live: bool,
) -> Step<()> {
    if was_live == is_live {
        return Ok(());
    }
    adjust(tx, bucket, key, |usage| {
        if let Some(counts) = &mut usage.counts {
            counts.n_objects += i64::from(is_live) - i64::from(was_live);
        }
    })
}

fn add(usage: &mut BucketUsage, sign: i64, bytes: u64, counts: Counts) {
    usage.bytes = add_bytes(usage.bytes, sign, bytes);
    if let Some(sum) = &mut usage.counts {
        sum.add(sign, counts);
    }
}

fn add_bytes(sum: u64, sign: i64, bytes: u64) -> u64 {
    if sign > 0 { sum.saturating_add(bytes) } else { sum.saturating_sub(bytes) }
}

fn adjust(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    change: impl FnOnce(&mut BucketUsage),
) -> Step<()> {
    if !bucket.has_usage {
        return Ok(());
    }
    let mut usage = rows::usage(tx.rows(), bucket.id)?;
    if usage.is_complete || key <= usage.counted_through.as_str() {
        change(&mut usage);
        tx.put(keys::of_bucket(table::BUCKET_USAGE, bucket.id), &usage);
    }
    Ok(())
}

/// Starts or ends the counting that new settings ask for.
pub(super) fn follow(tx: &mut Tx<'_, '_>, bucket_id: u64, settings: &BucketSettings) -> Step<()> {
    if !settings.has_usage() {
        return buckets::forget_usage(tx, bucket_id);
    }
    let mut usage = rows::usage(tx.rows(), bucket_id)?;
    if settings.is_counted && usage.counts.is_none() {
        usage.counts = Some(Counts::default());
        restart(&mut usage);
        usage.is_complete =
            !rows::any_with_prefix(tx.rows(), &keys::of_bucket(table::CURRENT, bucket_id))?;
        tx.put(keys::of_bucket(table::BUCKET_USAGE, bucket_id), &usage);
    }
    Ok(())
}

fn restart(usage: &mut BucketUsage) {
    if std::mem::take(&mut usage.is_complete) {
        usage.bytes_before = usage.bytes;
    }
    usage.bytes = 0;
    usage.counts = usage.counts.map(|_| Counts::default());
    usage.counted_through.clear();
}

/// Changes the usage of a bucket, if that is kept.
pub(super) fn edit(
    tx: &mut Tx<'_, '_>,
    bucket_id: u64,
    change: impl FnOnce(&mut BucketUsage),
) -> Step<()> {
    let settings = buckets::existing(tx, bucket_id)?.settings;
    if settings.is_some_and(|settings| settings.has_usage()) {
        let mut usage = rows::usage(tx.rows(), bucket_id)?;
        change(&mut usage);
        tx.put(keys::of_bucket(table::BUCKET_USAGE, bucket_id), &usage);
    }
    Ok(())
}

/// Records that a range has come (`sign` 1) or gone (-1). A count that is under way starts again.
pub(super) fn transfer(
    tx: &mut Tx<'_, '_>,
    bucket_id: u64,
    sign: i64,
    bytes: u64,
    counts: Option<Counts>,
) -> Step<()> {
    edit(tx, bucket_id, |usage| {
        add(usage, sign, bytes, counts.unwrap_or_default());
        if !usage.is_complete || usage.counts.is_some() && counts.is_none() {
            restart(usage);
        }
        usage.bytes_elsewhere = add_bytes(usage.bytes_elsewhere, -sign, bytes);
    })
}

pub(super) fn count(tx: &mut Tx<'_, '_>, c: &CountUsage) -> Step<Outcome> {
    let mut bucket = rows::whole_bucket(tx.rows(), buckets::existing(tx, c.bucket_id)?)?;
    let Some(usage) = bucket.usage.as_mut().filter(|usage| !usage.is_complete) else {
        return Ok(Outcome::Bucket(bucket));
    };
    let from = [keys::current(c.bucket_id, &usage.counted_through), vec![0]].concat();
    let hosted = hosted::read(tx.rows(), c.bucket_id)?;
    let mut n_rows = 0;
    usage.is_complete = true;
    for row in scan_from(tx.rows(), &from, &keys::of_bucket(table::CURRENT, c.bucket_id)) {
        if n_rows >= ROWS_PER_COUNT {
            usage.is_complete = false;
            break;
        }
        let (row_key, value) = row?;
        let key = row_key.get(BUCKET_HEAD_LEN..).and_then(|key| std::str::from_utf8(key).ok());
        let key = key.ok_or_else(|| ApplyError::corrupt_row("version row", &row_key))?.to_owned();
        if hosted.as_ref().is_some_and(|hosted| hosted::span_of(hosted, key.as_bytes()).is_none()) {
            n_rows += 1;
            usage.counted_through = key;
            continue;
        }
        let older = scan_prefix(tx.rows(), &keys::older_of(c.bucket_id, &key));
        for version in std::iter::once(Ok((row_key, value))).chain(older) {
            let (row_key, value) = version?;
            let version = VersionRow::parse(value, &row_key)?.summary()?;
            let is_current = row_key.first() == Some(&table::CURRENT);
            add(usage, 1, version.size, Counts::of_version(version.delete_marker, is_current));
            n_rows += 1;
        }
        usage.counted_through = key;
    }
    if usage.is_complete {
        usage.bytes_before = 0;
        usage.counted_through.clear();
    }
    tx.put(keys::of_bucket(table::BUCKET_USAGE, c.bucket_id), usage);
    Ok(Outcome::Bucket(bucket))
}
