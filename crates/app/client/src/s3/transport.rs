//! Sends S3 requests to the store of an alias, and decides which of them are sent again.
//!
//! Every body is signed with its SHA-256, so what arrives is what was sent. A request that gets no response, or finds the
//! store busy, is sent again: nodes may stop during a long import. That is safe for the conditional write of a
//! commit too: the store applies all tries with one invocation id only once.

use crate::ClientError;
use crate::store::{Ask, Service, Store, chain, encode_path, harmless};
use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use lakeport_env::{Backoff, Randomness, SystemRandom};
use lakeport_types::error_chain;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use reqwest::header::HeaderMap;
use reqwest::{Method, Response};
use serde::Deserialize;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// These attempts outlast the restart of a node.
const RESENDS: Backoff = Backoff::constant(Duration::from_secs(3)).attempts(10);

/// A store, and the encryption headers of new objects.
#[derive(Clone)]
pub(super) struct Transport(Arc<Store>, HeaderMap);

/// An S3 request. Its path and query are not encoded.
#[derive(Clone)]
pub struct Request {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) query: Vec<(String, String)>,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct S3Error {
    pub(super) code: String,
    #[serde(default)]
    pub(super) message: String,
}

/// Carries our own error through `object_store`, which only lends its causes.
#[derive(Debug, thiserror::Error)]
#[error("the request failed")]
struct Failure(Mutex<Option<ClientError>>);

impl Transport {
    pub(super) fn new(store: Store) -> Self {
        Self(Arc::new(store), HeaderMap::new())
    }

    pub(super) fn with_encryption(&self, headers: HeaderMap) -> Self {
        Self(Arc::clone(&self.0), headers)
    }

    pub(super) fn store(&self) -> &Store {
        &self.0
    }

    /// Sends a request until it succeeds or fails for good. Each try is signed again, and has the same invocation id.
    pub(super) async fn send(&self, request: &Request) -> Result<Response, ClientError> {
        let id = Uuid::from_bytes(SystemRandom.uuid_bytes()).to_string();
        let path = encode_path(&request.path);
        let headers = [("amz-sdk-invocation-id", id)];
        let mut retries = RESENDS.start();
        loop {
            let ask = Ask {
                method: &request.method,
                path: &path,
                service: Service::S3,
                query: &request.query,
                headers: &headers,
                is_repeatable: true,
                body: request.body.clone(),
            };
            let error = match self.0.send_with(ask, request.headers.clone()).await {
                Ok(response) if response.status().is_success() => return Ok(response),
                Ok(response) => {
                    let status = response.status().as_u16();
                    let body = self.0.body(response).await?;
                    error_in(status, &body).unwrap_or_else(|| self.0.foreign(status, &body))
                }
                Err(error) => error,
            };
            if error.exit_code() != 3 || !retries.wait().await {
                return Err(error);
            }
        }
    }

    async fn forward(&self, mut request: Request) -> Result<HttpResponse, ClientError> {
        let is_put = request.method == Method::PUT && request.query.is_empty();
        if is_put || request.query.iter().any(|(name, _)| name == "uploads") {
            request.headers.extend(self.1.clone());
        }
        let response = self.send(&request).await?;
        if request.method == Method::POST {
            // S3 lets a store report in the body that completing an upload failed.
            let body = self.0.body(response).await.map_err(harmless)?;
            return error_in(500, &body).map_or_else(|| Ok(HttpResponse::new(body.into())), Err);
        }
        let url = self.0.alias().url.clone();
        let broken = move |error: reqwest::Error| {
            let url = url.clone();
            let cause = chain(&error);
            carry(ClientError::Network { url, cause })
        };
        let response = http::Response::<reqwest::Body>::from(response);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(broken))))
    }
}

impl S3Error {
    pub(super) fn denied() -> ClientError {
        ClientError::refused(403, "AccessDenied", "Access denied")
    }

    pub(super) fn with_status(self, status: u16) -> ClientError {
        ClientError::refused(status, &self.code, &self.message)
    }
}

/// The error that a response body holds, if it is one.
pub(super) fn error_in(status: u16, body: &[u8]) -> Option<ClientError> {
    let error: S3Error = quick_xml::de::from_reader(body).ok()?;
    Some(error.with_status(status))
}

/// `object_store` never sends a request again after an error of this kind.
fn carry(error: ClientError) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, Failure(Mutex::new(Some(error))))
}

/// Takes the transport's error out of one of `object_store`.
pub(super) fn failure_in(error: &object_store::Error) -> Option<ClientError> {
    let failure = error_chain(error).find_map(|cause| cause.downcast_ref::<Failure>())?;
    failure.0.lock().take()
}

#[async_trait]
impl HttpService for Transport {
    /// Takes only the path and query of the URL. `object_store` writes a space in a query as `+`, which S3 signs as itself.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        // Once for the URL, and once for `path_of`.
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let query = parts.uri.query().unwrap_or_default().as_bytes();
        let request = Request {
            method: parts.method,
            path: decode(&decode(parts.uri.path())),
            query: url::form_urlencoded::parse(query).into_owned().collect(),
            headers: parts.headers,
            body,
        };
        self.forward(request).await.map_err(carry)
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transport").field(&self.0.url().as_str()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_s3() {
        let text = "<?xml version=\"1.0\"?><Error><Code>NoSuchBucket</Code>\
                    <Message>a &lt;b&gt; &amp;amp;</Message></Error>";
        let error = error_in(404, text.as_bytes()).unwrap();
        assert_eq!((error.exit_code(), error.to_string()), (5, "a <b> &amp;".to_owned()));
        for other in ["<CompleteMultipartUploadResult/>", "", "Bad Gateway"] {
            assert!(error_in(200, other.as_bytes()).is_none(), "{other}");
        }
    }
}
