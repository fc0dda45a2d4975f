//! The S3 client of the commands that write tables or copy files.
//!
//! `object_store` reads and writes objects. Its requests go through [`transport`], which signs them and sends them to the
//! alias, so it never uses another host, or credentials from the environment. Listings and deletions are in [`keys`]:
//! they must keep every key exactly, which `object_store` does not.

mod buckets;
mod encryption;
mod keys;
mod request;
mod tables;
mod transfer;
mod transport;
mod upload;
mod versions;
mod xml;

pub use buckets::{Entry, Page};
pub use tables::RemoteTables;
pub use transfer::{Multipart, Transfer};
pub use transport::Request;
pub use upload::{PART_BYTES, PARTS_MAX};
pub use versions::{Version, Versions, decode_key, parse_time_ms};
pub use xml::Element;

use crate::ClientError;
use crate::store::{REGION, Store, encode};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ClientOptions, GetOptions, GetResult, ObjectStore, PutMode, RetryConfig};
use std::time::Duration;
use transport::{S3Error, Transport};

/// How often a download resumes after its response broke off: nodes may stop while a file is read.
const RESUMES_MAX: usize = 5;
/// Far above the limits of S3, and below the length of a URL at which `object_store` panics.
const NAME_BYTES_MAX: usize = 4_096;

#[derive(Clone)]
pub struct S3 {
    transport: Transport,
}

impl S3 {
    /// Nothing is sent yet.
    pub fn new(store: Store) -> Self {
        Self { transport: Transport::new(store) }
    }

    /// The bytes of an object of any size.
    pub async fn read(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        let object = self.open(bucket, key, GetOptions::default()).await?;
        Ok(object.into_stream().map_err(|e| self.explain(&e)))
    }

    /// `None` if the object does not exist.
    pub async fn size(&self, bucket: &str, key: &str) -> Result<Option<u64>, ClientError> {
        let options = GetOptions { head: true, ..GetOptions::default() };
        match self.open(bucket, key, options).await {
            Ok(object) => Ok(Some(object.meta.size)),
            // A response to HEAD has no error document.
            Err(ClientError::Foreign { status: 404, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Starts reading an object.
    async fn open(
        &self,
        bucket: &str,
        key: &str,
        options: GetOptions,
    ) -> Result<GetResult, ClientError> {
        let client = self.client(bucket, RESUMES_MAX)?;
        let path = path_of(key)?;
        let is_head = options.head;
        let opened = client.get_opts(&path, options).await;
        opened.map_err(|e| match self.explain(&e) {
            ClientError::Foreign { status: 403, .. } if is_head => S3Error::denied(),
            error => error,
        })
    }

    /// Writes an object in one request.
    pub async fn put(
        &self,
        bucket: &str,
        key: &str,
        bytes: Bytes,
        mode: PutMode,
    ) -> Result<(), ClientError> {
        let client = self.client(bucket, 0)?;
        let path = path_of(key)?;
        let written = client.put_opts(&path, bytes.into(), mode.into()).await;
        written.map(drop).map_err(|e| self.explain(&e))
    }

    /// The client of a bucket. It retries no failed request, as that is the job of the transport.
    fn client(&self, bucket: &str, n_resumes: usize) -> Result<AmazonS3, ClientError> {
        check_length("bucket name", bucket)?;
        let store = self.transport.store();
        let retry = RetryConfig {
            max_retries: n_resumes,
            retry_timeout: Duration::MAX,
            ..RetryConfig::default()
        };
        let built = lakeport_http::s3_builder(self.transport.clone())
            .with_endpoint(store.url().as_str())
            .with_region(REGION)
            // Encoded like a key, and once more because it becomes part of URLs as it is.
            .with_bucket_name(encode(&encode(bucket)))
            // Without a key the builder would set up the instance metadata service.
            .with_access_key_id(&store.alias().access_key)
            .with_secret_access_key(&store.alias().secret_key)
            .with_skip_signature(true)
            .with_client_options(
                ClientOptions::new().with_default_content_type("application/octet-stream"),
            )
            .with_retry(retry)
            .build();
        built.map_err(|e| self.explain(&e))
    }

    /// The error of the transport, or else what `object_store` found wrong with a response.
    fn explain(&self, error: &object_store::Error) -> ClientError {
        let invalid = || self.transport.store().foreign(200, error.to_string().as_bytes());
        transport::failure_in(error).unwrap_or_else(invalid)
    }
}

/// The path that stands for a key. A `Path` cannot hold every key (no empty segment, outer slash or control character), so
/// it holds the key percent-encoded, and the transport decodes it.
fn path_of(key: &str) -> Result<Path, ClientError> {
    check_length("key", key)?;
    let path = Path::parse(encode(key)).ok().filter(|_| !key.is_empty());
    path.ok_or_else(|| {
        ClientError::usage(format!("invalid key '{key}'"), "check the table's location")
    })
}

fn check_length(what: &str, name: &str) -> Result<(), ClientError> {
    if name.len() > NAME_BYTES_MAX {
        let message = format!("a {what} of {} bytes is too long", name.len());
        return Err(ClientError::usage(message, "use a shorter name"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Trust;
    use crate::store::tests::{http, serve};

    /// The request of a conditional write, and its result.
    async fn put_new(key: &str, response: String) -> (String, Result<(), ClientError>) {
        let (alias, server) = serve(response);
        let s3 = S3::new(Store::new(alias, &Trust::default()).unwrap());
        let result = s3.put("b 1", key, Bytes::new(), PutMode::Create).await;
        (server.join().unwrap(), result)
    }

    #[tokio::test]
    async fn keys_are_sent_exactly() {
        for (key, sent) in [
            ("t/p=a%20b/1", "t/p%3Da%2520b/1"),
            ("t/a b+c#d?ä", "t/a%20b%2Bc%23d%3F%C3%A4"),
            ("/t//a\r/", "/t//a%0D/"),
        ] {
            let (request, result) = put_new(key, http("200 OK\r\netag: \"1\"", "")).await;
            result.unwrap();
            assert!(request.starts_with(&format!("PUT /b%201/{sent} HTTP/1.1")), "{request}");
            assert!(
                request.contains("if-none-match: *") && request.contains("Credential=AKID/"),
                "{request}"
            );
        }
        for key in [String::new(), "..".to_owned(), "a".repeat(70_000)] {
            assert_eq!(path_of(&key).unwrap_err().exit_code(), 2);
        }
    }

    #[tokio::test]
    async fn the_error_of_the_store_comes_through() {
        let body = "<Error><Code>AccessDenied</Code><Message>no</Message></Error>";
        let error = put_new("t/0.json", http("403 Forbidden", body)).await.1.unwrap_err();
        assert_eq!((error.code(), error.exit_code()), ("AccessDenied", 4));
        assert_eq!(error.to_string(), "no");
    }
}
