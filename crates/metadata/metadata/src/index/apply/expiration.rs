//! Checks again, when a lifecycle rule deletes a version, the facts that made it due.

use super::{Step, Stop, Tx, buckets};
use crate::index::keys;
use crate::index::limits::ROWS_PER_COUNT;
use crate::index::rows::{self, VersionSlot, any_with_prefix, scan_from, scan_prefix};
use crate::index::version_row::VersionRow;
use lakeport_proto::index::{DeleteObject, Expiration, Reason};

/// Refuses the delete of `row` unless all `facts` hold.
pub(super) fn check(
    tx: &Tx<'_, '_>,
    c: &DeleteObject,
    facts: &Expiration,
    slot: VersionSlot,
    row: &VersionRow,
) -> Step<()> {
    let require = |holds: bool, detail: &str| {
        if holds { Ok(()) } else { Err(Stop::refused(Reason::PreconditionFailed, detail)) }
    };
    let revision = buckets::existing(tx, c.bucket_id)?.revision;
    require(revision == facts.bucket_revision, "the bucket's settings have changed")?;
    require(facts.due_ms <= tx.due_until_ms(), "the version is not due yet")?;
    if !facts.tags.is_empty() {
        let tags = row.full()?.tags;
        let has_all = facts.tags.iter().all(|tag| tags.contains(tag));
        require(has_all, "the version's tags have changed")?;
    }
    if facts.only_version {
        let has_older = any_with_prefix(tx.rows(), &keys::older_of(c.bucket_id, &c.key))?;
        require(!has_older, "the key has other versions")?;
    }
    if let VersionSlot::Older(order) = slot {
        let has_stayed = has_newer(tx, c, order, facts.newest_commit_order)?;
        require(has_stayed, "the version has been current meanwhile")?;
        let has_enough = has_newer_noncurrent(tx, c, order, facts.newer_noncurrent)?;
        require(has_enough, "it is among the newest noncurrent versions")?;
    }
    Ok(())
}

/// Whether the key has a version with a commit order above `order`, and at most `newest`.
fn has_newer(tx: &Tx<'_, '_>, c: &DeleteObject, order: u64, newest: u64) -> Step<bool> {
    if let Some(current) = rows::current(tx.rows(), c.bucket_id, &c.key)?
        && current.summary()?.commit_order <= newest
    {
        return Ok(true);
    }
    let from = keys::older(c.bucket_id, &c.key, newest);
    let mut older = scan_from(tx.rows(), &from, &keys::older_of(c.bucket_id, &c.key));
    let Some((row_key, value)) = older.next().transpose()? else {
        return Ok(false);
    };
    Ok(VersionRow::parse(value, &row_key)?.summary()?.commit_order > order)
}

/// Whether `wanted` noncurrent objects are newer than `order`. Those behind thousands of delete markers are not found.
fn has_newer_noncurrent(tx: &Tx<'_, '_>, c: &DeleteObject, order: u64, wanted: u32) -> Step<bool> {
    if wanted == 0 {
        return Ok(true);
    }
    let mut n_newer = 0;
    for row in scan_prefix(tx.rows(), &keys::older_of(c.bucket_id, &c.key)).take(ROWS_PER_COUNT) {
        let (row_key, value) = row?;
        let version = VersionRow::parse(value, &row_key)?.summary()?;
        if version.commit_order <= order {
            break;
        }
        n_newer += u32::from(!version.delete_marker);
        if n_newer == wanted {
            return Ok(true);
        }
    }
    Ok(false)
}
