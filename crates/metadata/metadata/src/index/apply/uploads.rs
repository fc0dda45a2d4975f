//! Multipart uploads: begin, find, abort.

use super::{Step, Stop, Tx, buckets, object_lock, part_sets, releasing, remembered, validate};
use crate::index::hosted;
use crate::index::keys::{self, UploadId};
use crate::index::rows::any_with_prefix;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{AbortUpload, ChecksumAlgorithm, CreateUpload, Done, Reason, Upload};

pub(super) const WHAT: &str = "upload row";

pub(super) fn create(tx: &mut Tx<'_, '_>, c: CreateUpload) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let id = validate::upload_id(&c.upload_id)?;
    let object = c.object.unwrap_or_default();
    if object.body.is_some() {
        return Err(Stop::invalid("an upload has no body yet"));
    }
    validate::record(&object)?;
    object_lock::check_enabled(&bucket, object.lock.as_ref())?;
    check_algorithm(c.checksum_algorithm, c.checksum_full_object)?;
    let key = keys::upload(bucket.id, &c.key, &id);
    if tx.exists(&key)? {
        return Ok(Outcome::Done(Done {}));
    }
    // Parts and sets are rows under the upload id alone, so an id serves one upload for ever.
    let completed = remembered::completion(bucket.id, &c.key, &id, &[]);
    let is_used = part_sets::exists(tx, &id)?
        || remembered::is_known(tx, &completed)?
        || releasing::is_under_way(tx, &id)?
        || any_with_prefix(tx.rows(), &keys::parts_of(&id))?;
    if is_used {
        return Err(Stop::invalid("this upload id was used before"));
    }
    let upload = Upload {
        key: c.key,
        upload_id: c.upload_id,
        created_ms: tx.stamp_ms,
        object: Some(object),
        checksum_algorithm: c.checksum_algorithm,
        checksum_full_object: c.checksum_full_object,
    };
    tx.put(key, &upload);
    Ok(Outcome::Done(Done {}))
}

/// SHA digests of parts do not combine into one of the whole.
fn check_algorithm(algorithm: i32, full_object: bool) -> Step<()> {
    let algorithm = ChecksumAlgorithm::try_from(algorithm)
        .map_err(|_| Stop::invalid("unknown checksum algorithm"))?;
    if full_object && matches!(algorithm, ChecksumAlgorithm::Sha1 | ChecksumAlgorithm::Sha256) {
        return Err(Stop::invalid("this algorithm has no full-object form"));
    }
    Ok(())
}

pub(super) fn find(tx: &Tx<'_, '_>, bucket_id: u64, key: &str, id: &UploadId) -> Step<Upload> {
    let row = keys::upload(bucket_id, key, id);
    tx.get::<Upload>(&row, WHAT)?.ok_or_else(no_such_upload)
}

pub(super) fn no_such_upload() -> Stop {
    Stop::refused(Reason::NoSuchUpload, "no such upload")
}

pub(super) fn abort(tx: &mut Tx<'_, '_>, c: &AbortUpload) -> Step<Outcome> {
    let head = buckets::existing(tx, c.bucket_id)?;
    if let Some(hosted) = hosted::read(tx.rows(), c.bucket_id)?.filter(|_| !head.sealed) {
        super::ranges::check_writable(&hosted, &c.key)?;
    }
    validate::key(&c.key)?;
    let id = validate::upload_id(&c.upload_id)?;
    find(tx, c.bucket_id, &c.key, &id)?;
    tx.delete(keys::upload(c.bucket_id, &c.key, &id));
    releasing::begin(tx, &id)?;
    Ok(Outcome::Done(Done {}))
}
