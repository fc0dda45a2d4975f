//! Files that recipients fetch like those of a table, but that are no objects: they are made, or cut out
//! of one, when they are asked for. Who makes them is above the gateway; who may have them is decided
//! here, as for every data-file URL.

use crate::files::data_files::{Refusal, range_of};
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt};
use http::header::{ACCEPT_RANGES, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use lakeport_object::{ReadAhead, stream_with_local_copies, with_local_copies};
use lakeport_types::{ByteRange, ErrorClass};
use percent_encoding::percent_decode_str;
use std::io;
use std::sync::Arc;

/// Where deletion vectors are that belong to a table and are no objects.
pub const VIRTUAL_VECTORS: &str = "/_lakeport/dv/";

/// Where the rewritten files of shared tables are.
pub const REWRITTEN_FILES: &str = "/_lakeport/rewritten/";

const EVICTED: &str = "This rewritten file of the shared table was evicted from the cache and cannot be recreated, its \
                       source was deleted, its owner has erased rows, or another release of the store listed it. Query the table again. If that does \
                       not help, a stream must reload the table, with a new checkpoint.";

#[async_trait]
pub trait VirtualFiles: Send + Sync {
    /// Finds a file of the granted table by its decoded path below [`VIRTUAL_VECTORS`]. The
    /// implementation logs the reason for a failure.
    async fn find(&self, grant: &Grant, path: &str) -> Result<Box<dyn VirtualFile>, ErrorClass>;

    /// The same below [`REWRITTEN_FILES`].
    async fn find_rewritten(
        &self,
        grant: &Grant,
        path: &str,
    ) -> Result<Box<dyn VirtualFile>, ErrorClass>;
}

#[async_trait]
pub trait VirtualFile: Send + Sync {
    /// Bytes.
    fn size(&self) -> u64;

    /// The bucket and key of the object that it is made of. Its URL ends when the table loses that object's location.
    fn source(&self) -> (&str, &str);

    /// Some of its bytes; the range lies in it.
    async fn read(
        &self,
        range: ByteRange,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, ErrorClass>;
}

impl dyn VirtualFile {
    /// As [`VirtualFile::read`], for a client that may disconnect before the end of the range. With `keeps_copy`
    /// it reads through this node's local copies.
    pub fn download(
        &self,
        range: ByteRange,
        keeps_copy: bool,
    ) -> BoxFuture<'_, Result<BoxStream<'static, io::Result<Bytes>>, ErrorClass>> {
        let read_ahead = ReadAhead::of_request(range, self.size());
        let body = read_ahead.scope(with_local_copies(keeps_copy, self.read(range)));
        body.map_ok(move |body| {
            read_ahead.follow(stream_with_local_copies(keeps_copy, body)).boxed()
        })
        .boxed()
    }
}

/// Whether a path is that of a virtual file.
pub(crate) fn is_virtual(path: &str) -> bool {
    path.starts_with(VIRTUAL_VECTORS) || path.starts_with(REWRITTEN_FILES)
}

/// Answers a request whose grant is proven.
pub(crate) async fn answer(
    files: &dyn VirtualFiles,
    gateway: &Arc<Gateway>,
    grant: Grant,
    parts: &Parts,
    keeps_copy: bool,
) -> Result<Response<Body>, Refusal> {
    let absent = || Refusal::new(StatusCode::NOT_FOUND, "NoSuchKey");
    let path = percent_decode_str(parts.uri.path()).decode_utf8();
    let path = path.map_err(|_| absent())?;
    let rewritten = path.strip_prefix(REWRITTEN_FILES);
    let refuse = |class: ErrorClass| match class {
        ErrorClass::NotFound | ErrorClass::InvalidInput if rewritten.is_some() => {
            absent().saying(EVICTED)
        }
        class => Refusal::from(class),
    };
    let file = match (rewritten, path.strip_prefix(VIRTUAL_VECTORS)) {
        (Some(path), _) => files.find_rewritten(&grant, path).await,
        (_, Some(path)) => files.find(&grant, path).await,
        (None, None) => Err(ErrorClass::NotFound),
    };
    let file = file.map_err(refuse)?;
    let (bucket, key) = file.source();
    gateway.check_location(&grant, bucket, key).await?;
    let size = file.size();
    let wanted = range_of(&parts.headers);
    let range = match wanted {
        Some(range) => range.resolve(size)?,
        None => ByteRange::all(size),
    };
    let body = match parts.method {
        Method::HEAD => Body::empty(),
        _ => {
            let bytes = file.download(range, keeps_copy).await.map_err(refuse)?;
            Body::from_stream(gateway.watch_shared_file(bytes, grant, bucket, key))
        }
    };
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("binary/octet-stream"));
    headers.insert(CONTENT_LENGTH, HeaderValue::from(range.len()));
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-store"));
    // Also for a range that is the whole: some clients insist on it.
    if wanted.is_some() {
        let text = format!("bytes {}-{}/{size}", range.start, range.end - 1);
        if let Ok(text) = HeaderValue::from_str(&text) {
            headers.insert(CONTENT_RANGE, text);
        }
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    Ok(response)
}

impl From<ErrorClass> for Refusal {
    fn from(class: ErrorClass) -> Self {
        match class {
            ErrorClass::NotFound | ErrorClass::InvalidInput => Self::deleted(),
            ErrorClass::PreconditionFailed => {
                Self::new(StatusCode::PRECONDITION_FAILED, "PreconditionFailed")
            }
            ErrorClass::Unavailable | ErrorClass::Throttled => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable")
            }
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
        }
    }
}
