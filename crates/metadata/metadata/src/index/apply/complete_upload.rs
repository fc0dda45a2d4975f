use super::{
    Step, Stop, Tx, buckets, checksums, part_sets, precondition, quota, releasing, remembered,
    uploads, validate, versions,
};
use crate::ApplyError;
use crate::index::keys::{self, UploadId};
use crate::index::limits::{COMPLETED_TTL_MS, MAX_ADOPTED_INLINE_BYTES, MAX_PARTS};
use crate::index::rows::{self, scan_prefix};
use bytes::Bytes;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{
    Body, CompleteUpload, Multipart, NamedPart, ObjectVersion, Part, Reason, Upload, body, part,
};
use prost::Message;
use std::cmp::Ordering;

/// Makes an object of the named parts; the others become garbage.
///
/// The same Complete again (same upload, same parts) gets the outcome of the first, for
/// [`COMPLETED_TTL_MS`]. A Complete that is refused leaves the upload as it was.
pub(super) fn apply(tx: &mut Tx<'_, '_>, c: CompleteUpload) -> Step<Outcome> {
    let bucket = buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    validate::key(&c.key)?;
    let id = validate::upload_id(&c.upload_id)?;
    let token = remembered::completion(bucket.id, &c.key, &id, &c.parts);
    if let Some(first) = remembered::find(tx, &token)? {
        return Ok(first);
    }
    let upload = uploads::find(tx, bucket.id, &c.key, &id)?;
    check_named(&c.parts)?;
    if !c.nonce.is_empty() && c.nonce.len() != 8 {
        return Err(Stop::invalid("a version nonce has 8 bytes"));
    }
    versions::check_nonce(tx, &bucket, &c.nonce)?;

    let (parts, has_others) = choose(tx, &id, &c.parts)?;
    let original = upload.object.as_ref().filter(|_| tx.is_replica()).cloned();
    let mut object = assemble(&c, upload, &parts)?;
    if let Some(original) = original {
        object = ObjectVersion { body: object.body, ..original };
    }
    let current = rows::current(tx.rows(), bucket.id, &c.key)?;
    let live = versions::live(current.as_ref())?;
    precondition::check(c.precondition.as_ref(), live.as_ref())?;
    quota::check(tx, &bucket, object.size, live.as_ref())?;

    adopt(tx, &id, &parts)?;
    if has_others {
        releasing::begin(tx, &id)?;
    }
    tx.delete(keys::upload(bucket.id, &c.key, &id));
    let committed = versions::put(tx, &bucket, &c.key, object, current)?;
    let outcome = Outcome::Committed(committed);
    remembered::remember(tx, &token, &outcome, COMPLETED_TTL_MS)?;
    Ok(outcome)
}

fn check_named(named: &[NamedPart]) -> Step<()> {
    if named.len() > MAX_PARTS {
        return Err(Stop::refused(
            Reason::TooManyParts,
            format!("an upload has at most {MAX_PARTS} parts"),
        ));
    }
    if named.is_empty() {
        return Err(Stop::refused(Reason::InvalidPart, "no part is named"));
    }
    if !named.is_sorted_by(|a, b| a.number < b.number) {
        return Err(Stop::refused(Reason::InvalidPartOrder, "part numbers must rise"));
    }
    Ok(())
}

/// The uploaded parts that were named, in order, and whether there are others. Reads no further than
/// the last one named.
fn choose(tx: &Tx<'_, '_>, id: &UploadId, named: &[NamedPart]) -> Step<(Vec<Part>, bool)> {
    let mut parts = Vec::with_capacity(named.len());
    let mut has_others = false;
    let mut wanted = named.iter().peekable();
    for row in scan_prefix(tx.rows(), &keys::parts_of(id)) {
        let (key, value) = row?;
        let Some(next) = wanted.peek() else {
            has_others = true;
            break;
        };
        let part = Part::decode(value).map_err(|_| ApplyError::corrupt_row("part row", &key))?;
        match part.number.cmp(&next.number) {
            Ordering::Less => has_others = true,
            Ordering::Greater => break,
            Ordering::Equal => {
                let is_same =
                    part.etag == next.etag && checksums::part_agrees(&part, &next.checksums);
                if !is_same {
                    break;
                }
                parts.push(part);
                wanted.next();
            }
        }
    }
    match wanted.next() {
        None => Ok((parts, has_others)),
        Some(missing) => Err(Stop::refused(
            Reason::InvalidPart,
            format!("part {} is not what was uploaded", missing.number),
        )),
    }
}

/// The object's record, checked against what the client expects of it.
fn assemble(c: &CompleteUpload, upload: Upload, parts: &[Part]) -> Step<ObjectVersion> {
    let (_, but_last) = parts.split_last().ok_or_else(uploads::no_such_upload)?;
    if but_last.iter().any(|part| part.size < c.min_part_bytes) {
        return Err(Stop::refused(
            Reason::EntityTooSmall,
            format!("a part other than the last has less than {} bytes", c.min_part_bytes),
        ));
    }
    let inline_bytes: usize = parts.iter().map(inline_len).sum();
    if inline_bytes > MAX_ADOPTED_INLINE_BYTES {
        return Err(Stop::refused(Reason::EntityTooSmall, "too many tiny parts"));
    }
    let size = parts.iter().try_fold(0u64, |sum, part| sum.checked_add(part.size));
    let size = size.ok_or_else(|| Stop::invalid("the parts are larger than any object"))?;
    if c.has_expected_size && c.expected_size != size {
        return Err(Stop::refused(Reason::SizeMismatch, format!("the parts have {size} bytes")));
    }
    let computed = checksums::of_object(&upload, parts)?;
    if let Some(expected) = &c.expected_checksum {
        checksums::check_expected(expected, &computed, parts)?;
    }
    let crc64nvme = checksums::crc64nvme(parts);
    Ok(ObjectVersion {
        nonce: c.nonce.clone(),
        size,
        etag: checksums::etag(parts),
        checksums: computed,
        crc64nvme: crc64nvme.unwrap_or_default(),
        has_crc64nvme: crc64nvme.is_some(),
        body: Some(Body {
            kind: Some(body::Kind::Multipart(Multipart {
                upload_id: c.upload_id.clone(),
                n_parts: u32::try_from(parts.len()).unwrap_or(u32::MAX),
                home: None,
            })),
        }),
        ..upload.object.unwrap_or_default()
    })
}

fn inline_len(part: &Part) -> usize {
    match &part.body {
        Some(part::Body::Inline(bytes)) => Bytes::len(bytes),
        _ => 0,
    }
}

/// Moves the parts from the upload to a set of their own, with their place in the object.
fn adopt(tx: &mut Tx<'_, '_>, id: &UploadId, parts: &[Part]) -> Step<()> {
    let mut start = 0u64;
    for part in parts {
        let number = validate::part_number(part.number)?;
        let end = start.saturating_add(part.size);
        let adopted = Part { start, ..part.clone() };
        tx.delete(keys::part(id, number));
        tx.put(keys::adopted(id, end, number), &adopted);
        start = end;
    }
    part_sets::create(tx, id, u32::try_from(parts.len()).unwrap_or(u32::MAX));
    Ok(())
}
