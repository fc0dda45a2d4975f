//! The KMS key of a table or warehouse, which every new object there gets, whoever writes it.

use crate::bucket::BucketHandle;
use crate::derived::name_of;
use crate::encryption::Sse;
use crate::engine::Engine;
use crate::error::Error;
use lakeport_kms::DEFAULT_KEY;
use lakeport_metadata::{Freshness, MetadataError};

impl Engine {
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
            Some(Sse::Kms(id)) if name_of(id) == required => Ok(wanted.cloned()),
            Some(Sse::S3) if required == DEFAULT_KEY => Ok(Some(Sse::S3)),
            Some(_) => Err(Error::OTHER_THAN_TABLE_KEY),
        }
    }
}

impl Error {
    /// For a write that asks for another encryption than the key of its table or warehouse.
    pub const OTHER_THAN_TABLE_KEY: Self = Self::InvalidRequest {
        what: "the table or warehouse has its own KMS key: send no encryption headers, or name the key that `lakeport table encrypt info` shows",
    };
}
