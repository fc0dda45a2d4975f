//! Requests for the operations that `object_store` does not have.

use super::S3;
use super::failure::error_in;
use super::transport::Request;
use super::xml::Element;
use crate::ClientError;
use crate::store::Store;
use bytes::Bytes;
use lakeport_checksum::s3::Md5;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Response};

impl Request {
    /// `path` is `BUCKET` or `BUCKET/KEY`.
    pub fn new(method: Method, path: &str) -> Self {
        super::buckets::request(method, format!("/{path}"), &[])
    }

    /// `BUCKET` or `BUCKET/KEY`.
    pub fn path(&self) -> &str {
        self.path.strip_prefix('/').unwrap_or(&self.path)
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    pub fn with_method(self, method: Method) -> Self {
        Self { method, ..self }
    }

    /// Sets these headers, whatever bytes their values have.
    pub fn with_headers<'a>(
        mut self,
        headers: impl IntoIterator<Item = (&'a HeaderName, &'a HeaderValue)>,
    ) -> Self {
        for (name, value) in headers {
            self.headers.insert(name.clone(), value.clone());
        }
        self
    }

    pub fn query(mut self, name: &str, value: &str) -> Self {
        self.query.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> Result<Self, ClientError> {
        let (Ok(key), Ok(value)) =
            (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
        else {
            let message = format!("the header '{name}' has characters that can't be sent");
            return Err(ClientError::refused(400, "InvalidHeader", &message));
        };
        self.headers.insert(key, value);
        Ok(self)
    }

    pub fn body(self, body: Bytes) -> Self {
        Self { body, ..self }
    }

    /// A body with the `Content-MD5` that configurations need.
    pub fn document(self, text: String) -> Result<Self, ClientError> {
        let digest = Md5::digest(text.as_bytes()).to_base64();
        self.body(text.into()).header("content-md5", &digest)
    }
}

impl S3 {
    pub fn store(&self) -> &Store {
        self.transport.store()
    }

    /// Sends a request until it succeeds or fails for good.
    pub async fn send(&self, request: &Request) -> Result<Response, ClientError> {
        self.transport.send(request).await
    }

    /// The same, and reads the response. One that breaks off is requested again.
    pub async fn fetch(&self, request: &Request) -> Result<Vec<u8>, ClientError> {
        self.transport.fetch(request).await
    }

    /// The same for a response in XML, which may be an error despite its status.
    pub async fn fetch_xml(&self, request: &Request) -> Result<Element, ClientError> {
        let body = self.fetch(request).await?;
        let root = Element::parse(&body).filter(|root| root.name != "Error");
        root.ok_or_else(|| error_in(500, &body).unwrap_or_else(|| self.store().foreign(200, &body)))
    }
}
