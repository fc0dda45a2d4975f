//! Parts of an upload under way. A part uploaded again replaces the one of its number, whose bytes
//! become garbage in the same entry.

use super::{Step, Stop, Tx, buckets, copy_version, references, uploads, validate, versions};
use crate::index::keys::{self, UploadId};
use crate::index::moved_rows;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{CommitPart, Committed, CopyPart, Part, Upload, body, part};

pub(super) const WHAT: &str = "part row";

pub(super) fn commit(tx: &mut Tx<'_, '_>, c: CommitPart) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let id = validate::upload_id(&c.upload_id)?;
    let part = c.part.unwrap_or_default();
    let number = validate::part_number(part.number)?;
    let write = validate::new_part(tx, &part)?;
    if is_encrypted(&uploads::find(tx, bucket.id, &c.key, &id)?) == part.salt.is_empty() {
        return Err(Stop::invalid("a part is encrypted exactly if its upload is"));
    }
    let before: Option<Part> = tx.get(&keys::part(&id, number), WHAT)?;
    if let (Some(write), Some(part::Body::Striped(striped))) = (write, &part.body) {
        if references::is_known(tx, &write)? {
            return match before {
                Some(before) if before.body == part.body => Ok(told(&before, true)),
                _ => Err(Stop::invalid(format!("write {write} was committed before"))),
            };
        }
        tx.check_fence(&write, striped)?;
        references::create(tx, striped)?;
    }
    store(tx, bucket.id, &c.key, &id, number, part, before)
}

pub(super) fn copy(tx: &mut Tx<'_, '_>, c: CopyPart) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let id = validate::upload_id(&c.upload_id)?;
    let mut part = c.part.unwrap_or_default();
    let number = validate::part_number(part.number)?;
    if part.body.is_some() {
        return Err(Stop::invalid("a copy has the body of its source"));
    }
    validate::part_record(&part)?;
    let upload = uploads::find(tx, bucket.id, &c.key, &id)?;
    let source =
        copy_version::source(tx, c.source_bucket_id, &c.source_key, c.source_commit_order)?;
    if is_encrypted(&upload) || source.encryption.is_some() {
        return Err(Stop::invalid("an encrypted part is copied by its bytes"));
    }
    let kind = versions::kind(source.body)?;
    part.body = match &kind {
        body::Kind::Inline(bytes) => Some(part::Body::Inline(bytes.clone())),
        body::Kind::Striped(striped) => Some(part::Body::Striped(striped.clone())),
        body::Kind::Multipart(_) => {
            return Err(Stop::invalid("a multipart source is copied by its bytes"));
        }
    };
    part.size = source.size;
    part.crc64nvme = source.crc64nvme;
    part.has_crc64nvme = source.has_crc64nvme;
    if part.etag.is_empty() {
        part.etag = source.etag;
    }
    if part.checksums.is_empty() {
        part.checksums = source.checksums;
        part.checksums.retain(|c| c.composite_parts == 0);
    }
    let before: Option<Part> = tx.get(&keys::part(&id, number), WHAT)?;
    versions::hold(tx, &kind)?;
    store(tx, bucket.id, &c.key, &id, number, part, before)
}

pub(super) fn is_encrypted(upload: &Upload) -> bool {
    upload.object.as_ref().is_some_and(|object| object.encryption.is_some())
}

/// Writes a part whose bytes are held already, and lets go of the one it replaces.
pub(super) fn store(
    tx: &mut Tx<'_, '_>,
    bucket_id: u64,
    key: &str,
    id: &UploadId,
    number: u16,
    mut part: Part,
    before: Option<Part>,
) -> Step<Outcome> {
    if let Some(part::Body::Striped(write)) = before.and_then(|before| before.body) {
        references::release(tx, &write)?;
    }
    part.modified_ms = tx.stamp_ms;
    part.start = 0;
    tx.touch(|| moved_rows::part_key(&keys::upload(bucket_id, key, id), number));
    tx.put(keys::part(id, number), &part);
    Ok(told(&part, false))
}

fn told(part: &Part, replayed: bool) -> Outcome {
    Outcome::Committed(Committed {
        etag: part.etag.clone(),
        modified_ms: part.modified_ms,
        size: part.size,
        replayed,
        checksums: part.checksums.clone(),
        ..Committed::default()
    })
}
