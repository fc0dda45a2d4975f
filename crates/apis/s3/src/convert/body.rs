//! Bodies of uploads: the stream, and what it is checked against.

use super::checksums::{HEADERS, header_checksums, named, parse, parse_md5};
use crate::access::S3Caller;
use crate::payload::Trailers;
use futures::{Stream, StreamExt, TryStreamExt};
use http::HeaderMap;
use lakeport_checksum::s3::Algorithm;
use lakeport_gateway::Gateway;
use lakeport_iam::Action;
use lakeport_object::{BodyChecks, BodyError, BodyStream, LateChecks, body_of};
use s3s::dto::{ChecksumAlgorithm, StreamingBlob};
use s3s::{S3Request, S3Result, s3_error};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

/// Makes a stream `Sync`, which `s3s` asks for: it is only ever polled through `&mut`, so the lock
/// is never taken.
pub(crate) struct Exclusive<S>(Mutex<S>);

impl<S> Exclusive<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self(Mutex::new(stream))
    }
}

impl<S: Stream + Unpin> Stream for Exclusive<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let stream = self.0.get_mut().unwrap_or_else(std::sync::PoisonError::into_inner);
        stream.poll_next_unpin(cx)
    }
}

pub(crate) fn stream(body: Option<StreamingBlob>) -> BodyStream {
    match body {
        Some(blob) => Box::pin(blob.map(|piece| piece.map_err(body_error))),
        None => body_of(bytes::Bytes::new()),
    }
}

/// The body of an upload, for as long as whoever sends it may write there. What was revoked hours ago must not become an
/// object because it was begun before.
pub(crate) fn watched(
    gateway: &Arc<Gateway>,
    s3_caller: &S3Caller,
    bucket: &str,
    key: &str,
    body: BodyStream,
) -> BodyStream {
    // The root's key lives as long as the process.
    if s3_caller.principal.is_root() {
        return body;
    }
    let allowed = s3_caller.allowed(Action::PutObject, bucket, key);
    let watched = gateway.watch_request(body, allowed);
    Box::pin(watched.map_err(end_of_upload))
}

fn end_of_upload(error: io::Error) -> BodyError {
    match error.kind() {
        io::ErrorKind::PermissionDenied => BodyError::NotAllowed,
        io::ErrorKind::TimedOut => BodyError::Unconfirmed,
        // The body's own.
        _ => {
            let own = error.into_inner();
            let own = own.and_then(|own| own.downcast::<BodyError>().ok());
            own.map_or(BodyError::ClientGone, |own| *own)
        }
    }
}

/// `s3s` boxes the errors of [`crate::payload::Payload`].
fn body_error(error: s3s::StdError) -> BodyError {
    error.downcast().map_or(BodyError::ClientGone, |own| *own)
}

/// Length of the body in bytes: the decoded one where the body is framed.
pub(crate) fn length(headers: &HeaderMap, content_length: Option<i64>) -> S3Result<Option<u64>> {
    if let Some(decoded) = headers.get("x-amz-decoded-content-length") {
        let length = decoded.to_str().ok().and_then(|text| text.parse().ok());
        return length.map(Some).ok_or_else(|| {
            s3_error!(InvalidArgument, "x-amz-decoded-content-length is not a number")
        });
    }
    if is_streaming(headers) {
        return Err(s3_error!(
            MissingContentLength,
            "You must provide the x-amz-decoded-content-length header."
        ));
    }
    match content_length {
        Some(n) => u64::try_from(n)
            .map(Some)
            .map_err(|_| s3_error!(InvalidArgument, "Content-Length is negative")),
        None => Ok(None),
    }
}

fn is_streaming(headers: &HeaderMap) -> bool {
    headers.get("x-amz-content-sha256").is_some_and(|v| v.as_bytes().starts_with(b"STREAMING-"))
}

/// Everything the client gave to check the body by, in headers and announced trailers.
pub(crate) fn checks<T>(
    req: &S3Request<T>,
    content_md5: Option<&String>,
    algorithm: Option<&ChecksumAlgorithm>,
) -> S3Result<BodyChecks> {
    let md5 = match content_md5 {
        Some(text) => Some(parse_md5(text).ok_or_else(|| {
            s3_error!(InvalidDigest, "The Content-MD5 you specified is not valid.")
        })?),
        None => None,
    };
    let expected = header_checksums(&req.headers)?;
    let late = late_checks(&req.headers, req.extensions.get::<Trailers>().cloned())?;
    let mut also = Vec::new();
    // `s3s` reads the name of responses and of uploads in parts only.
    let sdk = req.headers.get("x-amz-sdk-checksum-algorithm");
    let sdk = sdk
        .map(|name| ChecksumAlgorithm::from(String::from_utf8_lossy(name.as_bytes()).into_owned()));
    for algorithm in algorithm.into_iter().chain(&sdk) {
        let algorithm = named(algorithm)?;
        let announced =
            late.iter().flat_map(|l| &l.algorithms).chain(expected.iter().map(|(a, _)| a));
        if announced.clone().next().is_some() && !announced.clone().any(|a| *a == algorithm) {
            return Err(s3_error!(
                InvalidRequest,
                "x-amz-sdk-checksum-algorithm specified, but no corresponding checksum was sent"
            ));
        }
        also.push(algorithm);
    }
    Ok(BodyChecks { md5, expected, also, late, ..BodyChecks::default() })
}

fn late_checks(headers: &HeaderMap, trailers: Option<Trailers>) -> S3Result<Option<LateChecks>> {
    let Some(announced) = headers.get("x-amz-trailer") else {
        return Ok(None);
    };
    let announced = announced.to_str().unwrap_or_default().to_ascii_lowercase();
    let mut algorithms: Vec<(Algorithm, &'static str)> = Vec::new();
    for name in announced.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        match HEADERS.iter().find(|(_, header)| *header == name) {
            Some((algorithm, header)) => algorithms.push((*algorithm, *header)),
            None if name.starts_with("x-amz-checksum-") => {
                return Err(s3_error!(NotImplemented, "this checksum algorithm is not supported"));
            }
            None => {
                return Err(s3_error!(
                    InvalidRequest,
                    "The value specified in the x-amz-trailer header is not supported"
                ));
            }
        }
    }
    if algorithms.is_empty() {
        return Ok(None);
    }
    let Some(trailers) = trailers else {
        return Err(s3_error!(InvalidRequest, "trailing checksums require aws-chunked encoding"));
    };
    let wanted = algorithms.clone();
    Ok(Some(LateChecks {
        algorithms: algorithms.into_iter().map(|(algorithm, _)| algorithm).collect(),
        values: Box::new(move || read_trailers(&trailers, &wanted)),
    }))
}

fn read_trailers(
    trailers: &Trailers,
    wanted: &[(Algorithm, &'static str)],
) -> Result<Vec<(Algorithm, Vec<u8>)>, BodyError> {
    let malformed = |what: &str| BodyError::Malformed { what: what.to_owned() };
    let map = trailers
        .0
        .get()
        .ok_or_else(|| malformed("the trailer declared in x-amz-trailer is missing"))?;
    let mut values = Vec::with_capacity(wanted.len());
    for (algorithm, name) in wanted {
        let text = map.get(*name).and_then(|v| v.to_str().ok()).ok_or_else(|| {
            malformed("the checksum declared in x-amz-trailer is not in the trailer")
        })?;
        let value = parse(*algorithm, text).map_err(|_| {
            malformed("the checksum in the trailer is not a valid base64-encoded digest")
        })?;
        values.push((*algorithm, value));
    }
    Ok(values)
}
