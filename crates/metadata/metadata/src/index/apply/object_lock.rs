//! Object Lock: retention and legal holds, by the guarded cluster time.

use super::buckets::{self, Bucket};
use super::{Step, Stop, Tx, validate, versions};
use crate::clock::retention_time;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{
    LegalHold, LockConfiguration, ObjectLock, ObjectVersion, Reason, RetentionMode, SetObjectLock,
};

const DAY_MS: u64 = 24 * 3_600_000;

/// Refuses a lock in a bucket without Object Lock.
pub(super) fn check_enabled(bucket: &Bucket, lock: Option<&ObjectLock>) -> Step<()> {
    if lock.is_some() && bucket.object_lock.is_none() {
        Err(Stop::refused(Reason::LockNotEnabled, ""))
    } else {
        Ok(())
    }
}

/// Gives a new version the bucket's default retention, unless it has its own.
pub(super) fn apply_default(bucket: &Bucket, object: &mut ObjectVersion) {
    let default = bucket.object_lock.unwrap_or_default();
    if object.delete_marker || default.mode() == RetentionMode::NoRetention {
        return;
    }
    let lock = object.lock.get_or_insert_default();
    if lock.mode() == RetentionMode::NoRetention {
        lock.mode = default.mode;
        lock.retain_until_ms = default_end(default, object.modified_ms);
    }
}

fn default_end(default: LockConfiguration, start_ms: u64) -> u64 {
    // With as many leap days as these years can have, so that it is never too short.
    let years = u64::from(default.years);
    let days = u64::from(default.days) + 365 * years + years.div_ceil(4);
    start_ms.saturating_add(days.saturating_mul(DAY_MS))
}

/// Dates a version from the future now. A retention that is exactly the bucket's default, counted from the wrong date,
/// starts again in full; any other one stays. Returns whether it started again.
pub(super) fn redate(default: LockConfiguration, object: &mut ObjectVersion, now_ms: u64) -> bool {
    let wrong_end = default_end(default, object.modified_ms);
    object.modified_ms = now_ms;
    let lock = object.lock.as_mut().filter(|lock| {
        default.mode() != RetentionMode::NoRetention
            && lock.mode == default.mode
            && lock.retain_until_ms == wrong_end
    });
    let Some(lock) = lock else { return false };
    lock.retain_until_ms = default_end(default, now_ms);
    true
}

/// Refuses to delete a locked version.
pub(super) fn check_delete(
    tx: &Tx<'_, '_>,
    version: &ObjectVersion,
    bypass_governance: bool,
) -> Step<()> {
    let lock = version.lock.unwrap_or_default();
    if lock.legal_hold() == LegalHold::On {
        return Err(Stop::refused(Reason::ObjectLocked, "it has a legal hold"));
    }
    check_retention(tx, &lock, version.modified_ms, bypass_governance)
}

/// Refuses to delete a version under compliance retention, which no permission overrides.
pub(super) fn check_compliance(tx: &Tx<'_, '_>, version: &ObjectVersion) -> Step<()> {
    check_retention(tx, &version.lock.unwrap_or_default(), version.modified_ms, true)
}

/// Refuses to end or weaken a retention that is in force.
fn check_retention(
    tx: &Tx<'_, '_>,
    lock: &ObjectLock,
    modified_ms: u64,
    bypass_governance: bool,
) -> Step<()> {
    let time = tx.time.as_ref();
    let now_ms = time.map_or(tx.stamp_ms, |time| retention_time(time, lock, modified_ms));
    let detail = match lock.mode() {
        _ if !lock.is_retained(now_ms) => return Ok(()),
        RetentionMode::Governance if bypass_governance => return Ok(()),
        _ if time.is_some_and(|time| time.paused || !lock.is_retained(time.now_ms)) => {
            "its retention has not ended by the cluster time: see `lakeport admin clock status`"
        }
        RetentionMode::Governance => "its governance retention has not ended",
        _ => "its compliance retention has not ended",
    };
    Err(Stop::refused(Reason::ObjectLocked, detail))
}

pub(super) fn set(tx: &mut Tx<'_, '_>, c: &SetObjectLock) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let wanted = c.lock.unwrap_or_default();
    check_enabled(&bucket, Some(&wanted))?;
    let (slot, mut object) = versions::find_object(tx, &bucket, &c.key, &c.version_id)?;
    let lock = object.lock.get_or_insert_default();
    if wanted.legal_hold() == LegalHold::Unset {
        if wanted.mode != lock.mode || wanted.retain_until_ms < lock.retain_until_ms {
            check_retention(tx, lock, object.modified_ms, c.bypass_governance)?;
        }
        (lock.mode, lock.retain_until_ms) = (wanted.mode, wanted.retain_until_ms);
    } else {
        lock.legal_hold = wanted.legal_hold;
    }
    let committed = versions::committed(&bucket, &object);
    super::change_log::record_update(tx, &bucket, &c.key, &object);
    versions::rewrite(tx, bucket.id, &c.key, slot, object);
    Ok(Outcome::Committed(committed))
}
