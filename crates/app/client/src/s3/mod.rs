//! The S3 client of the commands that write tables or copy files.
//!
//! `object_store` reads and writes objects, and retries every request ([`retry`]). All go through [`transport`], which signs
//! them and sends them to the alias, so it never uses another store, or credentials from the environment. Listings and
//! deletions are in [`keys`]: they must keep every key exactly, which `object_store` does not.

mod buckets;
mod download;
mod encryption;
mod failure;
mod keys;
mod request;
mod retry;
mod tables;
mod transport;
mod upload;
mod versions;
mod xml;

pub use buckets::{Entry, Page};
pub use download::Download;
pub use keys::{Level, identity};
pub use tables::RemoteTables;
pub use transport::Request;
pub use upload::{PART_BYTES, PARTS_MAX};
pub use versions::{Version, Versions, decode_key, parse_time_ms};
pub use xml::Element;

use crate::ClientError;
use crate::store::{Store, encode};
use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, PutMode, RetryConfig};
use transport::Transport;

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

    /// Writes an object in one request.
    pub async fn put(
        &self,
        bucket: &str,
        key: &str,
        bytes: Bytes,
        mode: PutMode,
    ) -> Result<(), ClientError> {
        let client = self.client(bucket)?;
        let path = path_of(key)?;
        let written = client.put_opts(&path, bytes.into(), mode.into()).await;
        written.map(drop).map_err(|e| self.explain(&e))
    }

    /// The client that writes to a bucket. It has no retries of its own, as the transport has them.
    fn client(&self, bucket: &str) -> Result<AmazonS3, ClientError> {
        check_length("bucket name", bucket)?;
        let built = transport::builder(self.store(), self.transport.clone())
            // Encoded like a key, and once more because it becomes part of URLs as it is.
            .with_bucket_name(encode(&encode(bucket)))
            .with_client_options(
                ClientOptions::new().with_default_content_type("application/octet-stream"),
            )
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .build();
        built.map_err(|e| self.explain(&e))
    }

    fn explain(&self, error: &object_store::Error) -> ClientError {
        failure::explain(self.store(), error)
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
