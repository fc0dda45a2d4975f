use super::buckets::Bucket;
use super::{
    Step, Stop, Tx, buckets, expiration, object_lock, precondition, remembered, validate, versions,
};
use crate::index::limits::RETRY_TTL_MS;
use crate::index::rows::{self, VersionSlot};
use crate::index::version_id::VersionId;
use crate::index::version_row::VersionRow;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{DeleteObject, Deleted, ObjectVersion, Reason, Versioning};

/// Deletes an object: the current one (by a delete marker where the bucket is or was versioned), or
/// one version for good. Deleting what is not there succeeds.
pub(super) fn apply(tx: &mut Tx<'_, '_>, c: DeleteObject) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let marker = ObjectVersion {
        nonce: c.nonce.clone(),
        owner: c.owner.clone(),
        ..ObjectVersion::default()
    };
    validate::record(&marker)?;
    if c.version_id.is_empty() {
        versions::check_nonce(tx, &bucket, &c.nonce)?;
    }
    let token = remembered::token(c.retry.clone(), bucket.id, &c.key);
    if let Some(token) = &token
        && let Some(first) = remembered::find(tx, token)?
    {
        return Ok(first);
    }
    let deleted = if c.version_id.is_empty() {
        delete_current(tx, &bucket, &c, marker)?
    } else {
        delete_version(tx, &bucket, &c)?
    };
    let outcome = Outcome::Deleted(deleted);
    if let Some(token) = &token {
        remembered::remember(tx, token, &outcome, RETRY_TTL_MS)?;
    }
    Ok(outcome)
}

fn delete_current(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    c: &DeleteObject,
    marker: ObjectVersion,
) -> Step<Deleted> {
    let current = rows::current(tx.rows(), bucket.id, &c.key)?;
    let live = versions::live(current.as_ref())?;
    precondition::check(c.precondition.as_ref(), live.as_ref())?;
    check_identity(tx, c, current.as_ref().map(|row| (VersionSlot::Current, row)))?;
    let existed = live.is_some();
    if bucket.versioning == Versioning::Unversioned {
        if let Some(row) = &current {
            versions::remove_only(tx, bucket, &c.key, row)?;
        }
        return Ok(Deleted { existed, ..Deleted::default() });
    }
    let marker = ObjectVersion { delete_marker: true, ..marker };
    let committed = versions::put(tx, bucket, &c.key, marker, current)?;
    Ok(Deleted { version_id: committed.version_id, delete_marker: true, existed })
}

fn delete_version(tx: &mut Tx<'_, '_>, bucket: &Bucket, c: &DeleteObject) -> Step<Deleted> {
    let found = match VersionId::parse(&c.version_id) {
        Some(id) => rows::version(tx.rows(), bucket.id, &c.key, id)?,
        None => None,
    };
    let live = match &found {
        Some((_, row)) => versions::live(Some(row))?,
        None => None,
    };
    precondition::check(c.precondition.as_ref(), live.as_ref())?;
    check_identity(tx, c, found.as_ref().map(|(slot, row)| (*slot, row)))?;
    if let Some(version) = &live {
        object_lock::check_delete(tx, version, c.bypass_governance)?;
    }
    let mut deleted = Deleted { version_id: c.version_id.clone(), ..Deleted::default() };
    if let Some((slot, row)) = found {
        deleted.delete_marker = row.is_delete_marker();
        deleted.existed = true;
        versions::remove(tx, bucket, &c.key, slot, &row)?;
    }
    Ok(deleted)
}

/// Checks the preconditions by which lifecycle rules delete exactly the version that they evaluated.
fn check_identity(
    tx: &Tx<'_, '_>,
    c: &DeleteObject,
    found: Option<(VersionSlot, &VersionRow)>,
) -> Step<()> {
    let Some(wanted) = c.precondition.as_ref().filter(|p| p.if_commit_order != 0) else {
        return Ok(());
    };
    match found {
        Some((slot, row))
            if row.summary()?.commit_order == wanted.if_commit_order
                && !(wanted.if_noncurrent && slot == VersionSlot::Current) =>
        {
            let facts = wanted.if_expired.as_ref();
            facts.map_or(Ok(()), |facts| expiration::check(tx, c, facts, slot, row))
        }
        _ => Err(Stop::refused(Reason::PreconditionFailed, "the version has changed")),
    }
}
