//! Serves data-file URLs: the bytes behind a shared table, to whoever holds a valid URL.
//!
//! Taken before the S3 API. GET and HEAD with one range; the object version is checked against the
//! grant when it names one. An open download is looked at again every second and cut when its token,
//! share or table is gone, or when that can't be confirmed for ten seconds.

use crate::authn::error::AuthError;
use crate::files::file_url::{HOLDER, is_file_url};
use crate::files::grant::Grant;
use crate::files::short_reads::ShortReads;
use crate::files::virtual_files::{self, REWRITTEN_FILES, VirtualFiles, is_virtual};
use crate::gateway::Gateway;
use crate::http::passthrough::PassedThrough;
use crate::http::request::Ingress;
use crate::limits::Arrival;
use axum::body::Body;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, HOST,
    LAST_MODIFIED,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use lakeport_http::is_holder_host;
use lakeport_object::{Engine, Error, GetRequest, ObjectInfo, RangeSpec, with_local_copies};
use lakeport_types::{BucketName, ByteRange, ErrorClass, HasClass, NodeId, ObjectKey};
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use std::time::Instant;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

const FILE_DELETED: &str = "This data file of the shared table was deleted, or its owner has erased rows. A stream must reload the table, with a new \
    checkpoint. Query the table again. If it still lists the \
                            file, ask the provider to restore the file or an earlier version of the table.";

/// The label of requests at the node that their URL names.
const AT_HOLDER: &str = "holder";

#[derive(Clone)]
pub struct DataFiles {
    node: NodeId,
    gateway: Arc<Gateway>,
    engine: Engine,
    virtual_files: Arc<dyn VirtualFiles>,
    short_reads: Arc<ShortReads>,
}

impl DataFiles {
    pub fn new(
        node: NodeId,
        gateway: Arc<Gateway>,
        engine: Engine,
        virtual_files: Arc<dyn VirtualFiles>,
    ) -> Self {
        Self { node, gateway, engine, virtual_files, short_reads: ShortReads::new() }
    }

    /// Whether a request is for this handler.
    pub fn takes(parts: &Parts) -> bool {
        is_file_url(parts.uri.query())
    }

    /// Answers a request. The body of a GET or HEAD is nothing we read.
    pub fn call<'a>(&'a self, parts: &'a Parts) -> BoxFuture<'a, Response<Body>> {
        Box::pin(async move {
            let started = Instant::now();
            let answer = match self.answer(parts).await {
                Ok(answer) => answer,
                Err(refusal) => refusal.into_response(),
            };
            let class = format!("{}xx", answer.status().as_u16() / 100);
            metrics::histogram!(
                "lakeport_sharing_file_get_duration_seconds", "code_class" => class
            )
            .record(started.elapsed());
            answer
        })
    }

    async fn answer(&self, parts: &Parts) -> Result<Response<Body>, Refusal> {
        let grant = self.gateway.verify_file_url(parts).await?;
        crate::audit::file_url_at(self.at(parts));
        let read = async move {
            if let Some(short) = self.short_reads.detect(parts) {
                let this = self.clone();
                return Box::pin(
                    short.in_two_parts(parts, move |parts| this.clone().read_part(grant, parts)),
                )
                .await;
            }
            self.read(grant, parts).await.unwrap_or_else(Refusal::into_response)
        };
        Ok(self
            .gateway
            .limit_file_read(
                grant,
                &parts.method,
                Ingress::of(&parts.extensions),
                Arrival::FILE_URL,
                Box::pin(read),
            )
            .await)
    }

    fn read_part(self, grant: Grant, parts: Parts) -> BoxFuture<'static, Response<Body>> {
        Box::pin(
            async move { self.read(grant, &parts).await.unwrap_or_else(Refusal::into_response) },
        )
    }

    async fn read(&self, grant: Grant, parts: &Parts) -> Result<Response<Body>, Refusal> {
        if is_virtual(parts.uri.path()) {
            let files = self.virtual_files.as_ref();
            let keeps_copy = self.keeps_copy(parts);
            let answer =
                virtual_files::answer(files, &self.gateway, grant, parts, keeps_copy).await;
            if answer.as_ref().is_err_and(|refusal| refusal.status == StatusCode::NOT_FOUND)
                && parts.uri.path().starts_with(REWRITTEN_FILES)
                && let Some(redirect) =
                    Box::pin(self.gateway.redirect_to_previous_release(parts, self.node)).await
            {
                return Ok(redirect);
            }
            return answer;
        }
        let (bucket, key) = object_of(parts.uri.path())?;
        let object = (bucket.as_str().to_owned(), key.as_str().to_owned());
        self.gateway.check_location(&grant, &object.0, &object.1).await?;
        let bucket = self.engine.bucket(&bucket).await?;
        let mut request = GetRequest::new(&bucket, key);
        request.range = range_of(&parts.headers);
        if parts.method == Method::HEAD {
            let head = self.gateway.head_shared(&self.engine, &grant, &request).await?;
            check_version(&grant, &head.info)?;
            return head_response(&head.info, head.range, head.is_partial, Body::empty());
        }
        let get = self.gateway.get_shared(&self.engine, &grant, &request);
        let answer = with_local_copies(self.keeps_copy(parts), get).await?;
        check_version(&grant, &answer.info)?;
        let body = answer.body.inspect_err(|error| tracing::error!(%error, "download failed"));
        let body =
            Body::from_stream(self.gateway.watch_shared_file(body, grant, &object.0, &object.1));
        head_response(&answer.info, answer.range, answer.is_partial, body)
    }

    /// Whether a request uses and fills the read cache. It does at the file's holder, and at every node if the balancer can't
    /// find the holder, because it passes TLS through and the host names none.
    fn keeps_copy(&self, parts: &Parts) -> bool {
        let header = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
        let is_routed = parts.extensions.get::<PassedThrough>().is_none()
            || header.or(parts.uri.host()).is_some_and(is_holder_host);
        !is_routed || self.at(parts) == AT_HOLDER
    }

    /// Whether a request has come to the node that its URL names: what metrics tell of balancers.
    fn at(&self, parts: &Parts) -> &'static str {
        let mut pairs = parts.uri.query().unwrap_or_default().split('&');
        let named = pairs.find_map(|pair| pair.strip_prefix(HOLDER)?.strip_prefix('='));
        if named.is_some_and(|named| named == self.node.to_string()) { AT_HOLDER } else { "other" }
    }
}

/// `/BUCKET/KEY`, decoded once.
fn object_of(path: &str) -> Result<(BucketName, ObjectKey), Refusal> {
    let absent = || Refusal::new(StatusCode::NOT_FOUND, "NoSuchKey");
    let decoded = percent_decode_str(path).decode_utf8().map_err(|_| absent())?;
    let (bucket, key) =
        decoded.strip_prefix('/').and_then(|p| p.split_once('/')).ok_or_else(absent)?;
    let bucket = BucketName::new(bucket).map_err(|_| absent())?;
    let key = ObjectKey::new(key).map_err(|_| absent())?;
    Ok((bucket, key))
}

fn check_version(grant: &Grant, info: &ObjectInfo) -> Result<(), Refusal> {
    // Written after the query: another file than the one that was listed.
    if grant.commit_order == 0 || info.commit_order <= grant.commit_order {
        return Ok(());
    }
    Err(Refusal::new(StatusCode::PRECONDITION_FAILED, "PreconditionFailed"))
}

/// One `bytes` range. Several, or anything else, are ignored: the whole object is sent (RFC 9110).
pub(crate) fn range_of(headers: &HeaderMap) -> Option<RangeSpec> {
    let text = headers.get(http::header::RANGE)?.to_str().ok()?;
    let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
    let number = |text: &str| -> Option<u64> {
        text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok())?
    };
    match (first, last) {
        ("", "") => None,
        ("", last) => Some(RangeSpec::Suffix(number(last)?)),
        (first, "") => Some(RangeSpec::From(number(first)?)),
        (first, last) => {
            let first = number(first)?;
            let last = number(last)?;
            (first <= last).then_some(RangeSpec::FromTo(first, last))
        }
    }
}

fn head_response(
    info: &ObjectInfo,
    range: ByteRange,
    is_partial: bool,
    body: Body,
) -> Result<Response<Body>, Refusal> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    let mut set = |name: http::HeaderName, value: String| {
        if let Ok(value) = HeaderValue::from_str(&value) {
            headers.insert(name, value);
        }
    };
    let content_type = info.headers.iter().find(|(name, _)| name == "content-type");
    let content_type =
        content_type.map_or("binary/octet-stream", |(_, value)| value.as_str()).to_owned();
    set(CONTENT_TYPE, content_type);
    set(CONTENT_LENGTH, range.len().to_string());
    set(ETAG, format!("\"{}\"", info.etag));
    set(LAST_MODIFIED, http_date(info.modified.secs()));
    set(ACCEPT_RANGES, "bytes".to_owned());
    // What a URL opens may be taken back: nobody between may keep a copy.
    set(CACHE_CONTROL, "private, no-store".to_owned());
    if is_partial && !range.is_empty() {
        set(CONTENT_RANGE, format!("bytes {}-{}/{}", range.start, range.end - 1, info.size));
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    Ok(response)
}

fn http_date(secs: u64) -> String {
    let moment = OffsetDateTime::from_unix_timestamp(i64::try_from(secs).unwrap_or(0));
    let text = moment.unwrap_or(OffsetDateTime::UNIX_EPOCH).format(&Rfc2822).unwrap_or_default();
    text.replace("+0000", "GMT")
}

/// An answer that is not the file, in S3's form: clients of these URLs take the store for S3.
pub(crate) struct Refusal {
    status: StatusCode,
    code: &'static str,
    /// Plain text without XML's special characters.
    message: &'static str,
    content_range: Option<String>,
}

impl Refusal {
    pub(crate) fn deleted() -> Self {
        Self { message: FILE_DELETED, ..Self::new(StatusCode::NOT_FOUND, "NoSuchKey") }
    }

    pub(crate) fn new(status: StatusCode, code: &'static str) -> Self {
        Self { status, code, message: code, content_range: None }
    }

    /// The same with a message that has none of XML's special characters.
    pub(crate) fn saying(self, message: &'static str) -> Self {
        Self { message, ..self }
    }

    fn into_response(self) -> Response<Body> {
        let code = self.code;
        let message = self.message;
        let text = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>"
        );
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = self.status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        let range = self.content_range.and_then(|range| HeaderValue::from_str(&range).ok());
        if let Some(range) = range {
            response.headers_mut().insert(CONTENT_RANGE, range);
        }
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(http::header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

impl From<AuthError> for Refusal {
    fn from(error: AuthError) -> Self {
        tracing::debug!(%error, "data-file URL refused");
        crate::audit::reason(&error);
        match error.class() {
            ErrorClass::Unavailable => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable")
            }
            _ if matches!(error, AuthError::Restricted { .. }) => Self {
                message: "The recipient is suspended, or this machine is outside its allowed address ranges. Ask the data provider.",
                ..Self::new(StatusCode::FORBIDDEN, "AccessDenied")
            },
            ErrorClass::Internal => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
            _ => {
                if matches!(error, AuthError::Expired) {
                    metrics::counter!("lakeport_sharing_url_expired_total").increment(1);
                }
                Self::new(StatusCode::FORBIDDEN, "AccessDenied")
            }
        }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        match &error {
            Error::RangeNotSatisfiable { size } => Self {
                content_range: Some(format!("bytes */{size}")),
                ..Self::new(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange")
            },
            _ => match error.class() {
                ErrorClass::NotFound => {
                    tracing::warn!(%error, "a shared table names a data file that does not exist");
                    Self::deleted()
                }
                ErrorClass::Unavailable | ErrorClass::Throttled => {
                    Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable")
                }
                _ => {
                    tracing::error!(%error, "data file can't be read");
                    Self::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError")
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges() {
        let check = |text: &str, expected: Option<RangeSpec>| {
            let mut headers = HeaderMap::new();
            headers.insert("range", text.parse().unwrap());
            assert_eq!(range_of(&headers), expected, "{text}");
        };
        check("bytes=0-3", Some(RangeSpec::FromTo(0, 3)));
        check("bytes=5-", Some(RangeSpec::From(5)));
        check("bytes=-8", Some(RangeSpec::Suffix(8)));
        for ignored in ["bytes=0-1,4-5", "bytes=-", "bytes=3-1", "items=0-1", "bytes=+1-2", "0-1"] {
            check(ignored, None);
        }
    }

    #[test]
    fn dates() {
        assert_eq!(http_date(1_795_132_800), "Fri, 20 Nov 2026 00:00:00 GMT");
    }
}
