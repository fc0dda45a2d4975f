//! Bucket usage and quotas. The index counts and enforces them when a version is committed.

use super::handle::{BucketHandle, Versioning};
use super::settings::SettingsChange;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::ranges;
use lakeport_proto::index::{BucketUsage, CountUsage, command, outcome};
use lakeport_types::ObjectKey;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Of all versions.
    pub bytes: u64,
    /// Keys whose newest version is no delete marker.
    pub objects: u64,
    /// Current and noncurrent ones, without delete markers.
    pub versions: u64,
    /// Current and noncurrent ones.
    pub delete_markers: u64,
    /// False while a bucket that had no counters is being counted. The numbers are too low then.
    pub is_complete: bool,
}

impl Engine {
    /// The usage of all ranges together. A count that is not complete makes one step.
    pub fn bucket_usage<'a>(
        &'a self,
        bucket: &'a BucketHandle,
    ) -> BoxFuture<'a, Result<Usage, Error>> {
        Box::pin(async move {
            let map = self.range_map(bucket).await?;
            let mut usage = ranges::usage(self.metadata(), &map).await?.unwrap_or_default();
            if usage.counts.is_none() {
                self.set_bucket_settings(bucket, 0, SettingsChange::StartCounting).await?;
                usage = ranges::usage(self.metadata(), &map).await?.unwrap_or_default();
            }
            let counts = usage.counts.unwrap_or_default();
            Ok(Usage {
                bytes: usage.bytes,
                objects: counts.n_objects.try_into().unwrap_or(0),
                versions: counts.n_versions.try_into().unwrap_or(0),
                delete_markers: counts.n_delete_markers.try_into().unwrap_or(0),
                is_complete: usage.is_complete && usage.counts.is_some(),
            })
        })
    }

    /// Counts the next keys of a bucket that has got a quota. Returns whether its usage is complete.
    pub async fn count_usage(&self, bucket: &BucketHandle) -> Result<bool, Error> {
        if self.has_ranges(bucket) {
            let usage = Box::pin(self.usage(bucket)).await?;
            return Ok(usage.is_none_or(|usage| usage.is_complete));
        }
        let count = command::Kind::CountUsage(CountUsage { bucket_id: bucket.id.0 });
        match self.commit(bucket, None, |_| count.clone()).await? {
            outcome::Kind::Bucket(row) => Ok(row.usage.is_none_or(|usage| usage.is_complete)),
            other => Err(Error::unexpected("Bucket", &other)),
        }
    }

    /// The usage of all ranges together, if the bucket has a quota. Its settings have that of the home group alone.
    pub async fn usage(&self, bucket: &BucketHandle) -> Result<Option<BucketUsage>, Error> {
        let map = self.range_map(bucket).await?;
        let at_home = self.bucket_settings(bucket).await?.usage;
        if map.is_single() || at_home.is_none() {
            Ok(at_home)
        } else {
            Ok(ranges::usage(self.metadata(), &map).await?)
        }
    }

    /// Refuses a body or part before it is read, if it can't fit even beside the keys of the home group.
    pub(crate) async fn check_quota(
        &self,
        bucket: &BucketHandle,
        key: &ObjectKey,
        size: Option<u64>,
    ) -> Result<(), Error> {
        let fits = |bucket: &BucketHandle, replaced: u64| {
            let settings = &bucket.settings;
            let growth = size.unwrap_or(0).saturating_sub(replaced);
            let usage = settings.usage.as_ref();
            growth == 0
                || usage
                    .is_none_or(|usage| usage.bytes.saturating_add(growth) <= settings.quota_bytes)
        };
        if fits(bucket, 0) {
            return Ok(());
        }
        Box::pin(async move {
            let bucket = self.refresh_bucket(bucket).await?;
            let replaced = match self.lookup(&bucket, key, None).await {
                Ok(there) if there.is_null_version && bucket.versioning != Versioning::Enabled => {
                    there.size
                }
                Ok(_) | Err(Error::NoSuchKey { .. }) => 0,
                Err(error) => return Err(error),
            };
            fits(&bucket, replaced).then_some(()).ok_or(Error::QuotaExceeded)
        })
        .await
    }
}
