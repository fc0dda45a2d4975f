//! The encryption of what the server itself writes into a user's bucket: that of the inputs, as the bucket's policy allows.

use crate::bucket::BucketHandle;
use crate::encryption::Sse;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_kms::{EncryptionTarget, SourceEncryption};
use std::sync::{Arc, Weak};

/// The policies of buckets. The gateway has them, and is above the engine.
pub trait WritePolicy: Send + Sync {
    /// `derived`, or a stronger encryption if the bucket's policy denies that one.
    fn permitted<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        derived: Option<Sse>,
        target: &'a EncryptionTarget,
    ) -> BoxFuture<'a, Result<Option<Sse>, ServerWriteError>>;

    /// Fails if the bucket's policy denies an object with SSE-C.
    fn permit_customer_key<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<(), ServerWriteError>>;
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServerWriteError {
    /// It would be less protected than its inputs, or the bucket's policy denies it. The text has cause and remedy.
    #[error("{0}")]
    Refused(String),
    /// Nothing was decided.
    #[error(transparent)]
    Engine(#[from] Error),
}

impl Engine {
    /// Makes the server's own writes obey bucket policies. Only the first call counts.
    pub fn set_write_policy(&self, policy: Weak<dyn WritePolicy>) {
        self.write_policy().get_or_init(|| policy);
    }

    /// The encryption of an object that the server derives from `source`. After an error the caller
    /// must not write it.
    pub fn server_encryption<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a str,
        source: &'a SourceEncryption,
    ) -> BoxFuture<'a, Result<Option<Sse>, ServerWriteError>> {
        Box::pin(async move {
            let target = self.encryption_target(bucket, key).await?;
            let derived = source.derive(&target);
            let derived = derived.map_err(|why| ServerWriteError::Refused(why.to_string()))?;
            let policy: Option<Arc<dyn WritePolicy>> =
                self.write_policy().get().and_then(Weak::upgrade);
            match policy {
                Some(policy) => {
                    let name = bucket.name.as_str();
                    policy.permitted(name, key, derived, &target).await
                }
                None => Ok(derived),
            }
        })
    }

    /// The same for a job's status or a marker, which holds nothing of a table. It is never refused, because a job must be
    /// able to report a refusal, and to free space.
    pub async fn bookkeeping_encryption(
        &self,
        bucket: &BucketHandle,
        key: &str,
        source: &SourceEncryption,
    ) -> Result<Option<Sse>, Error> {
        for source in [source, &SourceEncryption::default()] {
            match self.server_encryption(bucket, key, source).await {
                Ok(sse) => return Ok(sse),
                Err(ServerWriteError::Refused(_)) => {}
                Err(ServerWriteError::Engine(error)) => return Err(error),
            }
        }
        Ok(None)
    }
}
