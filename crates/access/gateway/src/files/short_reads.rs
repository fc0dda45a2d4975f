//! Saves work for a client that requests the rest of a file again and again, and disconnects after a few kilobytes.
//!
//! Spark 4.1's sharing connector does that for every 8 KiB. Socket buffers take far more before its disconnect arrives, so such a client
//! gets a short range first, and the rest only if it is still there after a pause. Single bytes are sent during the pause, because Java
//! does not finish closing a TLS socket until another byte arrives.

use super::data_files::range_of;
use axum::body::{Body, Bytes, to_bytes};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, RANGE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use lakeport_object::RangeSpec;
use quick_cache::sync::Cache;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

/// Such a client repeats its range without what one buffer took. Behind a proxy, that is all that shows of a disconnect.
const STEP_BYTES: u64 = 8 << 10;
/// That buffer also takes the headers of the response.
const STEP_BYTES_MIN: u64 = 7 << 10;
/// Such steps for one URL before the first pause. They are counted anew once a client has waited through one.
const STEPS_MIN: u32 = 4;
const FIRST_BYTES: u64 = 2 * STEP_BYTES;
/// Each waits a millisecond longer than the one before. Their 276 ms are longer than a round trip between continents.
const SINGLE_BYTES: usize = 24;
const REMEMBERED: usize = 16_384;

/// Finds such clients. URLs are known by their hashes.
pub(super) struct ShortReads {
    /// The first bytes of recent requests: by their URL, that byte's number in steps, and their last byte.
    ranges: Cache<[u64; 3], u64>,
    steps: Cache<u64, u32>,
    hasher: RandomState,
}

/// A request whose client is expected to disconnect.
pub(super) struct ShortRead {
    all: Arc<ShortReads>,
    url: u64,
    first: u64,
    range: RangeSpec,
}

impl ShortReads {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            ranges: Cache::new(REMEMBERED),
            steps: Cache::new(REMEMBERED),
            hasher: RandomState::new(),
        })
    }

    pub(super) fn detect(self: &Arc<Self>, parts: &Parts) -> Option<ShortRead> {
        let range = range_of(&parts.headers).filter(|_| parts.method == Method::GET)?;
        let (first, last) = match range {
            RangeSpec::From(first) => (first, u64::MAX),
            RangeSpec::FromTo(first, last) if last - first >= FIRST_BYTES => (first, last),
            _ => return None,
        };
        let url = self.hasher.hash_one(&parts.uri);
        let n_steps = self.steps.get(&url).unwrap_or(0);
        if n_steps >= STEPS_MIN {
            crate::audit::detail(&crate::audit::SHORT_READ);
            return Some(ShortRead { all: Arc::clone(self), url, first, range });
        }
        let key = |first: u64| [url, first / STEP_BYTES, last];
        let [lowest, highest] = [STEP_BYTES, STEP_BYTES_MIN].map(|step| first.wrapping_sub(step));
        let mut earlier =
            [lowest, highest].into_iter().filter_map(|near| self.ranges.get(&key(near)));
        if earlier.any(|earlier| (lowest..=highest).contains(&earlier)) {
            crate::audit::detail(&crate::audit::SHORT_READ);
            self.steps.insert(url, n_steps + 1);
        }
        self.ranges.insert(key(first), first);
        None
    }
}

fn replace(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

fn with_range(parts: &Parts, first: u64, last: u64) -> Parts {
    let mut parts = parts.clone();
    replace(&mut parts.headers, RANGE, &format!("bytes={first}-{last}"));
    parts
}

/// The size of the file that a partial response is from.
fn file_size(response: &Response<Body>) -> Option<u64> {
    response.headers().get(CONTENT_RANGE)?.to_str().ok()?.rsplit_once('/')?.1.parse().ok()
}

fn with_pause(mut bytes: Bytes) -> impl Stream<Item = Result<Bytes, axum::Error>> {
    let end = bytes.split_off(bytes.len().saturating_sub(SINGLE_BYTES));
    let single_bytes = stream::iter(end.into_iter().zip(0..)).then(|(byte, wait_ms)| async move {
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        Bytes::from(vec![byte])
    });
    stream::iter([bytes]).chain(single_bytes).map(Ok)
}

impl ShortRead {
    /// Responds with the requested range, which `read` gives in two parts.
    pub(super) async fn in_two_parts(
        self,
        parts: &Parts,
        read: impl Fn(Parts) -> BoxFuture<'static, Response<Body>> + Send + Sync + 'static,
    ) -> Response<Body> {
        let first = self.first;
        let next = self.first.saturating_add(FIRST_BYTES);
        let mut response = read(with_range(parts, first, next - 1)).await;
        let whole =
            file_size(&response).and_then(|size| Some((self.range.resolve(size).ok()?, size)));
        let Some((range, size)) = whole.filter(|(range, _)| range.end > next) else {
            return response;
        };
        let headers = response.headers_mut();
        let last = range.end - 1;
        headers.insert(CONTENT_LENGTH, range.len().into());
        replace(headers, CONTENT_RANGE, &format!("bytes {first}-{last}/{size}"));
        let etag = headers.get(ETAG).cloned();
        let parts = with_range(parts, next, last);
        let rest = async move {
            self.all.steps.remove(&self.url);
            let rest = read(parts).await;
            if (rest.status(), rest.headers().get(ETAG), file_size(&rest))
                == (StatusCode::PARTIAL_CONTENT, etag.as_ref(), Some(size))
            {
                Ok(rest.into_body().into_data_stream())
            } else {
                Err(axum::Error::new("the file has changed, or can no longer be read"))
            }
        };
        response.map(|body| {
            let first = stream::once(to_bytes(body, usize::MAX)).map_ok(with_pause).try_flatten();
            Body::from_stream(first.chain(stream::once(rest).try_flatten()))
        })
    }
}
