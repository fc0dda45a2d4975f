//! The master keys that the metadata needs: those that wrap the keys of buckets, and those in control state.

use crate::bucket::SettingsChange;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use lakeport_kms::{Error as KmsError, Ledger, Presence, Uses, Version};
use lakeport_metadata::control::{Bucket, ControlView};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::{self, MasterKeyRow};
use lakeport_proto::index::{BucketKey, GetBucket, answer, query};
use lakeport_types::BucketName;

const BUCKETS_PER_PAGE: usize = 1_000;
const BUCKETS_AT_ONCE: usize = 16;

impl Ledger for Engine {
    fn uses(&self) -> BoxFuture<'_, Uses> {
        Box::pin(async move {
            let mut uses = Uses::default();
            let read = self.collect_uses(&mut uses).await;
            uses.failure = read.err().map(|error| error.to_string());
            uses
        })
    }

    fn record<'a>(&'a self, name: &'a str, wrapped: String) -> BoxFuture<'a, Result<(), String>> {
        let row = MasterKeyRow { name: name.to_owned(), wrapped, is_forgotten: false };
        Box::pin(async move {
            let recorded = self.put_master_key(row).await;
            recorded.map_err(|error| error.to_string())
        })
    }
}

impl Engine {
    /// The wrapped keys of a bucket; none if it is being created or deleted.
    pub async fn bucket_keys(&self, bucket: &Bucket) -> Result<Vec<BucketKey>, Error> {
        let ask = query::Kind::GetBucket(GetBucket { bucket_id: bucket.id.0 });
        match self.metadata().query_index(bucket.index_group, ask).await? {
            answer::Kind::Bucket(row) => Ok(row.settings.unwrap_or_default().keys),
            answer::Kind::Missing(_) => Ok(Vec::new()),
            other => Err(Error::unexpected("Bucket", &other)),
        }
    }

    /// Gives up the versions of a master key that the KMS does not have, so that buckets get new
    /// keys. The wrapped keys stay, and work again if such a version is found. Returns the buckets
    /// concerned; `None` if nothing was missing. It can be repeated after an error.
    pub fn forget_master_key<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, Error>> {
        Box::pin(async move {
            let view = self.metadata().control(Freshness::Linearizable).await?;
            let mut has_changed = false;
            let mut n_buckets = 0;
            let mut after = None;
            loop {
                let page = self.page_of_keys(&view, &mut after).await?;
                if page.is_empty() {
                    break;
                }
                for (bucket, keys) in page {
                    let mut is_affected = false;
                    for key in keys.into_iter().filter(|key| key.master_key == name) {
                        // A key that was recovered keeps its mark, and can be lost again.
                        let is_missing = self.is_missing(name, &key.wrapped).await?;
                        is_affected |= is_missing;
                        if is_missing && !key.is_forgotten {
                            self.forget_bucket_key(&bucket, key).await?;
                            has_changed = true;
                        }
                    }
                    n_buckets += u64::from(is_affected);
                }
            }
            let rows = view.master_keys().map_err(MetadataError::from)?;
            let row = rows.into_iter().find(|row| row.name == name && !row.is_forgotten);
            if let Some(mut row) = row
                && self.is_missing(name, &row.wrapped).await?
            {
                row.is_forgotten = true;
                self.put_master_key(row).await?;
                has_changed = true;
            }
            self.kms()?.inventory(self).await;
            Ok(has_changed.then_some(n_buckets))
        })
    }

    async fn is_missing(&self, name: &str, wrapped: &str) -> Result<bool, Error> {
        match self.kms()?.presence(name, wrapped).await {
            Presence::Present => Ok(false),
            Presence::Missing(_) => Ok(true),
            Presence::Unknown(why) => Err(KmsError::Unavailable(why).into()),
        }
    }

    async fn forget_bucket_key(&self, bucket: &Bucket, mut key: BucketKey) -> Result<(), Error> {
        let name = BucketName::stored(bucket.name.as_str())
            .map_err(|error| Error::Corrupt { what: error.to_string() })?;
        let handle = self.bucket(&name).await?;
        key.is_forgotten = true;
        if handle.id == bucket.id {
            self.set_bucket_settings(&handle, 0, SettingsChange::Key(key)).await
        } else {
            Ok(())
        }
    }

    async fn collect_uses(&self, uses: &mut Uses) -> Result<(), Error> {
        let view = self.metadata().control(Freshness::Linearizable).await?;
        for row in view.master_keys().map_err(MetadataError::from)? {
            uses.add(&row.name, &row.wrapped, false, row.is_forgotten);
        }
        let mut after = None;
        loop {
            let page = self.page_of_keys(&view, &mut after).await?;
            if page.is_empty() {
                return Ok(());
            }
            for (_, mut keys) in page {
                // One version can wrap both a recovered key and its successor. The bucket counts once.
                keys.sort_by_key(|key| {
                    (Version::of(&key.master_key, &key.wrapped), key.is_forgotten)
                });
                keys.dedup_by_key(|key| Version::of(&key.master_key, &key.wrapped));
                for key in keys {
                    uses.add(&key.master_key, &key.wrapped, true, key.is_forgotten);
                }
            }
        }
    }

    /// The next buckets with their keys; none at the end.
    async fn page_of_keys(
        &self,
        view: &ControlView,
        after: &mut Option<String>,
    ) -> Result<Vec<(Bucket, Vec<BucketKey>)>, Error> {
        let buckets = view.buckets("", after.as_deref(), BUCKETS_PER_PAGE);
        let buckets = buckets.map_err(MetadataError::from)?;
        *after = buckets.last().map(|bucket| bucket.name.clone());
        let mut results = stream::iter(buckets)
            .map(|bucket| async move { (self.bucket_keys(&bucket).await, bucket) })
            .buffer_unordered(BUCKETS_AT_ONCE);
        let mut page = Vec::new();
        while let Some((keys, bucket)) = results.next().await {
            page.push((bucket, keys?));
        }
        Ok(page)
    }

    async fn put_master_key(&self, row: MasterKeyRow) -> Result<(), Error> {
        let put = control::command::Kind::PutMasterKey(row);
        match self.metadata().propose_control(put).await? {
            control::outcome::Kind::Refused(refused) => {
                Err(Error::Unavailable { what: refused.detail })
            }
            _ => Ok(()),
        }
    }
}
