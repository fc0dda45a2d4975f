//! S3 clients of `object_store`, which would otherwise set up HTTP by rules of its own.

use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector};

/// Makes `object_store` use a client of [`crate::ClientBuilder`].
#[derive(Debug)]
pub struct S3Connector(pub reqwest::Client);

impl HttpConnector for S3Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

/// A builder whose requests all go through `connector`. It reads no `AWS_…` variable.
pub fn s3_builder(connector: impl HttpConnector) -> AmazonS3Builder {
    #[expect(clippy::disallowed_methods, reason = "this is the one set-up")]
    AmazonS3Builder::new().with_http_connector(connector)
}
