//! Wraps bucket keys with the newest version of their master key.

use crate::bucket::SettingsChange;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use lakeport_kms::Error as KmsError;
use lakeport_proto::index::BucketKey;
use lakeport_types::BucketName;

const BUCKETS_AT_ONCE: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrapped {
    /// Buckets whose key was rewrapped.
    pub n_buckets: u64,
    /// Buckets that may still need an earlier version.
    pub n_failed: u64,
    /// One of those, with the cause.
    pub failure: Option<String>,
}

impl Engine {
    /// Rewraps the keys of all buckets under this master key. No object is read or written.
    pub fn rewrap_keys<'a>(
        &'a self,
        master_key: &'a str,
    ) -> BoxFuture<'a, Result<Rewrapped, Error>> {
        Box::pin(async move {
            let buckets = self.list_buckets("", None, usize::MAX, |_| true).await?.buckets;
            let mut results =
                stream::iter(buckets)
                    .map(|bucket| async move {
                        (self.rewrap(&bucket.name, master_key).await, bucket.name)
                    })
                    .buffer_unordered(BUCKETS_AT_ONCE);
            let mut done = Rewrapped::default();
            while let Some((result, name)) = results.next().await {
                match result {
                    Ok(had_key) => done.n_buckets += u64::from(had_key),
                    Err(Error::NoSuchBucket { .. }) => {}
                    Err(error) => {
                        done.n_failed += 1;
                        done.failure = Some(format!("{name}: {error}"));
                    }
                }
            }
            Ok(done)
        })
    }

    async fn rewrap(&self, bucket: &str, master_key: &str) -> Result<bool, Error> {
        let Ok(name) = BucketName::stored(bucket) else {
            return Ok(false);
        };
        let bucket = self.bucket(&name).await?;
        let keys = self.bucket_settings(&bucket).await?.keys;
        let kms = self.kms()?;
        let mut had_key = false;
        for old in keys.into_iter().filter(|key| key.master_key == master_key) {
            // A forgotten version may have been found again, and may now be retired like any other.
            let unwrapped = match kms.unwrap(master_key, &old.wrapped).await {
                // The cache has failures too.
                Err(KmsError::Missing(_)) => {
                    Box::pin(kms.unwrap_now(master_key, &old.wrapped)).await
                }
                unwrapped => unwrapped,
            };
            let key = match unwrapped {
                Err(KmsError::Missing(_)) if old.is_forgotten => continue,
                key => key?,
            };
            let wrapped = kms.wrap(self, master_key, &key).await?;
            // The old one is about to be replaced, so the new one must be known to work.
            if kms.unwrap(master_key, &wrapped).await? != key {
                return Err(Error::Internal {
                    what: "the KMS unwraps another key than it wrapped".to_owned(),
                });
            }
            let change = SettingsChange::Key(BucketKey { wrapped, ..old });
            self.set_bucket_settings(&bucket, 0, change).await?;
            had_key = true;
        }
        Ok(had_key)
    }
}
