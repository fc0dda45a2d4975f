//! Saves work for a client that requests the rest of a file again and again, and disconnects after a few kilobytes.
//!
//! Spark 4.1's sharing connector does that for every 8 KiB. Socket buffers take far more before its disconnect arrives, so such a client
//! gets a short range first, and the rest only if it is still there after a pause.

use super::data_files::range_of;
use axum::body::Body;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, RANGE};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use lakeport_object::{RangeSpec, ReadAhead};
use quick_cache::sync::Cache;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

const FIRST_BYTES: u64 = 16 << 10;
const PAUSE: Duration = Duration::from_millis(50);
/// Abandoned downloads of one URL before the first pause. A client that waits through one starts at zero, so a wrong guess costs
/// it less than 2 ms for each request.
const ABANDONED_MIN: u32 = 32;
const URLS_MAX: usize = 16_384;

/// Counts abandoned downloads by the hash of their URL.
pub(super) struct ShortReads {
    counts: Cache<u64, u32>,
    hasher: RandomState,
}

/// A download of a range, which counts as abandoned if it ends before its length and before the end of slow start.
pub(super) struct Download {
    all: Arc<ShortReads>,
    url: u64,
    first: u64,
    range: RangeSpec,
    bytes_expected: u64,
}

impl Drop for Download {
    fn drop(&mut self) {
        if self.bytes_expected > 0 {
            self.all.counts.insert(self.url, self.all.counts.get(&self.url).unwrap_or(0) + 1);
        }
    }
}

impl ShortReads {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { counts: Cache::new(URLS_MAX), hasher: RandomState::new() })
    }

    pub(super) fn begin(self: &Arc<Self>, parts: &Parts) -> Option<Download> {
        let range = range_of(&parts.headers).filter(|_| parts.method == Method::GET)?;
        let first = match range {
            RangeSpec::From(first) => first,
            RangeSpec::FromTo(first, last) if last - first >= FIRST_BYTES => first,
            _ => return None,
        };
        Some(Download {
            all: Arc::clone(self),
            url: self.hasher.hash_one(&parts.uri),
            first,
            range,
            bytes_expected: 0,
        })
    }
}

fn with_range(parts: &Parts, first: u64, last: u64) -> Parts {
    let mut parts = parts.clone();
    parts
        .headers
        .extend(HeaderValue::try_from(format!("bytes={first}-{last}")).map(|value| (RANGE, value)));
    parts
}

/// The size of the file that a partial response is from.
fn file_size(response: &Response<Body>) -> Option<u64> {
    response.headers().get(CONTENT_RANGE)?.to_str().ok()?.rsplit_once('/')?.1.parse().ok()
}

impl Download {
    pub(super) fn is_likely_short(&self) -> bool {
        self.all.counts.get(&self.url) >= Some(ABANDONED_MIN)
    }

    pub(super) fn watch(mut self, response: Response<Body>) -> Response<Body> {
        let range = file_size(&response).and_then(|size| self.range.resolve(size).ok());
        self.bytes_expected = range.map_or(0, |range| range.len().min(ReadAhead::SLOW_START_BYTES));
        response.map(|body| {
            Body::from_stream(
                body.into_data_stream().inspect_ok(move |bytes| self.count(bytes.len())),
            )
        })
    }

    fn count(&mut self, n_bytes: usize) {
        self.bytes_expected = self.bytes_expected.saturating_sub(n_bytes as u64);
    }

    /// Responds with the requested range, which `read` gives in two parts.
    pub(super) async fn in_two_parts(
        self,
        parts: &Parts,
        read: impl Fn(Parts) -> BoxFuture<'static, Response<Body>> + Send + Sync + 'static,
    ) -> Response<Body> {
        let (first, next) = (self.first, self.first.saturating_add(FIRST_BYTES));
        let mut response = read(with_range(parts, first, next - 1)).await;
        let whole =
            file_size(&response).and_then(|size| Some((self.range.resolve(size).ok()?, size)));
        let Some((range, size)) = whole.filter(|(range, _)| range.end > next) else {
            return response;
        };
        let (headers, last) = (response.headers_mut(), range.end - 1);
        headers.insert(CONTENT_LENGTH, range.len().into());
        headers.extend(
            HeaderValue::try_from(format!("bytes {first}-{last}/{size}"))
                .map(|value| (CONTENT_RANGE, value)),
        );
        let (etag, parts) = (headers.get(ETAG).cloned(), with_range(parts, next, last));
        let rest = async move {
            tokio::time::sleep(PAUSE).await;
            self.all.counts.remove(&self.url);
            let rest = read(parts).await;
            match (rest.status(), rest.headers().get(ETAG), file_size(&rest))
                == (StatusCode::PARTIAL_CONTENT, etag.as_ref(), Some(size))
            {
                true => Ok(rest.into_body().into_data_stream()),
                false => Err(axum::Error::new("the file has changed, or can no longer be read")),
            }
        };
        response.map(|body| {
            Body::from_stream(body.into_data_stream().chain(stream::once(rest).try_flatten()))
        })
    }
}
