//! Multipart uploads: create, parts, abort, listings.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::checksums::{fill_checksums, named, s3_name};
use crate::convert::{
    body, conditions, etag, from_timestamp, meta, names, owner, signed, sse, timestamp,
};
use crate::error::from_engine;
use crate::ops::buckets::handle;
use crate::ops::get_object::storage_class;
use crate::ops::list_objects::{Encoding, page_size, prefixes};
use crate::ops::object_lock;
use crate::ops::put_object::admit;
use lakeport_checksum::s3::Algorithm;
use lakeport_object::{
    BucketHandle, CreateUpload, Engine, Error, GetRequest, ListParts, ListUploads, PartEntry,
    Precondition, PutPart, UploadEntry, UploadId,
};
use lakeport_types::ObjectKey;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

pub(crate) async fn create(
    api: &Operations,
    req: S3Request<CreateMultipartUploadInput>,
) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let tagging = req.input.tagging.as_deref();
    let class = req.input.storage_class.as_ref();
    let bucket = handle(api, &req.input.bucket).await?;
    let canned = req.input.acl.as_ref();
    let owner = admit(api, &s3_caller, &bucket, &req.input.key, canned, &req.headers).await?;
    let origin = super::import::origin(api, &s3_caller, &req.headers).await?;
    let owner = super::import::owner(origin.as_ref(), owner);
    let meta = meta::build(&req, tagging, class, owner)?;
    let input = req.input;
    object_lock::authorize_new(api, &s3_caller, &input.bucket, &input.key, meta.lock).await?;
    let checksum = checksum_of(input.checksum_algorithm.as_ref(), input.checksum_type.as_ref())?;
    let key = names::key(&input.key)?;
    check_conditions_early(api, &bucket, &key, &req.headers).await?;
    let request = CreateUpload { bucket: &bucket, key, meta, checksum };
    let upload = api.engine.create_upload(request).await.map_err(from_engine)?;
    // It exists whether or not this finds it.
    let created = find_upload(&api.engine, &bucket, &names::key(&input.key)?, upload).await.ok();
    let headers =
        sse::response(created.and_then(|upload| upload.encryption).as_ref(), &req.headers);
    let output = CreateMultipartUploadOutput {
        bucket: Some(input.bucket),
        checksum_algorithm: checksum.map(|(a, _)| ChecksumAlgorithm::from_static(s3_name(a))),
        checksum_type: checksum.map(|(_, full)| checksum_type(full)),
        key: Some(input.key),
        upload_id: Some(hex::encode(upload.0)),
        ..CreateMultipartUploadOutput::default()
    };
    Ok(S3Response::with_headers(output, headers))
}

/// The response headers for the encryption of the upload that [`crate::access`] has looked up.
pub(super) fn encryption_headers<T>(req: &S3Request<T>) -> http::HeaderMap {
    let upload = req.extensions.get::<UploadEntry>();
    sse::response(upload.and_then(|upload| upload.encryption.as_ref()), &req.headers)
}

/// MinIO's clients send `If-Match` and `If-None-Match` when they start an upload. They are evaluated
/// then; only those of CompleteMultipartUpload are atomic with the write.
async fn check_conditions_early(
    api: &Operations,
    bucket: &BucketHandle,
    key: &ObjectKey,
    headers: &http::HeaderMap,
) -> S3Result<()> {
    let wanted = conditions::copy_destination(headers)?;
    if wanted == Precondition::default() {
        return Ok(());
    }
    let must_exist = wanted.if_match_any || !wanted.if_match.is_empty();
    let etag = match api.engine.head(&GetRequest::new(bucket, key.clone())).await {
        Ok(head) => head.info.etag,
        Err(Error::NoSuchKey { .. }) if !must_exist => return Ok(()),
        Err(error) => return Err(from_engine(error)),
    };
    let is_excluded = wanted.if_none_match_any || wanted.if_none_match.contains(&etag);
    if is_excluded || !(wanted.if_match.is_empty() || wanted.if_match.contains(&etag)) {
        Err(s3_error!(PreconditionFailed))
    } else {
        Ok(())
    }
}

/// An upload that is in progress.
pub(crate) async fn find_upload(
    engine: &Engine,
    bucket: &BucketHandle,
    key: &ObjectKey,
    upload: UploadId,
) -> Result<UploadEntry, Error> {
    let request = ListParts { bucket, key: key.clone(), upload, after: 0, max_parts: 0 };
    Ok(engine.list_parts(&request).await?.upload)
}

/// Algorithm, and whether it is over the whole object; the defaults and refusals of S3.
fn checksum_of(
    algorithm: Option<&ChecksumAlgorithm>,
    kind: Option<&ChecksumType>,
) -> S3Result<Option<(Algorithm, bool)>> {
    let Some(algorithm) = algorithm.map(named).transpose()? else {
        return match kind {
            Some(_) => Err(s3_error!(
                InvalidRequest,
                "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header."
            )),
            None => Ok(None),
        };
    };
    let is_sha = matches!(algorithm, Algorithm::Sha1 | Algorithm::Sha256);
    let full = match kind.map(ChecksumType::as_str) {
        None => algorithm == Algorithm::Crc64Nvme,
        Some(ChecksumType::FULL_OBJECT) => true,
        Some(ChecksumType::COMPOSITE) => false,
        Some(_) => {
            return Err(s3_error!(
                InvalidRequest,
                "Value for x-amz-checksum-type header is invalid."
            ));
        }
    };
    let is_possible = if full { !is_sha } else { algorithm != Algorithm::Crc64Nvme };
    if !is_possible {
        return Err(s3_error!(
            InvalidRequest,
            "The checksum type cannot be used with this checksum algorithm."
        ));
    }
    Ok(Some((algorithm, full)))
}

pub(super) fn checksum_type(full: bool) -> ChecksumType {
    ChecksumType::from_static(if full {
        ChecksumType::FULL_OBJECT
    } else {
        ChecksumType::COMPOSITE
    })
}

pub(crate) async fn upload_part(
    api: &Operations,
    mut req: S3Request<UploadPartInput>,
) -> S3Result<S3Response<UploadPartOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let bucket = handle(api, &req.input.bucket).await?;
    let checks =
        body::checks(&req, req.input.content_md5.as_ref(), req.input.checksum_algorithm.as_ref())?;
    let request = PutPart {
        bucket: &bucket,
        key: names::key(&req.input.key)?,
        upload: UploadId(names::upload(&req.input.upload_id)?),
        number: names::part_number(req.input.part_number)?,
        size: body::length(&req.headers, req.input.content_length)?,
        checks,
        customer_key: sse::customer_key(&req.headers)?,
    };
    let sent = body::stream(req.input.body.take());
    let stream = body::watched(
        &api.gateway,
        &s3_caller,
        req.input.bucket.as_str(),
        req.input.key.as_str(),
        sent,
    );
    let done = api.engine.put_part(request, stream).await.map_err(from_engine)?;
    metrics::counter!("lakeport_s3_bytes_total", "direction" => "in").increment(done.size);
    let mut output =
        UploadPartOutput { e_tag: Some(etag(&done.etag)), ..UploadPartOutput::default() };
    fill_checksums!(output, &done.checksums);
    Ok(S3Response::with_headers(output, encryption_headers(&req)))
}

pub(crate) async fn abort(
    api: &Operations,
    req: S3Request<AbortMultipartUploadInput>,
) -> S3Result<S3Response<AbortMultipartUploadOutput>> {
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let upload = UploadId(names::upload(&input.upload_id)?);
    let key = names::key(&input.key)?;
    if let Some(expected) = &input.if_match_initiated_time {
        let found = find_upload(&api.engine, &bucket, &key, upload).await;
        if found.map_err(from_engine)?.created.secs() != from_timestamp(expected).secs() {
            return Err(s3_error!(PreconditionFailed));
        }
    }
    api.engine.abort_upload(&bucket, &key, upload).await.map_err(from_engine)?;
    let output = AbortMultipartUploadOutput::default();
    Ok(S3Response::with_status(output, http::StatusCode::NO_CONTENT))
}

pub(crate) async fn list_parts(
    api: &Operations,
    req: S3Request<ListPartsInput>,
) -> S3Result<S3Response<ListPartsOutput>> {
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let max_parts = page_size(input.max_parts)?;
    let after = u32::try_from(input.part_number_marker.unwrap_or(0))
        .map_err(|_| s3_error!(InvalidArgument, "part-number-marker is negative"))?;
    let request = ListParts {
        bucket: &bucket,
        key: names::key(&input.key)?,
        upload: UploadId(names::upload(&input.upload_id)?),
        after,
        max_parts,
    };
    let page = api.engine.list_parts(&request).await.map_err(from_engine)?;
    let upload = &page.upload;
    let next = page.next_after.or_else(|| page.parts.last().map(|p| p.number));
    Ok(S3Response::new(ListPartsOutput {
        bucket: Some(input.bucket),
        checksum_algorithm: upload
            .checksum
            .map(|(a, _)| ChecksumAlgorithm::from_static(s3_name(a))),
        checksum_type: upload.checksum.map(|(_, full)| checksum_type(full)),
        initiator: Some(initiator(&upload.owner)),
        is_truncated: Some(page.next_after.is_some()),
        key: Some(input.key),
        max_parts: i32::try_from(max_parts).ok(),
        next_part_number_marker: next.and_then(|n| i32::try_from(n).ok()),
        owner: Some(owner(super::ownership::shown(&bucket, &upload.owner))),
        part_number_marker: i32::try_from(after).ok(),
        storage_class: storage_class_or_standard(&upload.storage_class),
        parts: Some(page.parts.iter().map(part).collect()),
        upload_id: Some(input.upload_id),
        ..ListPartsOutput::default()
    }))
}

fn part(entry: &PartEntry) -> Part {
    let mut part = Part {
        e_tag: Some(etag(&entry.etag)),
        last_modified: Some(timestamp(entry.modified)),
        part_number: i32::try_from(entry.number).ok(),
        size: Some(signed(entry.size)),
        ..Part::default()
    };
    fill_checksums!(part, &entry.checksums);
    part
}

fn initiator(name: &str) -> Initiator {
    Initiator { display_name: Some(name.to_owned()), id: Some(name.to_owned()) }
}

fn storage_class_or_standard(class: &str) -> Option<StorageClass> {
    storage_class(class).or_else(|| Some(StorageClass::from_static(StorageClass::STANDARD)))
}

pub(crate) async fn list_uploads(
    api: &Operations,
    req: S3Request<ListMultipartUploadsInput>,
) -> S3Result<S3Response<ListMultipartUploadsOutput>> {
    let input = req.input;
    let encoding = Encoding::of(input.encoding_type.as_ref())?;
    let bucket = handle(api, &input.bucket).await?;
    let max_uploads = page_size(input.max_uploads)?;
    let marker = input.upload_id_marker.as_deref().filter(|m| !m.is_empty());
    let request = ListUploads {
        bucket: &bucket,
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        key_marker: input.key_marker.clone().unwrap_or_default(),
        upload_marker: marker.map(names::upload).transpose()?.map(UploadId),
        max_uploads,
    };
    let page = api.engine.list_uploads(&request).await.map_err(from_engine)?;
    let is_truncated = page.next.is_some();
    let (next_key, next_upload) = match page.next {
        Some((key, upload)) => (Some(key), upload),
        None => (None, None),
    };
    Ok(S3Response::new(ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        common_prefixes: prefixes(&page.common_prefixes, encoding),
        delimiter: encoding.delimiter(input.delimiter.as_deref()),
        encoding_type: input.encoding_type,
        is_truncated: Some(is_truncated),
        key_marker: Some(encoding.text(input.key_marker.as_deref().unwrap_or_default())),
        max_uploads: i32::try_from(max_uploads).ok(),
        next_key_marker: next_key.map(|key| encoding.text(&key)),
        next_upload_id_marker: next_upload.map(|u| hex::encode(u.0)),
        prefix: Some(encoding.text(input.prefix.as_deref().unwrap_or_default())),
        upload_id_marker: input.upload_id_marker,
        uploads: Some(
            page.uploads.into_iter().map(|u| upload_entry(&bucket, u, encoding)).collect(),
        ),
        ..ListMultipartUploadsOutput::default()
    }))
}

fn upload_entry(bucket: &BucketHandle, upload: UploadEntry, encoding: Encoding) -> MultipartUpload {
    MultipartUpload {
        checksum_algorithm: upload
            .checksum
            .map(|(a, _)| ChecksumAlgorithm::from_static(s3_name(a))),
        checksum_type: upload.checksum.map(|(_, full)| checksum_type(full)),
        initiated: Some(timestamp(upload.created)),
        initiator: Some(initiator(&upload.owner)),
        key: Some(encoding.text(&upload.key)),
        owner: Some(owner(super::ownership::shown(bucket, &upload.owner))),
        storage_class: storage_class_or_standard(&upload.storage_class),
        upload_id: Some(hex::encode(upload.upload.0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_kinds() {
        let check = |algorithm: Option<&str>,
                     kind: Option<&str>,
                     expected: Option<Option<bool>>| {
            let algorithm = algorithm.map(|a| ChecksumAlgorithm::from(a.to_owned()));
            let kind = kind.map(|k| ChecksumType::from(k.to_owned()));
            let got = checksum_of(algorithm.as_ref(), kind.as_ref()).ok();
            assert_eq!(got.map(|c| c.map(|(_, full)| full)), expected, "{algorithm:?} {kind:?}");
        };
        check(None, None, Some(None));
        check(Some("CRC32"), None, Some(Some(false)));
        check(Some("CRC64NVME"), None, Some(Some(true)));
        check(Some("CRC32"), Some("FULL_OBJECT"), Some(Some(true)));
        check(Some("SHA256"), Some("FULL_OBJECT"), None);
        check(Some("CRC64NVME"), Some("COMPOSITE"), None);
        check(None, Some("COMPOSITE"), None);
    }
}
