//! Aborts multipart uploads that are older than `multipart.expiry`, or than a rule of their bucket.

use super::delete::GIVE_UP_AT_ONCE;
use super::handle::BucketHandle;
use super::settings::BucketSettings;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::MAX_PAGE;
use crate::multipart::{ListUploads, UploadEntry};
use futures::{StreamExt, TryStreamExt};
use lakeport_metadata::control::Bucket;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_settings_core::MULTIPART_EXPIRY;
use lakeport_types::{BucketName, IndexGroupId};
use std::time::Duration;

/// Buckets read from control state at once.
const BUCKETS_AT_ONCE: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadExpiry {
    pub prefix: String,
    /// Counted from the start of the upload.
    pub age: Duration,
}

/// Reads the rules of a bucket from its settings.
type RulesOf<'a> = &'a (dyn Fn(&BucketSettings) -> Vec<UploadExpiry> + Sync);

/// Learns of each upload that was aborted.
type Aborted<'a> = &'a (dyn Fn(&BucketHandle, &UploadEntry) + Sync);

impl Engine {
    /// Aborts the expired uploads in the buckets of those index groups that `is_mine`. None expires
    /// while cluster time is paused. A bucket that fails is logged and left to the next call.
    pub async fn expire_uploads(
        &self,
        is_mine: &(dyn Fn(IndexGroupId) -> bool + Sync),
        rules_of: RulesOf<'_>,
        aborted: Aborted<'_>,
    ) -> Result<(), Error> {
        let mut after: Option<String> = None;
        loop {
            let view = self.metadata().control(Freshness::Confirmed).await?;
            let buckets = view.buckets("", after.as_deref(), BUCKETS_AT_ONCE);
            let buckets = buckets.map_err(MetadataError::from)?;
            drop(view);
            for bucket in &buckets {
                if bucket.is_visible()
                    && is_mine(bucket.index_group)
                    && let Err(error) = self.expire_in(bucket, rules_of, aborted).await
                {
                    tracing::debug!(bucket = bucket.name, %error, "can't expire multipart uploads");
                }
            }
            match buckets.last() {
                Some(last) if buckets.len() == BUCKETS_AT_ONCE => after = Some(last.name.clone()),
                _ => return Ok(()),
            }
        }
    }

    async fn expire_in(
        &self,
        bucket: &Bucket,
        rules_of: RulesOf<'_>,
        aborted: Aborted<'_>,
    ) -> Result<(), Error> {
        let Ok(name) = BucketName::new(&bucket.name) else {
            return Ok(());
        };
        let Some(bucket) = self.handle_of(&name, bucket.id, bucket.index_group).await? else {
            return Ok(());
        };
        let mut marker = Some((String::new(), None));
        while let Some((key_marker, upload_marker)) = marker {
            let request = ListUploads {
                bucket: &bucket,
                prefix: String::new(),
                delimiter: String::new(),
                key_marker,
                upload_marker,
                max_uploads: MAX_PAGE,
            };
            let page = self.list_uploads(&request).await?;
            marker = page.next;
            let expired = self.expired(&bucket, page.uploads, rules_of).await?;
            let n_aborted = expired.len();
            let bucket = &bucket;
            futures::stream::iter(expired)
                .map(|upload| async move {
                    let given_up = self.give_up(bucket, upload.clone()).await;
                    given_up.map(|()| aborted(bucket, &upload))
                })
                .buffer_unordered(GIVE_UP_AT_ONCE)
                .try_collect::<()>()
                .await?;
            if n_aborted > 0 {
                tracing::info!(bucket = %name, n_aborted, "aborted expired multipart uploads");
                metrics::counter!("lakeport_multipart_uploads_expired_total")
                    .increment(n_aborted as u64);
            }
        }
        Ok(())
    }

    /// The rules are read for each page, so that one that is removed stops applying at once.
    async fn expired(
        &self,
        bucket: &BucketHandle,
        mut uploads: Vec<UploadEntry>,
        rules_of: RulesOf<'_>,
    ) -> Result<Vec<UploadEntry>, Error> {
        if uploads.is_empty() {
            return Ok(uploads);
        }
        let mut rules = rules_of(&self.bucket_settings(bucket).await?);
        let view = self.metadata().control(Freshness::Confirmed).await?;
        rules.extend(
            MULTIPART_EXPIRY.get(&view).map(|age| UploadExpiry { prefix: String::new(), age }),
        );
        let Ok(now) = view.cluster_time() else {
            return Ok(Vec::new());
        };
        uploads.retain(|upload| {
            let mut rules = rules.iter();
            rules.any(|rule| {
                upload.key.starts_with(&rule.prefix) && upload.created.plus(rule.age) <= now
            })
        });
        Ok(uploads)
    }
}
