//! GetObject and HeadObject.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::body::Exclusive;
use crate::convert::checksums::{fill_checksums, kind};
use crate::convert::{conditions, etag, from_timestamp, meta, names, signed, sse, timestamp};
use crate::error::from_engine;
use crate::headers::{format_date, joined, parse_date, set};
use crate::ops::buckets::handle;
use crate::ops::{generated, object_lock};
use lakeport_gateway::Principal;
use lakeport_iam::Action;
use lakeport_object::{
    BucketHandle, Error, GetAnswer, GetRequest, HeadAnswer, ObjectBody, ObjectChecksum, ObjectInfo,
    RangeSpec, ReadAhead, Versioning, check_customer_key, with_local_copies,
};
use lakeport_types::ObjectKey;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result};
use std::sync::LazyLock;

static BYTES_OUT: LazyLock<metrics::Counter> =
    LazyLock::new(|| metrics::counter!("lakeport_s3_bytes_total", "direction" => "out"));

// `s3s` has separate types with the same fields for the two operations, hence macros.

/// The engine's request for an input.
macro_rules! request {
    ($api:expr, $caller:expr, $bucket:expr, $input:expr, $headers:expr) => {
        GetRequest {
            bucket: $bucket,
            key: meant($api, $caller, &$input.bucket, &$input.key)?,
            version_id: names::version($input.version_id.as_ref()),
            range: $input.range.map(range_spec),
            part_number: $input.part_number.map(names::part_number).transpose()?,
            conditions: conditions::read(
                $input.if_match.as_ref(),
                $input.if_none_match.as_ref(),
                $input.if_modified_since.as_ref(),
                $input.if_unmodified_since.as_ref(),
                sse::of_read($headers)?,
            ),
        }
    };
}

/// An output that describes the object, with the overrides of the input.
macro_rules! output {
    ($output:ident, $bucket:expr, $head:expr, $input:expr) => {{
        let info = &$head.info;
        let head = &$head;
        let checksums = checksums(head, $input.checksum_mode.as_ref());
        let part = head.part.as_ref().filter(|_| info.n_parts.is_some());
        let has_version = $bucket.versioning != Versioning::Unversioned || !info.is_null_version;
        let mut output = $output {
            accept_ranges: Some("bytes".to_owned()),
            checksum_type: kind(&info.checksums).filter(|_| !checksums.is_empty()),
            content_length: Some(signed(head.range.len())),
            content_range: content_range(head),
            e_tag: Some(etag(&info.etag)),
            expires: $input
                .response_expires
                .or_else(|| meta::expires(&info.headers))
                .as_ref()
                .and_then(format_date),
            last_modified: Some(timestamp(info.modified)),
            metadata: Some(info.user_metadata.iter().cloned().collect()),
            parts_count: part.and_then(|part| i32::try_from(part.n_parts).ok()),
            storage_class: storage_class(&info.storage_class),
            version_id: has_version.then(|| info.version_id.clone()),
            ..$output::default()
        };
        fill_checksums!(output, checksums);
        output
    }};
}

/// Adds the stored headers of an object, with the overrides of the input. They may have any text, and `s3s` writes only ASCII.
macro_rules! add_text_headers {
    ($headers:expr, $info:expr, $input:expr) => {{
        $headers.insert(meta::CONTENT_TYPE, http::HeaderValue::from_static("binary/octet-stream"));
        for (name, given) in [
            (meta::CACHE_CONTROL, $input.response_cache_control),
            (meta::CONTENT_DISPOSITION, $input.response_content_disposition),
            (meta::CONTENT_ENCODING, $input.response_content_encoding),
            (meta::CONTENT_LANGUAGE, $input.response_content_language),
            (meta::CONTENT_TYPE, $input.response_content_type),
            (meta::REDIRECT, None),
        ] {
            let value = given.or_else(|| meta::header(&$info.headers, name));
            set(&mut $headers, name, value.as_deref());
        }
    }};
}

pub(crate) async fn get(
    api: &Operations,
    req: S3Request<GetObjectInput>,
) -> S3Result<S3Response<GetObjectOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let mut request = request!(api, &s3_caller, &bucket, input, &req.headers);
    if let Some(file) =
        generated::find(api, &s3_caller, &input.key, &mut request, &req.headers).await?
    {
        return Ok(S3Response::new(Box::pin(file.into_get(api, &s3_caller)).await?));
    }
    let answer = match request.range.and_then(|_| joined(&req.headers, http::header::IF_RANGE)) {
        Some(validator) => Box::pin(get_if_range(api, &s3_caller, request, &validator)).await,
        None => read(api, &s3_caller, &request).await,
    };
    let answer = answer.map_err(from_engine)?;
    let head = HeadAnswer {
        info: answer.info,
        range: answer.range,
        is_partial: answer.is_partial,
        part: answer.part,
    };
    BYTES_OUT.increment(head.range.len());
    let info = &head.info;
    let mut output = output!(GetObjectOutput, bucket, head, input);
    output.body =
        Some(body_for(api, &s3_caller, input.bucket.as_str(), input.key.as_str(), answer.body));
    output.tag_count = i32::try_from(info.tags.len()).ok().filter(|n| *n > 0);
    let mut headers = governance(api, &s3_caller, &bucket, info, &req.headers).await?;
    add_text_headers!(headers, info, input);
    Ok(S3Response::with_headers(output, headers))
}

/// Recipients of a shared table also read the retained files of its promised versions.
async fn read(
    api: &Operations,
    s3_caller: &S3Caller,
    request: &GetRequest<'_>,
) -> Result<GetAnswer, Error> {
    match &s3_caller.principal {
        // These requests name no holder. Balancers route them by their path.
        Principal::TableReader(grant) => {
            with_local_copies(true, api.gateway.get_shared(&api.engine, grant, request)).await
        }
        _ => ReadAhead::for_client(api.engine.get(request)).await,
    }
}

/// The headers for an object's encryption, lock and expiration.
async fn governance(
    api: &Operations,
    s3_caller: &S3Caller,
    bucket: &BucketHandle,
    info: &ObjectInfo,
    request: &http::HeaderMap,
) -> S3Result<http::HeaderMap> {
    let mut headers = sse::response(info.encryption.as_ref(), request);
    if headers.contains_key(sse::ALGORITHM) {
        let stored = meta::header(&info.headers, sse::BUCKET_KEY);
        crate::headers::set(&mut headers, sse::BUCKET_KEY, stored.as_deref());
    }
    object_lock::show(api, s3_caller, bucket.name.as_str(), info, &mut headers).await?;
    if s3_caller.context.version_id.is_none() {
        let expiration = super::lifecycle::expiration(
            api,
            bucket,
            &info.key,
            info.size,
            info.modified,
            &info.tags,
        )
        .await;
        set(&mut headers, "x-amz-expiration", expiration.as_deref());
    }
    Ok(headers)
}

/// Reads the range if the object is still the one that `If-Range` names, and else the whole object,
/// so that a resumed download never mixes two versions.
async fn get_if_range(
    api: &Operations,
    s3_caller: &S3Caller,
    mut request: GetRequest<'_>,
    validator: &str,
) -> Result<GetAnswer, Error> {
    let date = parse_date(validator).map(|date| from_timestamp(&date.into()).secs());
    let is_same = |info: &ObjectInfo| {
        validator.trim_matches('"') == info.etag || date == Some(info.modified.secs())
    };
    let unsatisfiable = match read(api, s3_caller, &request).await {
        Ok(answer) if !is_same(&answer.info) => None,
        Err(error @ Error::RangeNotSatisfiable { .. }) => Some(error),
        other => return other,
    };
    request.range = None;
    let whole = read(api, s3_caller, &request).await?;
    match unsatisfiable {
        Some(error) if is_same(&whole.info) => Err(error),
        _ => Ok(whole),
    }
}

/// The object that a key means: recipients of a Delta table know its files by other names.
fn meant(api: &Operations, s3_caller: &S3Caller, bucket: &str, key: &str) -> S3Result<ObjectKey> {
    match api.gateway.named_file(&s3_caller.principal, bucket, key) {
        Some(file) => names::key(&file),
        None => names::key(key),
    }
}

/// The bytes of an object, for as long as whoever asked for them may read them.
fn body_for(
    api: &Operations,
    s3_caller: &S3Caller,
    bucket: &str,
    key: &str,
    body: ObjectBody,
) -> StreamingBlob {
    if let Principal::TableReader(grant) = &s3_caller.principal {
        let mut grant = *grant;
        grant.client = s3_caller.context.source_ip;
        return StreamingBlob::wrap(Exclusive::new(
            api.gateway.watch_shared_file(body, grant, bucket, key),
        ));
    }
    // The root's key lives as long as the process.
    if s3_caller.principal.is_root() {
        return StreamingBlob::wrap(Exclusive::new(body));
    }
    let action = match s3_caller.context.version_id {
        Some(_) => Action::GetObjectVersion,
        None => Action::GetObject,
    };
    let allowed = s3_caller.allowed(action, bucket, key);
    StreamingBlob::wrap(Exclusive::new(api.gateway.watch_request(body, allowed)))
}

pub(crate) async fn head(
    api: &Operations,
    req: S3Request<HeadObjectInput>,
) -> S3Result<S3Response<HeadObjectOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let input = req.input;
    let bucket = handle(api, &input.bucket).await?;
    let mut request = request!(api, &s3_caller, &bucket, input, &req.headers);
    if let Some(file) =
        generated::find(api, &s3_caller, &input.key, &mut request, &req.headers).await?
    {
        return Ok(S3Response::new(file.into_head()));
    }
    let head = match &s3_caller.principal {
        Principal::TableReader(grant) => api.gateway.head_shared(&api.engine, grant, &request),
        _ => api.engine.head(&request),
    };
    let head = head.await.map_err(from_engine)?;
    check_customer_key(head.info.encryption.as_ref(), request.conditions.customer_key.as_ref())
        .map_err(from_engine)?;
    let info = &head.info;
    let output = output!(HeadObjectOutput, bucket, head, input);
    let mut headers = governance(api, &s3_caller, &bucket, info, &req.headers).await?;
    add_text_headers!(headers, info, input);
    let mut response = S3Response::with_headers(output, headers);
    if !info.tags.is_empty() {
        // `s3s` knows this header with GetObject only.
        response.headers.insert("x-amz-tagging-count", info.tags.len().into());
    }
    Ok(response)
}

/// The checksums that a response has, if the request asks for them.
fn checksums<'a>(head: &'a HeadAnswer, mode: Option<&ChecksumMode>) -> &'a [ObjectChecksum] {
    let wanted = mode.is_some_and(|m| m.as_str() == ChecksumMode::ENABLED);
    match &head.part {
        Some(part) if wanted => &part.checksums,
        // A checksum of the whole says nothing about a range of it.
        None if wanted && !head.is_partial => &head.info.checksums,
        _ => &[],
    }
}

fn content_range(head: &HeadAnswer) -> Option<String> {
    let range = &head.range;
    let size = head.info.size;
    (head.is_partial && !range.is_empty())
        .then(|| format!("bytes {}-{}/{size}", range.start, range.end - 1))
}

fn range_spec(range: Range) -> RangeSpec {
    match range {
        Range::Int { first, last: Some(last) } => RangeSpec::FromTo(first, last),
        Range::Int { first, last: None } => RangeSpec::From(first),
        Range::Suffix { length } => RangeSpec::Suffix(length),
    }
}

/// Told only when it is not STANDARD (S3).
pub(crate) fn storage_class(class: &str) -> Option<StorageClass> {
    (!class.is_empty()).then(|| StorageClass::from(class.to_owned()))
}
