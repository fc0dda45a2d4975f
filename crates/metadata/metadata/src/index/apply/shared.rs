//! Commits of a body that another group counts the holders of: a copy across groups, or a write whose range moved.

use super::{
    Step, Stop, Tx, buckets, holds, object_lock, parts, precondition, quota, remembered, uploads,
    validate, versions,
};
use crate::index::limits::RETRY_TTL_MS;
use crate::index::{held_by_body, held_by_part, keys, rows};
use lakeport_proto::index::commit_shared::Kind;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{CommitPart, CommitShared, CommitVersion, Exemption, Held, Part};

pub(super) fn commit(tx: &mut Tx<'_, '_>, c: CommitShared) -> Step<Outcome> {
    let outcome = match c.kind {
        Some(Kind::Version(version)) => commit_version(tx, c.hold_id, version)?,
        Some(Kind::Part(part)) => commit_part(tx, c.hold_id, part)?,
        None => return Err(Stop::invalid("nothing to commit")),
    };
    holds::end_reservation(tx);
    Ok(outcome)
}

fn reserved(tx: &mut Tx<'_, '_>, hold_id: u64, held: Option<Held>) -> Step<Held> {
    let held = held.ok_or_else(|| Stop::invalid("a shared body is a write or a part set"))?;
    holds::use_reservation(tx, hold_id, std::slice::from_ref(&held))?;
    Ok(held)
}

fn commit_version(tx: &mut Tx<'_, '_>, hold_id: u64, c: CommitVersion) -> Step<Outcome> {
    let mut bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let exemption = c.exemption();
    let object = c.object.unwrap_or_default();
    validate::record(&object)?;
    versions::check_nonce(tx, &bucket, &object.nonce)?;
    let body = object.body.as_ref().and_then(|body| body.kind.as_ref());
    let held = body.and_then(|body| held_by_body(body, tx.home));
    let held = reserved(tx, hold_id, held)?;

    let token = remembered::token(c.retry, bucket.id, &c.key);
    if let Some(token) = &token
        && let Some(first) = remembered::find(tx, token)?
    {
        return Ok(first);
    }
    let current = rows::current(tx.rows(), bucket.id, &c.key)?;
    let live = versions::live(current.as_ref())?;
    precondition::check(c.precondition.as_ref(), live.as_ref())?;
    object_lock::check_enabled(&bucket, object.lock.as_ref())?;
    match exemption {
        Exemption::None => quota::check(tx, &bucket, object.size, live.as_ref())?,
        Exemption::Quota => {}
        Exemption::Bookkeeping => bucket.object_lock = None,
    }

    holds::hold(tx, &held)?;
    let outcome = Outcome::Committed(versions::put(tx, &bucket, &c.key, object, current)?);
    if let Some(token) = &token {
        remembered::remember(tx, token, &outcome, RETRY_TTL_MS)?;
    }
    Ok(outcome)
}

fn commit_part(tx: &mut Tx<'_, '_>, hold_id: u64, c: CommitPart) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let id = validate::upload_id(&c.upload_id)?;
    let part = c.part.unwrap_or_default();
    let number = validate::part_number(part.number)?;
    validate::part_record(&part)?;
    if parts::is_encrypted(&uploads::find(tx, bucket.id, &c.key, &id)?) == part.salt.is_empty() {
        return Err(Stop::invalid("a part is encrypted exactly if its upload is"));
    }
    let held = reserved(tx, hold_id, held_by_part(&part))?;
    let before: Option<Part> = tx.get(&keys::part(&id, number), parts::WHAT)?;
    holds::hold(tx, &held)?;
    parts::store(tx, bucket.id, &c.key, &id, number, part, before)
}
