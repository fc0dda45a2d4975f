//! Sends S3 requests to the store of an alias, also those that `object_store` builds for its writes.
//!
//! Every body is signed with its SHA-256, so what arrives is what was sent. Every request has the retries of [`retry`].

use super::failure::{carry, error_in};
use super::retry::{self, Reading};
use crate::ClientError;
use crate::store::{REGION, Store};
use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use percent_encoding::percent_decode_str;
use reqwest::header::HeaderMap;
use reqwest::{Method, Response};
use std::fmt;
use std::sync::Arc;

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

/// Begins a client of `object_store` that leaves signing and sending to `connector`.
pub(super) fn builder(store: &Store, connector: impl HttpConnector) -> AmazonS3Builder {
    lakeport_http::s3_builder(connector)
        .with_endpoint(store.url().as_str())
        .with_region(REGION)
        // Without a key the builder would set up the instance metadata service.
        .with_access_key_id("unused")
        .with_secret_access_key("unused")
        .with_skip_signature(true)
}

impl Transport {
    pub(super) fn new(store: Store) -> Self {
        Self(Arc::new(store), HeaderMap::new())
    }

    pub(super) fn with_encryption(&self, headers: HeaderMap) -> Self {
        Self(Arc::clone(&self.0), headers)
    }

    pub(super) fn store(&self) -> &Arc<Store> {
        &self.0
    }

    /// Sends a request until it succeeds or fails for good.
    pub(super) async fn send(&self, request: &Request) -> Result<Response, ClientError> {
        let (received, _) = Box::pin(retry::run(&self.0, request, Reading::ByCaller, None)).await?;
        received.response.ok_or_else(|| self.0.foreign(200, b""))
    }

    /// The same until the body of the response has arrived too.
    pub(super) async fn fetch(&self, request: &Request) -> Result<Vec<u8>, ClientError> {
        let (received, _) = Box::pin(retry::run(&self.0, request, Reading::Whole, None)).await?;
        Ok(received.body)
    }

    async fn forward(&self, mut request: Request) -> Result<HttpResponse, ClientError> {
        let is_put = request.method == Method::PUT && request.query.is_empty();
        if is_put || request.query.iter().any(|(name, _)| name == "uploads") {
            request.headers.extend(self.1.clone());
        }
        if request.method == Method::POST {
            // S3 lets a store report in the body that completing an upload failed.
            let body = self.fetch(&request).await?;
            return error_in(500, &body).map_or_else(|| Ok(HttpResponse::new(body.into())), Err);
        }
        // The response to a write has nothing but headers.
        let response = http::Response::<reqwest::Body>::from(self.send(&request).await?);
        Ok(response.map(|_| Bytes::new().into()))
    }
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
        self.forward(request).await.map_err(|error| carry(HttpErrorKind::Unknown, error))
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
