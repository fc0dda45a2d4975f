//! Uploads by HTML form (PostObject).
//!
//! The fields before the file are read and checked against the signed policy. The request then continues as a PutObject
//! whose body is the file, so it is authorised, encrypted and stored like any other, and the file is streamed.

mod policy;
mod success;

pub(crate) use policy::Policy;
pub(crate) use success::Success;

use crate::auth::{Authenticator, Target};
use crate::convert::meta;
use crate::error::from_body;
use crate::headers::{joined, normalize};
use crate::xml::Document;
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_LENGTH, HOST, REFERER, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use lakeport_gateway::sigv4::canonical::{encode, encode_path};
use lakeport_gateway::{RequestBody, RequestInfo, Timeouts};
use lakeport_object::BodyError;
use lakeport_object::progress::receiving;
use multer::{Field, Multipart};
use s3s::dto::Tagging;
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use tokio::time::timeout;

/// The fields before the file, by lower-case name.
pub(crate) type Fields = BTreeMap<String, String>;

/// Names and values of all fields.
const FIELDS_BYTES_MAX: usize = 64 * 1024;

/// Bytes that are received before the file must have begun. It is only checked between the pieces in which they arrive.
const HEAD_BYTES_MAX: usize = 1024 * 1024;

/// A file up to this size is read before it is stored, because a known size gives it a tighter layout.
const SIZED_BYTES_MAX: usize = 1024 * 1024;

/// Fields that become the header of the same name, besides those that are stored with an object.
const HEADER_PREFIXES: [&str; 6] = [
    "content-md5",
    "x-amz-checksum-",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
    "x-amz-tagging",
];

const SIGNATURE_FIELDS: [&str; 5] = [
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-signature",
];

/// Authenticates a form, and returns the PutObject that it stands for.
pub(crate) async fn prepare(
    auth: &Authenticator,
    mut parts: Parts,
    body: RequestBody,
    query: &[(String, String)],
    target: &Target,
) -> S3Result<Request<s3s::Body>> {
    if !target.is_bucket || !query.is_empty() {
        return Err(s3_error!(
            MethodNotAllowed,
            "POST a form to the URL of the bucket, without a key or a query."
        ));
    }
    let bucket = target.bucket.as_ref().ok_or_else(|| s3_error!(NoSuchBucket))?.as_str();
    let idle = Timeouts::of(&parts.extensions).body;
    let reading = timeout(idle, read_fields(&parts.headers, body));
    let (mut fields, file) = receiving(reading).await.map_err(|_| from_body(BodyError::Idle))??;
    if fields.insert("bucket".to_owned(), bucket.to_owned()).is_some_and(|sent| sent != bucket) {
        return Err(s3_error!(
            AccessDenied,
            "The field 'bucket' names another bucket than the URL."
        ));
    }
    let key = fields.get_mut("key").ok_or_else(|| {
        s3_error!(InvalidArgument, "Bucket POST must contain a field named 'key' before the file.")
    })?;
    let file_name = file.file_name().and_then(|path| path.rsplit(['/', '\\']).next());
    *key = key.replace("${filename}", file_name.unwrap_or_default());
    let key = crate::convert::names::key(key)?;
    let (signer, policy) = auth.authenticate_form(&fields, target).await?;
    policy.as_ref().map(|policy| policy.check(&fields)).transpose()?;
    if let Some(kind) = file_type(&file, policy.as_ref()) {
        fields.entry("content-type".to_owned()).or_insert(kind);
    }

    let path = match target.host_bucket {
        Some(_) => format!("/{}", encode_path(key.as_str())),
        None => format!("/{bucket}/{}", encode_path(key.as_str())),
    };
    let is_secure = parts.extensions.get::<RequestInfo>().is_some_and(|info| info.secure);
    let host = crate::wire::host(&parts.headers, &parts.uri).unwrap_or_default();
    let location = format!("{}://{host}{path}", if is_secure { "https" } else { "http" });
    let mut uri = parts.uri.into_parts();
    uri.path_and_query = Some(path.parse().map_err(|_| s3_error!(InvalidURI))?);
    parts.uri = Uri::from_parts(uri).map_err(|_| s3_error!(InvalidURI))?;
    parts.method = Method::PUT;
    parts.headers = headers(&parts.headers, &fields)?;
    let stored = normalize(&mut parts.headers);
    parts.extensions.insert(stored);
    parts.extensions.insert(signer);
    parts.extensions.insert(Success::of(&fields, location));

    let sizes = policy.map_or(0..=u64::MAX, |policy| policy.sizes);
    with_file(parts, limited(file, sizes), idle).await
}

/// The type that the browser gave the file, for a form without a `Content-Type` field. The uploader chooses it, so unless the
/// policy allows it, it must be one in which a browser runs no script.
fn file_type(file: &Field<'_>, policy: Option<&Policy>) -> Option<String> {
    let kind = file.content_type()?.essence_str().to_owned();
    let is_passive = match kind.split_once('/')? {
        ("image" | "audio" | "video" | "font", subtype) => !subtype.ends_with("xml"),
        ("text", subtype) => {
            ["plain", "csv", "markdown", "tab-separated-values"].contains(&subtype)
        }
        ("application", subtype) => {
            ["json", "pdf", "zip", "gzip"].contains(&subtype)
                || (subtype.starts_with("vnd.") && !subtype.ends_with("xml"))
        }
        _ => false,
    };
    let is_allowed = policy.and_then(|policy| policy.allows_type(&kind));
    is_allowed.unwrap_or(is_passive).then_some(kind)
}

/// Makes the file the body, with its length if it is short.
async fn with_file(
    mut parts: Parts,
    file: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
    idle: std::time::Duration,
) -> S3Result<Request<s3s::Body>> {
    let mut file = Box::pin(file.fuse());
    let mut first = Vec::new();
    let mut size = 0;
    let read_ahead = async {
        while let Some(piece) = file.try_next().await? {
            size += piece.len();
            first.push(Ok(piece));
            if size > SIZED_BYTES_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    };
    if receiving(timeout(idle, read_ahead)).await.unwrap_or(Ok(false)).map_err(from_body)? {
        parts.headers.insert(CONTENT_LENGTH, size.into());
    }
    let body = StreamBody::new(stream::iter(first).chain(file).map_ok(Frame::data));
    Ok(Request::from_parts(parts, s3s::Body::http_body_unsync(body)))
}

fn malformed(error: impl std::fmt::Display) -> S3Error {
    let why: String = error.to_string().chars().filter(|c| !c.is_control()).take(200).collect();
    s3_error!(MalformedPOSTRequest, "The body is not well-formed multipart/form-data: {why}")
}

/// Reads up to the file. Fields after it are ignored, as in S3.
async fn read_fields(headers: &HeaderMap, body: RequestBody) -> S3Result<(Fields, Field<'static>)> {
    let boundary = multer::parse_boundary(joined(headers, "content-type").unwrap_or_default())
        .map_err(malformed)?;
    let is_in_file = Arc::new(AtomicBool::new(false));
    let mut form = Multipart::new(paced(body, Arc::clone(&is_in_file)), boundary);
    let mut fields = Fields::new();
    let mut size = 0;
    while let Some(field) = form.next_field().await.map_err(malformed)? {
        let name = field.name().unwrap_or_default().to_ascii_lowercase();
        if name == "file" {
            is_in_file.store(true, Ordering::Relaxed);
            return Ok((fields, field));
        }
        let value = field.bytes().await.map_err(malformed)?;
        size += name.len() + value.len();
        if size > FIELDS_BYTES_MAX {
            return Err(s3_error!(
                MaxPostPreDataLengthExceededError,
                "The fields before the file exceed {FIELDS_BYTES_MAX} bytes."
            ));
        }
        let value =
            String::from_utf8(value.into()).map_err(|_| malformed("a field is not UTF-8"))?;
        if fields.insert(name, value).is_some() {
            return Err(s3_error!(InvalidArgument, "A field of the form is repeated."));
        }
    }
    Err(s3_error!(InvalidArgument, "POST requires exactly one file, in a field named 'file'."))
}

/// `multer` buffers whatever is ready, and everything up to the next boundary of a field. This bounds both.
fn paced(
    body: RequestBody,
    is_in_file: Arc<AtomicBool>,
) -> impl Stream<Item = Result<Bytes, &'static str>> + Send {
    let mut body = body.into_data_stream();
    let mut size = 0;
    let mut pauses = false;
    stream::poll_fn(move |cx| {
        if std::mem::take(&mut pauses) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if size > HEAD_BYTES_MAX && !is_in_file.load(Ordering::Relaxed) {
            return Poll::Ready(Some(Err("the fields before the file are too large")));
        }
        let piece = std::task::ready!(body.poll_next_unpin(cx));
        size = size.saturating_add(piece.iter().flatten().map(Bytes::len).sum());
        pauses = true;
        Poll::Ready(piece.map(|piece| piece.map_err(|_| "the client disconnected")))
    })
}

/// The file, ending in an error unless it has one of these sizes.
fn limited(
    file: Field<'static>,
    sizes: RangeInclusive<u64>,
) -> impl Stream<Item = Result<Bytes, BodyError>> + Send {
    let (least, most) = sizes.into_inner();
    stream::try_unfold((file, 0), move |(mut file, size): (Field<'static>, u64)| async move {
        let incomplete = |_| BodyError::Malformed {
            what: "the file does not end with the form's boundary".to_owned(),
        };
        match file.chunk().await.map_err(incomplete)? {
            Some(piece) if size + piece.len() as u64 > most => Err(BodyError::TooLarge),
            Some(piece) => Ok(Some((piece.clone(), (file, size + piece.len() as u64)))),
            None if size < least => Err(BodyError::TooSmall),
            None => Ok(None),
        }
    })
}

/// The headers of the PutObject. Those of the POST itself are not signed, so they say nothing about the object.
fn headers(sent: &HeaderMap, fields: &Fields) -> S3Result<HeaderMap> {
    let kept = [HOST, REFERER, USER_AGENT]
        .into_iter()
        .filter_map(|name| Some((name.clone(), sent.get(name)?.clone())));
    let mut headers: HeaderMap = kept.collect();
    for (field, value) in fields {
        let (name, value) = match field.as_str() {
            "acl" | "x-amz-acl" => ("x-amz-acl", value.clone()),
            "tagging" => ("x-amz-tagging", tagging(value)?),
            name if meta::is_stored(name)
                || HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) =>
            {
                (name, value.clone())
            }
            name if name.starts_with("x-amz-") && !SIGNATURE_FIELDS.contains(&name) => {
                return Err(s3_error!(
                    NotImplemented,
                    "The field {name:?} is not supported in a form."
                ));
            }
            _ => continue,
        };
        let invalid = || s3_error!(InvalidArgument, "The field {field:?} is not a valid header.");
        let name = HeaderName::try_from(name).map_err(|_| invalid())?;
        headers
            .try_insert(name, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?)
            .map_err(|_| invalid())?;
    }
    Ok(headers)
}

/// A tagging document as the header.
fn tagging(xml: &str) -> S3Result<String> {
    let document = Document(crate::xml::simplify(Bytes::copy_from_slice(xml.as_bytes()))?);
    let tags = meta::tags_of(document.parse::<Tagging>()?.tag_set, meta::TAGS_MAX)?;
    let pairs: Vec<String> =
        tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
    Ok(pairs.join("&"))
}
