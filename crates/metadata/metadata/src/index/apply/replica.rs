//! A standby's side of replication: versions keep the commit order of the primary, so they may arrive in any order and
//! more than once.

use super::buckets::{self, Bucket};
use super::{Step, Stop, Tx, contents, object_lock, quota, retained, validate, versions, window};
use crate::index::hosted;
use crate::index::keys::{self, table};
use crate::index::limits::INITIAL_RANGE_EPOCH;
use crate::index::rows::{self, VersionSlot};
use crate::index::version_id::VersionId;
use crate::index::version_row::VersionRow;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::replicate_change::Kind;
use lakeport_proto::index::{
    BucketRow, Committed, Done, GroupRole, ObjectVersion, Reason, ReplicateBucket, ReplicateChange,
};
use lakeport_types::BucketName;

pub(super) fn set_role(tx: &mut Tx<'_, '_>, wanted: GroupRole) -> Outcome {
    let role = tx.group.role.get_or_insert_default();
    if wanted.revision > role.revision {
        *role = GroupRole { session: wanted.session.max(role.session), ..wanted };
        tx.group.last_order = tx.group.last_order.max(wanted.last_order);
    }
    Outcome::Done(Done {})
}

/// Refuses a change by anything but replication on a standby. The store's own buckets are not replicated.
pub(super) fn check_writable(tx: &Tx<'_, '_>, bucket: &str) -> Step<()> {
    let is_read_only = tx.group.role.is_some_and(|role| role.is_read_only);
    if is_read_only && !tx.is_replica() && !BucketName::is_internal(bucket) {
        Err(Stop::refused(Reason::ReadOnly, ""))
    } else {
        Ok(())
    }
}

/// Refuses a request that was delayed past a later session: it could bring back a version that this one removed.
pub(super) fn enter_session(tx: &mut Tx<'_, '_>, session: u64) -> Step<()> {
    match &mut tx.group.role {
        Some(role) if role.is_read_only && session >= role.session => {
            role.session = session;
            Ok(())
        }
        _ => Err(Stop::refused(Reason::StaleSession, "")),
    }
}

pub(super) fn bucket(tx: &mut Tx<'_, '_>, c: ReplicateBucket) -> Step<Outcome> {
    enter_session(tx, c.session)?;
    let mut wanted = c.bucket.unwrap_or_default();
    let bucket_id = wanted.bucket_id;
    let mut settings = wanted.settings.take().unwrap_or_default();
    settings.is_counted = true;
    buckets::check_details(&settings)?;
    let mut there = rows::bucket_head(tx.rows(), bucket_id)?;
    let period_ms = there.as_ref().map_or(0, BucketRow::recovery_period_ms);
    let is_back = there.as_ref().is_some_and(BucketRow::is_deleted);
    if let Some(head) = there.as_mut().filter(|_| is_back) {
        window::unhide(tx, head);
    }
    wanted.window = there.as_ref().and_then(|head| head.window.clone());
    let mut head = match there {
        Some(head) if head.sealed => return Err(buckets::no_such_bucket(bucket_id)),
        Some(head) => {
            let head = rows::whole_bucket(tx.rows(), head)?;
            if !is_back
                && head.settings.as_ref() == Some(&settings)
                && head.created_ms == wanted.created_ms
            {
                return Ok(Outcome::Bucket(head));
            }
            let has_ranges = hosted::read(tx.rows(), bucket_id)?.is_some();
            BucketRow {
                range_epoch: head.range_epoch + u64::from(has_ranges),
                revision: head.revision + 1,
                ..wanted
            }
        }
        None => {
            // A former primary may have deleted a bucket that its successor still has.
            tx.delete(keys::of_bucket(table::DROPPED_BUCKET, bucket_id));
            BucketRow { range_epoch: INITIAL_RANGE_EPOCH, revision: 1, ..wanted }
        }
    };
    quota::follow(tx, bucket_id, &settings)?;
    window::follow(tx, &mut head, period_ms, &settings);
    Ok(Outcome::Bucket(buckets::store(tx, head, settings)))
}

pub(super) fn change(tx: &mut Tx<'_, '_>, c: ReplicateChange) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    match c.kind.filter(|_| tx.is_replica()) {
        Some(Kind::Marker(marker)) if marker.delete_marker && marker.body.is_none() => {
            put(tx, &bucket, &c.key, marker)?;
        }
        Some(Kind::Update(wanted)) if wanted.removed_ms != 0 => {
            retained::update_replica(tx, &bucket, &c.key, wanted)?;
        }
        Some(Kind::Release(order)) => {
            retained::release(tx, &bucket, &c.key, order)?;
        }
        Some(Kind::Update(wanted)) => {
            if let Some((slot, row)) =
                rows::version_of_order(tx.rows(), bucket.id, &c.key, wanted.commit_order)?
            {
                update(tx, &bucket, &c.key, slot, row.full()?, wanted);
            }
        }
        Some(Kind::Remove(order)) => {
            if let Some((slot, row)) = rows::version_of_order(tx.rows(), bucket.id, &c.key, order)?
            {
                object_lock::check_compliance(tx, &row.summary()?)?;
                versions::remove(tx, &bucket, &c.key, slot, &row)?;
            } else {
                window::correct_removal(tx, &bucket, &c.key, order)?;
            }
        }
        _ => return Err(Stop::invalid("not a change of a replica")),
    }
    Ok(Outcome::Done(Done {}))
}

/// Stores a version, whose bytes are held already, at its place among those of the key.
pub(super) fn put(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    mut object: ObjectVersion,
) -> Step<Committed> {
    let order = object.commit_order;
    let committed = versions::committed(bucket, &object);
    tx.group.last_order = tx.group.last_order.max(order);
    if object.removed_ms != 0 {
        retained::put_replica(tx, bucket, key, object)?;
        return Ok(committed);
    }
    let mut current = rows::current(tx.rows(), bucket.id, key)?;
    if current.is_none() {
        return versions::put_newest(tx, bucket, key, object, None);
    }
    if let Some((slot, row)) = rows::version_of_order(tx.rows(), bucket.id, key, order)? {
        let mut there = row.full()?;
        if may_rewrite(tx, &there, &object) {
            quota::count_version(tx, bucket, key, -1, &there)?;
            quota::count_version(tx, bucket, key, 1, &object)?;
            versions::count_log_change(tx, bucket.id, key, false)?;
            versions::release_body(tx, there.body.take())?;
            there = ObjectVersion {
                lock: there.lock,
                modified_ms: there.modified_ms,
                ..object.clone()
            };
            if slot == VersionSlot::Current {
                let before = row.raw();
                let after = VersionRow::encode(there.clone());
                let row_key = keys::current(bucket.id, key);
                contents::update_index(tx, &row_key, Some(&before), Some(&after))?;
            }
        } else {
            versions::release_body(tx, object.body.take())?;
        }
        update(tx, bucket, key, slot, there, object);
        return Ok(committed);
    }
    if object.is_null_version
        && let Some((slot, row)) = rows::version(tx.rows(), bucket.id, key, VersionId::Null)?
    {
        let there = row.summary()?;
        window::estimate_removal(tx, &there, &object);
        let is_forced = tx.origin.as_ref().is_some_and(|origin| origin.replaces_null);
        if there.commit_order > order && !is_forced
            || object_lock::check_compliance(tx, &there).is_err()
        {
            window::keep_overtaken(tx, bucket, key, &object, &there)?;
            versions::release_body(tx, object.body)?;
            return Ok(committed);
        }
        if slot == VersionSlot::Current
            && (there.commit_order < order
                || !rows::any_with_prefix(tx.rows(), &keys::older_of(bucket.id, key))?)
        {
            return versions::put_newest(tx, bucket, key, object, Some(&row));
        }
        versions::remove(tx, bucket, key, slot, &row)?;
        current = rows::current(tx.rows(), bucket.id, key)?;
    }
    match current {
        Some(row) if row.summary()?.commit_order > order => {
            versions::put_older(tx, bucket, key, object)
        }
        current => versions::put_newest(tx, bucket, key, object, current.as_ref()),
    }
}

/// Whether a version takes the record and bytes that the primary sends as a repair. One under a compliance retention
/// keeps its content.
fn may_rewrite(tx: &Tx<'_, '_>, there: &ObjectVersion, wanted: &ObjectVersion) -> bool {
    let is_same =
        (there.size, &there.etag, there.crc64nvme) == (wanted.size, &wanted.etag, wanted.crc64nvme);
    tx.origin.as_ref().is_some_and(|origin| origin.replaces_version)
        && (there.delete_marker, there.is_null_version)
            == (wanted.delete_marker, wanted.is_null_version)
        && (is_same || object_lock::check_compliance(tx, there).is_ok())
}

/// Takes over what can change of a version. A compliance retention is never weakened, whatever the primary sends.
fn update(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    slot: VersionSlot,
    there: ObjectVersion,
    wanted: ObjectVersion,
) {
    let mut lock = wanted.lock;
    if let Some(kept) = there.lock.filter(|_| object_lock::check_compliance(tx, &there).is_err()) {
        let lock = lock.get_or_insert_default();
        if lock.mode != kept.mode || lock.retain_until_ms < kept.retain_until_ms {
            (lock.mode, lock.retain_until_ms) = (kept.mode, kept.retain_until_ms);
        }
    }
    let object =
        ObjectVersion { tags: wanted.tags, modified_ms: wanted.modified_ms, lock, ..there };
    versions::rewrite(tx, bucket.id, key, slot, object);
}
