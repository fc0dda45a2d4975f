//! The KMS key of a table or warehouse, which every new object there gets, whoever writes it.

use crate::bucket::BucketHandle;
use crate::encryption::Sse;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_kms::{DEFAULT_KEY, EncryptionTarget, OTHER_THAN_TABLE_KEY};
use lakeport_metadata::{Freshness, MetadataError};

impl Engine {
    /// Returns the encryption settings that apply to a new object at `key`.
    pub fn encryption_target<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a str,
    ) -> BoxFuture<'a, Result<EncryptionTarget, Error>> {
        Box::pin(async move {
            Ok(EncryptionTarget {
                required_key: self.required_key(bucket, key).await?,
                default: self.effective_sse(bucket, None).await?,
            })
        })
    }

    /// The key of the table that owns this location, or else of the warehouse.
    pub(crate) async fn required_key(
        &self,
        bucket: &BucketHandle,
        key: &str,
    ) -> Result<Option<String>, Error> {
        let view = self.metadata().control(Freshness::Confirmed).await?;
        let required = view.kms_key_at(bucket.name.as_str(), key);
        Ok(required.map_err(MetadataError::from)?)
    }

    /// What a write asks for, completed by the key of its table or warehouse.
    pub(crate) async fn with_required_key(
        &self,
        bucket: &BucketHandle,
        key: &str,
        wanted: Option<&Sse>,
    ) -> Result<Option<Sse>, Error> {
        let Some(required) = self.required_key(bucket, key).await? else {
            return Ok(wanted.cloned());
        };
        match wanted {
            None => Ok(Some(Sse::Kms(required))),
            Some(Sse::Kms(id)) if id.is_empty() => Ok(Some(Sse::Kms(required))),
            Some(sse) if sse.kms_key_name() == Some(&required) => Ok(wanted.cloned()),
            Some(Sse::S3) if required == DEFAULT_KEY => Ok(Some(Sse::S3)),
            Some(_) => Err(Error::InvalidRequest { what: OTHER_THAN_TABLE_KEY }),
        }
    }
}
