//! Runs a request in the retry loop of `object_store`, the only one that S3 requests have.
//!
//! That loop is private to its reads. So an [`Exchange`] is the HTTP service of one read: whenever `object_store` tries, it
//! sends its own request, with the exact key, and signed anew. All tries have one invocation id, by which a Lakeport store
//! applies a write only once. `object_store` paces and counts the tries, and resumes an object whose body breaks off.

use super::failure::{carry, explain, name_request, refusal, transient_error_in};
use super::transport::{Request, builder};
use crate::ClientError;
use crate::error::status_of;
use crate::store::{Ask, Store, chain, encode_path, harmless};
use async_trait::async_trait;
use http_body_util::BodyExt;
use lakeport_env::{Randomness, SystemRandom};
use object_store::aws::AwsCredential;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, GetOptions, GetResult, ObjectStore, RetryConfig};
use parking_lot::Mutex;
use reqwest::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, HeaderMap, LAST_MODIFIED, RANGE};
use reqwest::{Method, Response};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// A stray error costs a tenth of a second, and all retries together outlast the restart of a node: about half a minute.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(3),
        base: 30.0,
    },
    max_retries: 12,
    // It would count the time of a long download too.
    retry_timeout: Duration::MAX,
};
/// A store that restarts answers 503 or nothing, so an internal error that lasts will not pass.
const INTERNAL_ERRORS_MAX: u32 = 6;
/// A try that gets no response for so long has timed out, or is as good as that.
const SILENCE: Duration = Duration::from_secs(10);
/// Keeps a store that hangs from costing every retry a whole timeout.
const SILENT_TRIES_MAX: u32 = 4;

/// How the body of a successful response is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// The caller reads it from [`Received::response`].
    ByCaller,
    /// The body is read into [`Received::body`]. The request is repeated if it breaks off.
    Whole,
    /// The body is an object, which `object_store` reads.
    Object,
}

/// The first successful response.
#[derive(Default)]
pub(super) struct Received {
    pub(super) response: Option<Response>,
    pub(super) body: Vec<u8>,
    pub(super) headers: HeaderMap,
}

/// One request with all its tries.
#[derive(Clone)]
struct Exchange {
    store: Arc<Store>,
    request: Arc<Request>,
    invocation: String,
    reading: Reading,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    received: Option<Received>,
    n_internal_errors: u32,
    n_silent_tries: u32,
    has_renewed: bool,
}

/// Sends a request until it succeeds or fails for good. `range` is for [`Reading::Object`].
pub(super) async fn run(
    store: &Arc<Store>,
    request: &Request,
    reading: Reading,
    range: Option<Range<u64>>,
) -> Result<(Received, GetResult), ClientError> {
    let exchange = Exchange {
        store: Arc::clone(store),
        request: Arc::new(request.clone()),
        invocation: Uuid::from_bytes(SystemRandom.uuid_bytes()).to_string(),
        reading,
        state: Arc::default(),
    };
    let state = Arc::clone(&exchange.state);
    let client = builder(store, exchange).with_bucket_name("bucket").with_retry(RETRIES).build();
    let client = client.map_err(|error| explain(store, &error))?;
    let result = client.get_opts(&Path::from("object"), GetOptions::new().with_range(range)).await;
    let result = result.map_err(|error| explain(store, &error))?;
    let received = state.lock().received.take().unwrap_or_default();
    Ok((received, result))
}

/// A failed try.
struct Failed {
    error: ClientError,
    /// Whether the next try has another region or other credentials.
    is_corrected: bool,
}

impl From<ClientError> for Failed {
    fn from(error: ClientError) -> Self {
        Self { error: harmless(error), is_corrected: false }
    }
}

impl Exchange {
    /// Sends the request once, for the range that `object_store` asks for.
    async fn attempt(&self, asked: &HeaderMap) -> Result<HttpResponse, Failed> {
        let request = &self.request;
        let mut headers = request.headers.clone();
        headers.extend(asked.get(RANGE).map(|range| (RANGE, range.clone())));
        let path = encode_path(&request.path);
        let invocation = [("amz-sdk-invocation-id", self.invocation.clone())];
        let ask = Ask {
            query: &request.query,
            headers: &invocation,
            body: request.body.clone(),
            ..Ask::s3(&request.method, &path)
        };
        let region = self.store.region.lock().clone();
        let credential = self.store.credentials.current();
        let mut response = self.store.send_with(ask, headers).await?;
        if response.status().is_success() {
            return self.accept(response).await;
        }
        let status = response.status().as_u16();
        let headers = std::mem::take(response.headers_mut());
        let body = self.store.body(response).await?;
        let error = refusal(&self.store, status, &body);
        if let Some(named) = region.corrected(status, &headers, &body) {
            *self.store.region.lock() = named;
            return Err(Failed { error, is_corrected: true });
        }
        let is_corrected = self.renew(&error, &credential).await?;
        Err(Failed { error, is_corrected })
    }

    /// Keeps a successful response for the caller, and returns what `object_store` needs of it.
    async fn accept(&self, mut response: Response) -> Result<HttpResponse, Failed> {
        let mut received = Received::default();
        let mut passed = HttpResponse::new(Vec::<u8>::new().into());
        passed.headers_mut().insert(CONTENT_LENGTH, 0.into());
        match self.reading {
            Reading::ByCaller => received.response = Some(response),
            Reading::Whole => {
                received.body = self.store.body(response).await?;
                // S3 may report the failure of a copy, or of completing an upload, after the status 200.
                let may_fail_late = matches!(self.request.method, Method::POST | Method::PUT);
                if may_fail_late && let Some(error) = transient_error_in(&received.body) {
                    return Err(error.into());
                }
            }
            Reading::Object => {
                received.headers = std::mem::take(response.headers_mut());
                // `object_store` refuses an object whose metadata is not ASCII.
                for name in [CONTENT_LENGTH, CONTENT_RANGE, ETAG, LAST_MODIFIED] {
                    let value = received.headers.get(&name).cloned();
                    response.headers_mut().extend(value.map(|value| (name, value)));
                }
                let exchange = self.clone();
                let broken = move |error: reqwest::Error| {
                    let url = exchange.store.alias().url.clone();
                    let error = ClientError::Network { url, cause: chain(&error) };
                    exchange.carry(error, true)
                };
                let response = http::Response::<reqwest::Body>::from(response);
                passed = response.map(|body| HttpResponseBody::new(body.map_err(broken)));
            }
        }
        self.state.lock().received.get_or_insert(received);
        Ok(passed)
    }

    /// Whether there are other credentials after an error that may be theirs. Stores have no common code for an expiry.
    async fn renew(&self, error: &ClientError, used: &AwsCredential) -> Result<bool, ClientError> {
        let may_have_expired = match status_of(error) {
            Some(400) => error.code().contains("Token") || self.request.method == Method::HEAD,
            Some(401 | 403) => error.code() != "InvalidObjectState",
            _ => false,
        };
        let credentials = &self.store.credentials;
        if !may_have_expired {
            return Ok(false);
        } else if *credentials.current() != *used {
            return Ok(true);
        }
        let has_renewed = std::mem::replace(&mut self.state.lock().has_renewed, true);
        Ok(!has_renewed && credentials.renew(used).await?)
    }

    /// Counts a failure that took so long, and returns whether another try may succeed.
    fn may_pass(&self, error: &ClientError, took: Duration) -> bool {
        let mut state = self.state.lock();
        match status_of(error) {
            None if error.exit_code() == 3 => {
                state.n_silent_tries += u32::from(took >= SILENCE);
                state.n_silent_tries < SILENT_TRIES_MAX
            }
            Some(500) => {
                state.n_internal_errors += 1;
                state.n_internal_errors < INTERNAL_ERRORS_MAX
            }
            _ => error.exit_code() == 3 || error.code() == "RequestTimeout",
        }
    }

    fn carry(&self, error: ClientError, is_retryable: bool) -> HttpError {
        let kind = if is_retryable { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
        carry(kind, name_request(&self.store, &self.request, error))
    }
}

#[async_trait]
impl HttpService for Exchange {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let began = Instant::now();
        self.attempt(request.headers()).await.map_err(|Failed { error, is_corrected }| {
            let is_retryable = is_corrected || self.may_pass(&error, began.elapsed());
            self.carry(error, is_retryable)
        })
    }
}

impl HttpConnector for Exchange {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Exchange").field(&self.store.url().as_str()).finish()
    }
}
