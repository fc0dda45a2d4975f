//! GetObjectAttributes.

use crate::answers::PlainEtag;
use crate::api::Operations;
use crate::convert::checksums::{fill_checksums, kind};
use crate::convert::{etag, names, signed, sse, timestamp};
use crate::error::from_engine;
use crate::ops::buckets::handle;
use lakeport_object::{Attributes, AttributesRequest, PartEntry, check_customer_key};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// Parts of an answer when the client names no number (S3).
const PARTS_MAX: u32 = 1_000;

/// What can be asked for.
const KNOWN: [&str; 5] = [
    ObjectAttributes::CHECKSUM,
    ObjectAttributes::ETAG,
    ObjectAttributes::OBJECT_PARTS,
    ObjectAttributes::OBJECT_SIZE,
    ObjectAttributes::STORAGE_CLASS,
];

pub(crate) async fn run(
    api: &Operations,
    req: S3Request<GetObjectAttributesInput>,
) -> S3Result<S3Response<GetObjectAttributesOutput>> {
    let input = req.input;
    // One header with commas, or several headers.
    let requested: Vec<&str> = input
        .object_attributes
        .iter()
        .flat_map(|list| list.as_str().split(','))
        .map(str::trim)
        .collect();
    if requested.iter().any(|name| !KNOWN.contains(name)) {
        return Err(s3_error!(InvalidArgument, "Invalid attribute name specified."));
    }
    let wants = |name: &str| requested.contains(&name);
    if input.object_attributes.is_empty() {
        return Err(s3_error!(
            InvalidArgument,
            "x-amz-object-attributes must name at least one attribute"
        ));
    }
    let bucket = handle(api, &input.bucket).await?;
    let marker = input.part_number_marker.unwrap_or(0);
    let max_parts = match input.max_parts {
        None => PARTS_MAX,
        Some(n) => u32::try_from(n)
            .map(|n| n.min(PARTS_MAX))
            .map_err(|_| s3_error!(InvalidArgument, "max-parts is negative"))?,
    };
    let wants_parts = wants(ObjectAttributes::OBJECT_PARTS);
    let request = AttributesRequest {
        bucket: &bucket,
        key: names::key(&input.key)?,
        version_id: names::version(input.version_id.as_ref()),
        parts_after: u32::try_from(marker)
            .map_err(|_| s3_error!(InvalidArgument, "part-number-marker is negative"))?,
        max_parts: if wants_parts { max_parts } else { 0 },
    };
    let found = api.engine.attributes(&request).await.map_err(from_engine)?;
    let info = &found.info;
    check_customer_key(info.encryption.as_ref(), sse::of_read(&req.headers)?.as_ref())
        .map_err(from_engine)?;
    let mut checksum = Checksum { checksum_type: kind(&info.checksums), ..Checksum::default() };
    fill_checksums!(checksum, &info.checksums);
    let is_versioned =
        !info.is_null_version || bucket.versioning != lakeport_object::Versioning::Unversioned;
    let storage_class = match info.storage_class.as_str() {
        "" => StorageClass::STANDARD.to_owned(),
        class => class.to_owned(),
    };
    let mut answer = S3Response::new(GetObjectAttributesOutput {
        checksum: (wants(ObjectAttributes::CHECKSUM) && !info.checksums.is_empty())
            .then_some(checksum),
        e_tag: wants(ObjectAttributes::ETAG).then(|| etag(&info.etag)),
        last_modified: Some(timestamp(info.modified)),
        object_parts: info
            .n_parts
            .filter(|_| wants_parts)
            .map(|n_parts| parts(&found, n_parts, marker, max_parts)),
        object_size: wants(ObjectAttributes::OBJECT_SIZE).then(|| signed(info.size)),
        storage_class: wants(ObjectAttributes::STORAGE_CLASS)
            .then(|| StorageClass::from(storage_class)),
        version_id: is_versioned.then(|| info.version_id.clone()),
        ..GetObjectAttributesOutput::default()
    });
    answer.extensions.insert(PlainEtag);
    Ok(answer)
}

fn parts(
    found: &Attributes,
    n_parts: u32,
    marker: i32,
    max_parts: u32,
) -> GetObjectAttributesParts {
    let list: Vec<ObjectPart> = found.parts.iter().map(part).collect();
    GetObjectAttributesParts {
        is_truncated: Some(found.next_after.is_some()),
        max_parts: i32::try_from(max_parts).ok(),
        next_part_number_marker: found.next_after.and_then(|n| i32::try_from(n).ok()),
        part_number_marker: Some(marker),
        // S3 lists parts only when each of them has a checksum.
        parts: list.iter().any(has_checksum).then_some(list),
        total_parts_count: i32::try_from(n_parts).ok(),
    }
}

fn part(entry: &PartEntry) -> ObjectPart {
    let mut part = ObjectPart {
        part_number: i32::try_from(entry.number).ok(),
        size: Some(signed(entry.size)),
        ..ObjectPart::default()
    };
    fill_checksums!(part, &entry.checksums);
    part
}

fn has_checksum(part: &ObjectPart) -> bool {
    part.checksum_crc32.is_some()
        || part.checksum_crc32c.is_some()
        || part.checksum_crc64nvme.is_some()
        || part.checksum_sha1.is_some()
        || part.checksum_sha256.is_some()
}
