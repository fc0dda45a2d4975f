use super::{
    Step, Stop, Tx, buckets, object_lock, precondition, quota, references, remembered, validate,
    versions,
};
use crate::index::limits::RETRY_TTL_MS;
use crate::index::rows;
use crate::index::version_row::VersionRow;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{CommitVersion, Committed, Exemption, ObjectVersion, Striped, body};
use lakeport_types::WriteId;

/// Makes a new version of a key visible.
///
/// In this order: the bucket takes writes, a retry gets its first outcome (its own bytes become
/// garbage), the fence, the precondition, and then everything is written at once.
pub(super) fn apply(tx: &mut Tx<'_, '_>, c: CommitVersion) -> Step<Outcome> {
    let mut bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let exemption = c.exemption();
    let object = c.object.unwrap_or_default();
    let write = validate::new_object(tx, &object)?;
    versions::check_nonce(tx, &bucket, &object.nonce)?;

    let token = remembered::token(c.retry, bucket.id, &c.key);
    if let Some(token) = &token
        && let Some(first) = remembered::find(tx, token)?
    {
        if let Some((id, striped)) = write.zip(striped(&object)) {
            give_up(tx, &id, striped)?;
        }
        return Ok(first);
    }
    let current = rows::current(tx.rows(), bucket.id, &c.key)?;
    if let Some((id, striped)) = write.zip(striped(&object)) {
        if let Some(again) = committed_before(tx, &bucket, &id, striped, current.as_ref())? {
            return Ok(Outcome::Committed(again));
        }
        tx.check_fence(&id, striped)?;
    }
    let live = versions::live(current.as_ref())?;
    precondition::check(c.precondition.as_ref(), live.as_ref())?;
    object_lock::check_enabled(&bucket, object.lock.as_ref())?;
    if exemption == Exemption::None {
        quota::check(tx, &bucket, object.size, live.as_ref())?;
    }
    if exemption == Exemption::Bookkeeping {
        // So the version gets no default retention.
        bucket.object_lock = None;
    }

    if let Some(striped) = striped(&object) {
        references::create(tx, striped)?;
    }
    let committed = versions::put(tx, &bucket, &c.key, object, current)?;
    let outcome = Outcome::Committed(committed);
    if let Some(token) = &token {
        remembered::remember(tx, token, &outcome, RETRY_TTL_MS)?;
    }
    Ok(outcome)
}

fn striped(object: &ObjectVersion) -> Option<&Striped> {
    match object.body.as_ref()?.kind.as_ref()? {
        body::Kind::Striped(striped) => Some(striped),
        _ => None,
    }
}

/// Queues the bytes of a retry whose first try was committed, unless they are those of the first.
fn give_up(tx: &mut Tx<'_, '_>, id: &WriteId, write: &Striped) -> Step<()> {
    if !references::is_known(tx, id)? {
        references::queue_garbage(tx, id, write.clone());
    }
    Ok(())
}

/// A write id is committed once. The very same command again, by a proposer that never heard of the
/// first outcome, is told it as long as its version is the newest.
fn committed_before(
    tx: &Tx<'_, '_>,
    bucket: &buckets::Bucket,
    id: &WriteId,
    write: &Striped,
    current: Option<&VersionRow>,
) -> Step<Option<Committed>> {
    if !references::is_known(tx, id)? {
        return Ok(None);
    }
    if let Some(row) = current
        && !row.is_delete_marker()
    {
        let object = row.full()?;
        if self::striped(&object).is_some_and(|s| s.write_id == write.write_id) {
            return Ok(Some(Committed { replayed: true, ..versions::committed(bucket, &object) }));
        }
    }
    Err(Stop::invalid(format!("write {id} was committed before")))
}
