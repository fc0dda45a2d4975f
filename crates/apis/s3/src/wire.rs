//! Prepares a request for `s3s`, which only routes and parses it.
//!
//! - The signature is verified ([`crate::auth`]), and headers in the query become headers.
//! - Headers are normalised ([`crate::headers`]).
//! - The body is decoded and verified as it is read ([`crate::payload`]).
//! - XML bodies are read whole, within limits, and compared with their Content-MD5 and checksums.
//! - An upload by HTML form becomes a PutObject ([`crate::form`]): `s3s` would read its file into memory.

use crate::auth::{Authenticator, Target};
use crate::convert::checksums::{header_checksums, parse_md5};
use crate::error::from_body;
use crate::payload::{Payload, Trailers};
use crate::query::{self, parameter, parameters};
use crate::xml::{self, Document};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, Method, Request};
use http_body_util::BodyExt;
use lakeport_checksum::s3::{Hasher, Md5};
use lakeport_gateway::{BucketHosts, RequestBody, Timeouts};
use lakeport_object::BodyError;
use lakeport_object::limits::MIN_BODY_BYTES_PER_S;
use lakeport_object::progress::receiving;
use lakeport_types::BucketName;
use percent_encoding::percent_decode_str;
use s3s::{S3Result, s3_error};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// Largest XML body in bytes: CompleteMultipartUpload with 10,000 parts and checksums is 3 MiB.
pub(crate) const XML_BODY_MAX: usize = 8 * 1024 * 1024;
/// What the XML bodies that a node is receiving may hold together.
pub(crate) const XML_MEMORY: usize = 32 * XML_BODY_MAX;
/// A body takes that memory in such steps. The first is free, so that large bodies can't block ordinary requests.
const XML_STEP: u32 = 128 * 1024;
/// Longest path and query together: a key of 1,024 bytes, three times as long when encoded, and
/// the parameters of a signature.
const URI_MAX: usize = 16 * 1024;
/// Checks a request and hands it on in the form `s3s` takes.
pub(crate) async fn prepare(
    auth: &Authenticator,
    xml_memory: &Semaphore,
    mut parts: Parts,
    body: RequestBody,
    target: &Target,
) -> S3Result<Request<s3s::Body>> {
    check_head(&parts)?;
    let query = parameters(&parts.uri);
    // An upload in parts may be of an object that has this content type.
    if parts.method == Method::POST
        && is_form(&parts.headers)
        && parameter(&query, "uploads").is_none()
    {
        return Box::pin(crate::form::prepare(auth, parts, body, &query, target)).await;
    }
    let authenticated = auth.authenticate(&mut parts, &query, target).await?;
    parts.uri = query::for_operation(&parts.uri, &query)?;
    let stored = crate::headers::normalize(&mut parts.headers);
    parts.extensions.insert(stored);
    let Some(authenticated) = authenticated else {
        // It is refused in `access`, so its body is never read.
        return Ok(Request::from_parts(parts, s3s::Body::empty()));
    };
    parts.extensions.insert(authenticated.signer);
    let payload = Payload::new(body, &parts.headers, authenticated.chunks)?;
    let trailers = payload.trailers();
    if !is_document(&parts.method, &query, target) {
        if let Some(trailers) = trailers {
            parts.extensions.insert(trailers);
        }
        return Ok(Request::from_parts(parts, s3s::Body::http_body_unsync(payload)));
    }
    let body = whole(payload, Timeouts::of(&parts.extensions).body, xml_memory).await?;
    check_document(&mut parts.headers, trailers, &query, &body)?;
    let body = match parameter(&query, "policy") {
        Some(_) => body,
        None => xml::simplify(body)?,
    };
    parts.extensions.insert(Document(body.clone()));
    parts.headers.insert(CONTENT_LENGTH, body.len().into());
    Ok(Request::from_parts(parts, s3s::Body::from(body)))
}

/// What the client calls the store: with HTTP/2 it is in the target and not in a header.
pub(crate) fn host<'a>(headers: &'a HeaderMap, uri: &'a http::Uri) -> Option<&'a str> {
    let header = headers.get(http::header::HOST).and_then(|value| value.to_str().ok());
    header.or_else(|| uri.authority().map(|authority| authority.as_str()))
}

pub(crate) fn target(parts: &Parts, hosts: &BucketHosts) -> Target {
    let host_bucket = host(&parts.headers, &parts.uri).and_then(|host| hosts.bucket(host));
    let path = percent_decode_str(parts.uri.path()).decode_utf8_lossy();
    let path = path.strip_prefix('/').unwrap_or_default();
    let (bucket, key) = match &host_bucket {
        Some(bucket) => (bucket.as_str(), path),
        None => path.split_once('/').unwrap_or((path, "")),
    };
    Target {
        is_bucket: key.is_empty() && (host_bucket.is_some() || !path.is_empty()),
        bucket: BucketName::new(bucket).ok(),
        host_bucket,
    }
}

/// A document, read whole within its limits. The client may pause for `idle`, and must keep up a minimum speed.
async fn whole<B>(body: B, idle: Duration, memory: &Semaphore) -> S3Result<Bytes>
where
    B: http_body::Body<Data = Bytes, Error = BodyError>,
{
    let mut body = pin!(body);
    let mut document = Vec::new();
    let started = Instant::now();
    let mut held = Vec::new();
    loop {
        let earned = Duration::from_secs(document.len() as u64 / MIN_BODY_BYTES_PER_S);
        let deadline = Instant::now().min(started + idle + earned) + idle;
        let frame = receiving(timeout_at(deadline, body.frame())).await;
        let Some(frame) = frame.map_err(|_| from_body(BodyError::Idle))? else {
            return Ok(document.into());
        };
        let data = frame.map_err(from_body)?.into_data().unwrap_or_default();
        if document.len() + data.len() > XML_BODY_MAX {
            return Err(s3_error!(
                MaxMessageLengthExceeded,
                "the request body exceeds the limit of {XML_BODY_MAX} bytes"
            ));
        }
        // Waiting could deadlock, because the other holders need more too.
        while document.len() + data.len() > (held.len() + 1) * XML_STEP as usize {
            held.push(memory.try_acquire_many(XML_STEP).map_err(|_| {
                s3_error!(
                    SlowDown,
                    "This node is receiving too many large XML bodies: retry the request."
                )
            })?);
        }
        document.extend_from_slice(&data);
    }
}

/// Whether the body is the XML document of an implemented operation.
fn is_document(method: &Method, query: &[(String, String)], target: &Target) -> bool {
    let has = |name| parameter(query, name).is_some();
    match *method {
        Method::PUT => {
            target.is_bucket || ["acl", "tagging", "retention", "legal-hold"].into_iter().any(has)
        }
        Method::POST => has("delete") || has("uploadId"),
        _ => false,
    }
}

/// Compares a document with the digests in its headers and trailers.
fn check_document(
    headers: &mut HeaderMap,
    trailers: Option<Trailers>,
    query: &[(String, String)],
    body: &[u8],
) -> S3Result<()> {
    check_md5(headers, body)?;
    // The checksum that comes with CompleteMultipartUpload is that of the object.
    if parameter(query, "uploadId").is_some() {
        return Ok(());
    }
    for (name, value) in trailers.iter().filter_map(|t| t.0.get()).flatten() {
        if name.as_str().starts_with("x-amz-checksum-") && !headers.contains_key(name) {
            headers.insert(name, value.clone());
        }
    }
    check_checksum(headers, body)?;
    if parameter(query, "delete").is_some() && !has_digest(headers)? {
        return Err(s3_error!(
            InvalidRequest,
            "Missing required header for this request: Content-MD5 or x-amz-checksum-*"
        ));
    }
    Ok(())
}

/// What is refused whoever sends it.
fn check_head(parts: &Parts) -> S3Result<()> {
    let uri = &parts.uri;
    if uri.path().len() + uri.query().unwrap_or_default().len() > URI_MAX {
        return Err(s3_error!(InvalidURI, "the request line is too long"));
    }
    Ok(())
}

fn is_form(headers: &HeaderMap) -> bool {
    const FORM: &[u8] = b"multipart/form-data";
    headers.get_all(CONTENT_TYPE).iter().any(|kind| {
        let kind = kind.as_bytes().trim_ascii_start();
        kind.get(..FORM.len()).is_some_and(|start| start.eq_ignore_ascii_case(FORM))
    })
}

fn check_md5(headers: &HeaderMap, body: &[u8]) -> S3Result<()> {
    if let Some(md5) = headers.get("content-md5") {
        let expected = md5.to_str().ok().and_then(parse_md5).ok_or_else(|| {
            s3_error!(InvalidDigest, "Content-MD5 is not a base64-encoded MD5 digest")
        })?;
        let mut hasher = Md5::new();
        hasher.update(body);
        if hasher.finish().0 != expected {
            return Err(s3_error!(BadDigest, "Content-MD5 does not match the request body"));
        }
    }
    Ok(())
}

fn check_checksum(headers: &HeaderMap, body: &[u8]) -> S3Result<()> {
    for (algorithm, expected) in &header_checksums(headers)? {
        let mut hasher = Hasher::new(*algorithm);
        hasher.update(body);
        if hasher.finish() != *expected {
            return Err(s3_error!(BadDigest, "the checksum does not match the request body"));
        }
    }
    Ok(())
}

fn has_digest(headers: &HeaderMap) -> S3Result<bool> {
    Ok(headers.contains_key("content-md5") || !header_checksums(headers)?.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use http_body::Frame;

    #[test]
    fn no_spelling_of_a_form_reaches_s3s() {
        let has_type =
            |kind: &str| is_form(&HeaderMap::from_iter([(CONTENT_TYPE, kind.parse().unwrap())]));
        for kind in [
            "multipart/form-data; boundary=x",
            "Multipart/Form-Data",
            " multipart/form-data",
            "multipart/form-data+x",
        ] {
            assert!(has_type(kind), "{kind}");
        }
        assert!(!has_type("application/xml"));
    }

    /// Reads a document of `n` parts of `len` bytes, with a pause before each.
    async fn read(n: usize, len: usize, pause_s: u64) -> S3Result<Bytes> {
        let parts = futures::StreamExt::then(stream::iter(0..n), |_| async move {
            tokio::time::sleep(Duration::from_secs(pause_s)).await;
            Ok(Frame::data(Bytes::from(vec![b' '; len])))
        });
        whole(
            http_body_util::StreamBody::new(parts),
            Duration::from_secs(60),
            &Semaphore::new(XML_MEMORY),
        )
        .await
    }

    #[tokio::test]
    async fn only_large_documents_need_memory() {
        let step = XML_STEP as usize;
        for (free, len, fits) in
            [(0, step, true), (0, step + 1, false), (step, 2 * step, true), (step, 3 * step, false)]
        {
            let memory = Semaphore::new(free);
            let parts = stream::iter([Ok(Frame::data(Bytes::from(vec![b' '; len])))]);
            let read =
                whole(http_body_util::StreamBody::new(parts), Duration::from_secs(60), &memory)
                    .await;
            let code = read.as_ref().err().map(|error| error.code().as_str());
            assert_eq!((code, memory.available_permits()), ((!fits).then_some("SlowDown"), free));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_document_has_to_keep_coming() {
        for (n, len, pause_s) in [(1, 100, 61), (1_000, 1, 50)] {
            let error = read(n, len, pause_s).await.unwrap_err();
            assert_eq!(error.code().as_str(), "RequestTimeout");
        }
        assert_eq!(read(600, 5_000, 1).await.unwrap().len(), 3_000_000);
        let error = read(1, XML_BODY_MAX + 1, 0).await.unwrap_err();
        assert_eq!(error.code().as_str(), "MaxMessageLengthExceeded");
        let message = error.message().unwrap_or_default();
        assert!(message.contains(&XML_BODY_MAX.to_string()), "{message}");
    }
}
