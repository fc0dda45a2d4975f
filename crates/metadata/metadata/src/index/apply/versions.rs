//! The versions of a key: what S3's three versioning states make of a write, and of a removal.
//!
//! A key's newest version is its *current* row; all others are *older* rows. A key has older rows
//! only while it has a current one. At most one version is the null version; when it lies among the
//! older rows, a pointer row names its commit order.

use super::buckets::Bucket;
use super::change_log::{self, Removal};
use super::{
    Step, Stop, Tx, contents, contradiction, holds, object_lock, origin, part_sets, quota,
    references, replica, retained, window,
};
use crate::ApplyError;
use crate::index::delta_logs;
use crate::index::keys::{self, UPLOAD_ID_LEN};
use crate::index::rows::{self, VersionSlot, scan_prefix};
use crate::index::version_id::VersionId;
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_proto::index::{Body, Committed, Multipart, ObjectVersion, Reason, Versioning, body};

/// The live object of a current row, without its body; a delete marker is none.
pub(super) fn live(current: Option<&VersionRow>) -> Step<Option<ObjectVersion>> {
    match current {
        Some(row) if !row.is_delete_marker() => Ok(Some(row.summary()?)),
        _ => Ok(None),
    }
}

/// The version with this id, or the current one if it is empty. A delete marker is refused.
pub(super) fn find_object(
    tx: &Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    version_id: &str,
) -> Step<(VersionSlot, ObjectVersion)> {
    let (found, missing) = if version_id.is_empty() {
        let row = rows::current(tx.rows(), bucket.id, key)?;
        let live = row.filter(|row| !row.is_delete_marker());
        (live.map(|row| (VersionSlot::Current, row)), Reason::NoSuchKey)
    } else {
        let row =
            VersionId::parse(version_id).map(|id| rows::version(tx.rows(), bucket.id, key, id));
        (row.transpose()?.flatten(), Reason::NoSuchVersion)
    };
    match found {
        None => Err(Stop::refused(missing, version_id)),
        Some((_, row)) if row.is_delete_marker() => {
            Err(Stop::refused(Reason::MethodNotAllowed, "it is a delete marker"))
        }
        Some((slot, row)) => Ok((slot, row.full()?)),
    }
}

/// Refuses a record that could not be named if it became a version.
pub(super) fn check_nonce(tx: &Tx<'_, '_>, bucket: &Bucket, nonce: &[u8]) -> Step<()> {
    if bucket.versioning == Versioning::Enabled && nonce.len() != 8 && !tx.is_replica() {
        return Err(Stop::invalid("a version needs a nonce of 8 bytes"));
    }
    Ok(())
}

/// Makes `object` (whose bytes are held already) the newest version of the key.
///
/// `current` is the row that is the newest until now.
pub(super) fn put(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    mut object: ObjectVersion,
    current: Option<VersionRow>,
) -> Step<Committed> {
    if !tx.records_contents {
        object.contents.clear();
    }
    if tx.is_replica() {
        return replica::put(tx, bucket, key, object);
    }
    object.modified_ms = tx.stamp_ms;
    object.is_null_version = bucket.versioning != Versioning::Enabled;
    object.imported_id = Bytes::new();
    object.removed_ms = 0;
    object.is_removal_estimated = false;
    match tx.origin.clone() {
        None => object_lock::apply_default(bucket, &mut object),
        Some(origin) => {
            if let Some(there) = origin::import(tx, bucket, key, origin, &mut object)? {
                release_body(tx, object.body)?;
                return Ok(Committed { replayed: true, ..committed(bucket, &there) });
            }
        }
    }
    if let Some(row) = current.as_ref().filter(|row| tx.keeps_time && !row.is_delete_marker()) {
        let old = row.full()?;
        let content = |one: &ObjectVersion| (one.size, one.has_crc64nvme, one.crc64nvme);
        if old.has_crc64nvme && content(&old) == content(&object) {
            object.modified_ms = old.modified_ms;
        }
    }
    object.commit_order = tx.next_order();
    object.sequence = object.commit_order;
    if object.is_null_version {
        object.sequence = 0;
        object.nonce = Bytes::new();
    }
    if tx.records_contents && !object.delete_marker {
        object.contents = contents::of_new(tx, bucket, key, &object, current.as_ref())?;
        if tx.keeps_checksum {
            contents::forget_checksums(
                tx,
                &keys::versions_in(keys::table::CHECKSUM, bucket.id, key),
            )?;
        }
    }
    change_log::record_new(tx, bucket, key, &object);
    put_newest(tx, bucket, key, object, current.as_ref())
}

/// Stores a complete record as the newest version of the key.
pub(super) fn put_newest(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    object: ObjectVersion,
    current: Option<&VersionRow>,
) -> Step<Committed> {
    if let Some(row) = current {
        retained::retain(tx, bucket, key, row)?;
        if object.delete_marker {
            contents::keep_checksum(tx, bucket, key, row)?;
        }
    }
    let was_live = current.is_some_and(|row| !row.is_delete_marker());
    if was_live {
        count_log_change(tx, bucket.id, key, object.delete_marker)?;
    }
    if object.is_null_version {
        replace_null(tx, bucket, key, current)?;
    } else if let Some(row) = current {
        demote(tx, bucket.id, key, row)?;
    }
    count_new(tx, bucket, key, &object)?;
    quota::count_current(tx, bucket, key, was_live, !object.delete_marker)?;
    let committed = committed(bucket, &object);
    set_current(tx, bucket.id, key, current, Some(VersionRow::encode(object)))?;
    Ok(committed)
}

/// Writes or removes the current row of a key, which was `before`.
fn set_current(
    tx: &mut Tx<'_, '_>,
    bucket_id: u64,
    key: &str,
    before: Option<&VersionRow>,
    after: Option<Bytes>,
) -> Step<()> {
    let row_key = keys::current(bucket_id, key);
    contents::update_index(tx, &row_key, before.map(VersionRow::raw).as_ref(), after.as_ref())?;
    match after {
        Some(value) => tx.put_raw(row_key, value),
        None => tx.delete(row_key),
    }
    Ok(())
}

/// Stores a complete record behind the newest version of the key. If it is the null version, the key has no other.
pub(super) fn put_older(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    object: ObjectVersion,
) -> Step<Committed> {
    count_new(tx, bucket, key, &object)?;
    let committed = committed(bucket, &object);
    let row = VersionRow::parse(VersionRow::encode(object), key.as_bytes())?;
    demote(tx, bucket.id, key, &row)?;
    Ok(committed)
}

fn count_new(tx: &mut Tx<'_, '_>, bucket: &Bucket, key: &str, object: &ObjectVersion) -> Step<()> {
    tx.group.n_objects += u64::from(!object.delete_marker);
    quota::count_version(tx, bucket, key, 1, object)
}

/// Counts that the current object of a key is deleted or replaced, if it is a file of a Delta log.
pub(super) fn count_log_change(
    tx: &mut Tx<'_, '_>,
    bucket_id: u64,
    key: &str,
    is_delete: bool,
) -> Step<()> {
    // Only commands from feature level 11 on have a time.
    let Some(folder) = delta_logs::log_of_file(key).filter(|_| tx.time.is_some()) else {
        return Ok(());
    };
    let row_key = delta_logs::row_key(bucket_id, folder);
    let mut revision = delta_logs::read(tx.rows(), &row_key)?;
    if is_delete {
        revision.deletes += 1
    } else {
        revision.overwrites += 1
    }
    tx.put(row_key, &revision);
    Ok(())
}

pub(super) fn committed(bucket: &Bucket, object: &ObjectVersion) -> Committed {
    Committed {
        version_id: display_id(bucket, object),
        etag: object.etag.clone(),
        modified_ms: object.modified_ms,
        size: object.size,
        replayed: false,
        checksums: object.checksums.clone(),
        commit_order: object.commit_order,
        encryption: object.encryption.clone(),
    }
}

/// The version id told to the client: none where the bucket was never versioned.
pub(super) fn display_id(bucket: &Bucket, object: &ObjectVersion) -> String {
    match bucket.versioning {
        Versioning::Unversioned => String::new(),
        Versioning::Enabled | Versioning::Suspended => VersionId::of(object).to_string(),
    }
}

/// Removes the null version of a key, wherever it lies; what is current and another version becomes
/// an older one.
fn replace_null(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    current: Option<&VersionRow>,
) -> Step<()> {
    let Some(row) = current else { return Ok(()) };
    if row.is_null_version() {
        return release(tx, bucket, key, row);
    }
    demote(tx, bucket.id, key, row)?;
    if let Some(order) = rows::null_among_older(tx.rows(), bucket.id, key)? {
        let Some(null) = rows::older(tx.rows(), bucket.id, key, order)? else {
            let row_key = keys::null_among_older(bucket.id, key);
            return Err(contradiction("pointer to no null version", &row_key));
        };
        remove_older(tx, bucket, key, order, &null)?;
    }
    Ok(())
}

/// Makes the current row an older one.
fn demote(tx: &mut Tx<'_, '_>, bucket_id: u64, key: &str, row: &VersionRow) -> Step<()> {
    let order = row.summary()?.commit_order;
    tx.put_raw(keys::older(bucket_id, key, order), row.raw());
    if row.is_null_version() {
        let pointer = order.to_be_bytes().to_vec();
        tx.put_raw(keys::null_among_older(bucket_id, key), pointer);
    }
    Ok(())
}

/// Removes one version for good. When it was the newest, the next one takes its place.
pub(super) fn remove(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    slot: VersionSlot,
    row: &VersionRow,
) -> Step<()> {
    match slot {
        VersionSlot::Older(order) => remove_older(tx, bucket, key, order, row),
        VersionSlot::Current => {
            retained::retain(tx, bucket, key, row)?;
            let is_live = promote(tx, bucket.id, key, row)?;
            if !is_live {
                contents::keep_checksum(tx, bucket, key, row)?;
            }
            tx.cause.is_undelete = is_live && row.is_delete_marker();
            quota::count_current(tx, bucket, key, !row.is_delete_marker(), is_live)?;
            release(tx, bucket, key, row)
        }
    }
}

/// Removes the only version that a key of a never versioned bucket has.
pub(super) fn remove_only(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    row: &VersionRow,
) -> Step<()> {
    retained::retain(tx, bucket, key, row)?;
    contents::keep_checksum(tx, bucket, key, row)?;
    count_log_change(tx, bucket.id, key, true)?;
    set_current(tx, bucket.id, key, Some(row), None)?;
    quota::count_current(tx, bucket, key, !row.is_delete_marker(), false)?;
    release(tx, bucket, key, row)
}

fn remove_older(
    tx: &mut Tx<'_, '_>,
    bucket: &Bucket,
    key: &str,
    order: u64,
    row: &VersionRow,
) -> Step<()> {
    tx.delete(keys::older(bucket.id, key, order));
    if row.is_null_version() {
        tx.delete(keys::null_among_older(bucket.id, key));
    }
    release(tx, bucket, key, row)
}

/// Replaces the current row by the newest of the older ones. Returns whether that is an object.
fn promote(tx: &mut Tx<'_, '_>, bucket_id: u64, key: &str, current: &VersionRow) -> Step<bool> {
    let next = scan_prefix(tx.rows(), &keys::older_of(bucket_id, key)).next().transpose()?;
    count_log_change(tx, bucket_id, key, next.is_none())?;
    let Some((row_key, raw)) = next else {
        set_current(tx, bucket_id, key, Some(current), None)?;
        return Ok(false);
    };
    let row = VersionRow::parse(raw, &row_key)?;
    if row.is_null_version() {
        tx.delete(keys::null_among_older(bucket_id, key));
    }
    tx.delete(row_key.to_vec());
    set_current(tx, bucket_id, key, Some(current), Some(row.raw()))?;
    Ok(!row.is_delete_marker())
}

pub(super) fn rewrite(
    tx: &mut Tx<'_, '_>,
    bucket_id: u64,
    key: &str,
    slot: VersionSlot,
    object: ObjectVersion,
) {
    let row_key = match slot {
        VersionSlot::Current => keys::current(bucket_id, key),
        VersionSlot::Older(order) => keys::older(bucket_id, key, order),
    };
    tx.put_raw(row_key, VersionRow::encode(object));
}

/// Lets go of what a removed version held.
fn release(tx: &mut Tx<'_, '_>, bucket: &Bucket, key: &str, row: &VersionRow) -> Step<()> {
    let version = row.summary()?;
    tx.group.n_objects = tx.group.n_objects.saturating_sub((!version.delete_marker).into());
    quota::count_version(tx, bucket, key, -1, &version)?;
    window::keep(tx, bucket, key, row)?;
    match change_log::record_removal(tx, bucket, key, &version, row) {
        Removal::Unreplicated => Ok(()),
        Removal::Final => release_body(tx, row.body()?),
    }
}

/// Takes a holder from the bytes of a body. A delete marker has none.
pub(super) fn release_body(tx: &mut Tx<'_, '_>, body: Option<Body>) -> Step<()> {
    if body.is_none() {
        return Ok(());
    }
    match kind(body)? {
        body::Kind::Inline(_) => Ok(()),
        body::Kind::Striped(write) => references::release(tx, &write),
        body::Kind::Multipart(parts) => match parts.home.filter(|home| *home != tx.home.0) {
            Some(home) => holds::release_foreign(tx, &parts.upload_id, home),
            None => part_sets::release(tx, &set_of(&parts)?),
        },
    }
}

/// Adds a holder to the bytes of a body.
pub(super) fn hold(tx: &mut Tx<'_, '_>, body: &body::Kind) -> Step<()> {
    match body {
        body::Kind::Inline(_) => Ok(()),
        body::Kind::Striped(write) => references::hold(tx, write),
        body::Kind::Multipart(parts) => match parts.home.filter(|home| *home != tx.home.0) {
            Some(_) => holds::hold_foreign(tx, &parts.upload_id),
            None => part_sets::hold(tx, &set_of(parts)?),
        },
    }
}

/// The body of a stored object: it has one.
pub(super) fn kind(body: Option<Body>) -> Step<body::Kind> {
    body.and_then(|b| b.kind).ok_or(Stop::Failed(ApplyError::corrupt_message("body of an object")))
}

/// The set of adopted parts that a multipart object points to.
pub(super) fn set_of(parts: &Multipart) -> Step<[u8; UPLOAD_ID_LEN]> {
    parts
        .upload_id
        .as_ref()
        .try_into()
        .map_err(|_| Stop::Failed(ApplyError::corrupt_message("upload id of an object")))
}
