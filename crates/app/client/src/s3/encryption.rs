//! The encryption of objects, and the headers that ask for it.

use super::S3;
use super::buckets::request;
use super::failure::S3Error;
use crate::ClientError;
use lakeport_table_read::{SourceEncryption, Sse};
use reqwest::Method;
use reqwest::header::{HeaderMap, HeaderValue};
use serde::Deserialize;

const ALGORITHM: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// The response to `GetBucketEncryption`.
#[derive(Deserialize)]
struct Configuration {
    #[serde(rename = "Rule")]
    rule: Rule,
}

#[derive(Deserialize)]
struct Rule {
    #[serde(rename = "ApplyServerSideEncryptionByDefault")]
    default: ByDefault,
}

#[derive(Deserialize)]
struct ByDefault {
    #[serde(rename = "SSEAlgorithm")]
    algorithm: String,
    #[serde(rename = "KMSMasterKeyID")]
    key_id: Option<String>,
}

fn sse_of(algorithm: &str, key_id: Option<&str>) -> Sse {
    match algorithm {
        "AES256" => Sse::S3,
        _ => Sse::Kms(key_id.unwrap_or_default().to_owned()),
    }
}

impl S3 {
    /// The same client, whose new objects ask for this encryption.
    pub(super) fn encrypting(&self, sse: Option<&Sse>) -> Result<Self, ClientError> {
        let mut headers = HeaderMap::new();
        match sse {
            None | Some(Sse::Customer(_)) => {}
            Some(Sse::S3) => {
                headers.insert(ALGORITHM, HeaderValue::from_static("AES256"));
            }
            Some(Sse::Kms(id)) => {
                headers.insert(ALGORITHM, HeaderValue::from_static("aws:kms"));
                let invalid = |_| {
                    let remedy = "use a name from `lakeport admin kms list`";
                    ClientError::usage("the KMS key ID is invalid", remedy)
                };
                if !id.is_empty() {
                    headers.insert(KMS_KEY, HeaderValue::from_str(id).map_err(invalid)?);
                }
            }
        }
        Ok(Self { transport: self.transport.with_encryption(headers) })
    }

    pub(super) async fn encryption(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<SourceEncryption, ClientError> {
        let request = request(Method::HEAD, format!("/{bucket}/{key}"), &[]);
        let response = match self.transport.send(&request).await {
            // A response to HEAD has no error document. One for an object with SSE-C needs its key.
            Err(ClientError::Foreign { status: 400, .. }) => {
                return Ok(SourceEncryption::of_customer_key());
            }
            Err(ClientError::Foreign { status: 403, .. }) => return Err(S3Error::denied()),
            response => response?,
        };
        let header = |name: &str| response.headers().get(name)?.to_str().ok();
        let sse = header(ALGORITHM).map(|algorithm| sse_of(algorithm, header(KMS_KEY)));
        Ok(SourceEncryption::of_sse(sse.as_ref()))
    }

    /// The default encryption of a bucket; `None` also if the user may not read it.
    pub(super) async fn default_encryption(&self, bucket: &str) -> Option<Sse> {
        let query = [("encryption", Some(""))];
        let request = request(Method::GET, format!("/{bucket}/"), &query);
        let body = self.fetch(&request).await.ok()?;
        let configuration: Configuration = quick_xml::de::from_reader(&body[..]).ok()?;
        let default = configuration.rule.default;
        Some(sse_of(&default.algorithm, default.key_id.as_deref()))
    }
}
