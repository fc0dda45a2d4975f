use super::{
    Step, Stop, Tx, buckets, object_lock, precondition, quota, remembered, validate, versions,
};
use crate::index::limits::RETRY_TTL_MS;
use crate::index::{hosted, rows};
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{Body, CopyVersion, ObjectVersion, Reason};

/// Copies a version inside the group: its bytes get one more holder.
pub(super) fn apply(tx: &mut Tx<'_, '_>, c: CopyVersion) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let mut object = c.object.unwrap_or_default();
    if object.body.is_some() {
        return Err(Stop::invalid("a copy has the body of its source"));
    }
    validate::record(&object)?;
    versions::check_nonce(tx, &bucket, &object.nonce)?;

    let token = remembered::token(c.retry, bucket.id, &c.key);
    if let Some(token) = &token
        && let Some(first) = remembered::find(tx, token)?
    {
        return Ok(first);
    }
    let from_window = c.precondition.as_ref().is_some_and(|p| p.from_window);
    let source =
        find_source(tx, c.source_bucket_id, &c.source_key, c.source_commit_order, from_window)?;
    let current = rows::current(tx.rows(), bucket.id, &c.key)?;
    let live = versions::live(current.as_ref())?;
    precondition::check(c.precondition.as_ref(), live.as_ref())?;
    object_lock::check_enabled(&bucket, object.lock.as_ref())?;
    quota::check(tx, &bucket, source.size, live.as_ref())?;
    if source.encryption.is_some() && c.source_bucket_id != bucket.id {
        return Err(Stop::invalid("encrypted bytes are shared only within their bucket"));
    }

    let kind = versions::kind(source.body)?;
    versions::hold(tx, &kind)?;
    object.body = Some(Body { kind: Some(kind) });
    object.size = source.size;
    object.encryption = source.encryption;
    object.crc64nvme = source.crc64nvme;
    object.has_crc64nvme = source.has_crc64nvme;
    if object.etag.is_empty() {
        object.etag = source.etag;
    }
    if object.checksums.is_empty() {
        object.checksums = source.checksums;
    }
    let committed = versions::put(tx, &bucket, &c.key, object, current)?;
    let outcome = Outcome::Committed(committed);
    if let Some(token) = &token {
        remembered::remember(tx, token, &outcome, RETRY_TTL_MS)?;
    }
    Ok(outcome)
}

/// The version that the proposer looked up; gone when it was removed since.
pub(super) fn source(
    tx: &Tx<'_, '_>,
    bucket_id: u64,
    key: &str,
    commit_order: u64,
) -> Step<ObjectVersion> {
    find_source(tx, bucket_id, key, commit_order, false)
}

fn find_source(
    tx: &Tx<'_, '_>,
    bucket_id: u64,
    key: &str,
    commit_order: u64,
    from_window: bool,
) -> Step<ObjectVersion> {
    validate::key(key)?;
    if !hosted::owns(tx.rows(), bucket_id, key)? {
        return Err(Stop::refused(Reason::StaleRange, "the source is in another group"));
    }
    let found = if from_window {
        rows::live_or_recoverable(tx.rows(), bucket_id, key, commit_order)?
    } else {
        rows::version_of_order(tx.rows(), bucket_id, key, commit_order)?.map(|(_, row)| row)
    };
    match found {
        Some(row) if !row.is_delete_marker() => Ok(row.full()?),
        _ => Err(Stop::refused(Reason::SourceGone, "the source of the copy is gone")),
    }
}
