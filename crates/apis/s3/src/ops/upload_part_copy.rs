//! UploadPartCopy.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::checksums::fill_checksums;
use crate::convert::{conditions, etag, names, sse, timestamp};
use crate::error::from_engine;
use crate::ops::buckets::handle;
use crate::ops::copy_object::source;
use crate::ops::multipart::encryption_headers;
use lakeport_object::{CopyPart, CopySource, RangeSpec, UploadId};
use s3s::dto::{CopyPartResult, UploadPartCopyInput, UploadPartCopyOutput};
use s3s::{S3Request, S3Response, S3Result, s3_error};

pub(crate) async fn run(
    api: &Operations,
    req: S3Request<UploadPartCopyInput>,
) -> S3Result<S3Response<UploadPartCopyOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let headers = encryption_headers(&req);
    let input = req.input;
    let expected_owner = input.expected_source_bucket_owner.as_ref();
    let from = source(api, &s3_caller, &input.copy_source, expected_owner).await?;
    let bucket = handle(api, &input.bucket).await?;
    let request = CopyPart {
        source: CopySource {
            bucket: &from.bucket,
            key: names::key(&from.key)?,
            version_id: from.version_id.clone(),
            conditions: conditions::read(
                input.copy_source_if_match.as_ref(),
                input.copy_source_if_none_match.as_ref(),
                input.copy_source_if_modified_since.as_ref(),
                input.copy_source_if_unmodified_since.as_ref(),
                sse::source_key(&req.headers)?,
            ),
        },
        range: input.copy_source_range.as_deref().map(copy_range).transpose()?,
        bucket: &bucket,
        key: names::key(&input.key)?,
        upload: UploadId(names::upload(&input.upload_id)?),
        number: names::part_number(input.part_number)?,
        customer_key: sse::customer_key(&req.headers)?,
    };
    let done = api.engine.copy_part(&request).await.map_err(from_engine)?;
    let mut result = CopyPartResult {
        e_tag: Some(etag(&done.etag)),
        last_modified: Some(timestamp(done.modified)),
        ..CopyPartResult::default()
    };
    fill_checksums!(result, &done.checksums);
    let output = UploadPartCopyOutput {
        copy_part_result: Some(result),
        copy_source_version_id: from.version_id,
        ..UploadPartCopyOutput::default()
    };
    Ok(S3Response::with_headers(output, headers))
}

/// `bytes=first-last`, both ends given (S3 takes no open ranges here).
fn copy_range(text: &str) -> S3Result<RangeSpec> {
    let ends = text.strip_prefix("bytes=").and_then(|ends| ends.split_once('-'));
    let number = |text: &str| -> Option<u64> {
        text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok())?
    };
    ends.and_then(|(first, last)| Some((number(first)?, number(last)?)))
        .filter(|(first, last)| first <= last)
        .map(|(first, last)| RangeSpec::FromTo(first, last))
        .ok_or_else(|| {
            s3_error!(
                InvalidArgument,
                "The x-amz-copy-source-range value must be of the form bytes=first-last"
            )
        })
}
