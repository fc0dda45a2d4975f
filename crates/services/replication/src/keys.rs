//! Bucket keys on replicas. A replica never gives up a key because its primary has, and the primary can fetch it back.

use crate::error::{Error, Result};
use crate::node::Replication;
use crate::sender::Link;
use crate::versions::{buckets_of, deleted_buckets_of, find_any_bucket};
use crate::wire::{Bucket, BucketRef, Call};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_object::{KmsError, SettingsChange};
use lakeport_proto::control::ReplicatedRow;
use lakeport_proto::index::BucketKey;
use lakeport_types::{BucketName, Secret};
use std::collections::{BTreeMap, BTreeSet};

/// Each key with its plaintext, which is empty if it could not be unwrapped.
fn pairs(bucket: &Bucket) -> Vec<(BucketKey, Bytes)> {
    let keys = bucket.row.settings.iter().flat_map(|settings| &settings.keys);
    keys.cloned().zip(bucket.keys.iter().cloned()).collect()
}

fn set_pairs(bucket: &mut Bucket, pairs: Vec<(BucketKey, Bytes)>) {
    (bucket.row.settings.get_or_insert_default().keys, bucket.keys) = pairs.into_iter().unzip();
}

/// The response to [`Call::BucketKeys`].
pub(crate) fn by_id(bucket: Option<Bucket>) -> Vec<ReplicatedRow> {
    let row = |(key, plain): (BucketKey, Bytes)| ReplicatedRow {
        key: key.id,
        value: Some(plain).filter(|plain| !plain.is_empty()),
    };
    bucket.iter().flat_map(pairs).map(row).collect()
}

/// Adds to a bucket the keys that only its stored record has.
pub(crate) fn keep(bucket: &mut Bucket, stored: Option<Bucket>) {
    let mut all = pairs(bucket);
    for (key, plain) in stored.iter().flat_map(pairs).filter(|(_, plain)| !plain.is_empty()) {
        match all.iter_mut().find(|(own, _)| own.id == key.id) {
            Some((_, own)) => *own = plain,
            None => all.push((BucketKey { is_forgotten: true, ..key }, plain)),
        }
    }
    set_pairs(bucket, all);
}

/// For digests: a replica may have more of these than its primary.
pub(crate) fn drop_forgotten(bucket: &mut Bucket) {
    let current = pairs(bucket).into_iter().filter(|(key, _)| !key.is_forgotten).collect();
    set_pairs(bucket, current);
}

impl Link {
    /// By id; `None` for one that the replica can't unwrap.
    async fn keys_of(&self, bucket: &BucketRef) -> Result<BTreeMap<Bytes, Option<Bytes>>> {
        let rows = self.target.call(0, Call::BucketKeys(bucket.clone())).await?.rows;
        Ok(rows.into_iter().map(|row| (row.key, row.value)).collect())
    }

    /// The keys that the replica lists and can't unwrap, each with whether this store can.
    pub(crate) async fn lacking_keys(&self, bucket: &Bucket) -> Result<Vec<(BucketKey, bool)>> {
        let theirs = self.keys_of(&bucket.into()).await?;
        let lacking =
            pairs(bucket).into_iter().filter(|(key, _)| theirs.get(&key.id) == Some(&None));
        Ok(lacking.map(|(key, plain)| (key, !plain.is_empty())).collect())
    }
}

/// A key whose master key is missing, with the replica's plaintext.
struct Lost {
    bucket: BucketRef,
    key: BucketKey,
    plain: Option<Bytes>,
}

impl Replication {
    /// A forgotten key unwraps too once it is recovered, or its master key is found.
    pub(crate) async fn plain_key(&self, key: &BucketKey) -> Result<Bytes> {
        let plain = self.deps.engine.kms()?.unwrap(&key.master_key, &key.wrapped).await?;
        Ok(Bytes::copy_from_slice(plain.expose()))
    }

    /// Asks the KMS, not its cache. It is an error if the KMS can't tell.
    pub(crate) async fn is_master_key_missing(&self, name: &str, wrapped: &str) -> Result<bool> {
        match Box::pin(self.deps.engine.kms()?.unwrap_now(name, wrapped)).await {
            Ok(_) => Ok(false),
            Err(KmsError::Missing(_)) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// With this site's master key of that name, which is created if necessary.
    pub(crate) async fn wrap_key(&self, name: &str, plain: &[u8]) -> Result<String> {
        let key =
            Secret::new(<[u8; 32]>::try_from(plain).map_err(|_| Error::malformed("a bucket key"))?);
        let engine = &self.deps.engine;
        let kms = engine.kms()?;
        match kms.wrap(engine, name, &key).await {
            Err(KmsError::NoSuchKey(_)) => match kms.create(engine, name).await {
                Ok(()) | Err(KmsError::Exists(_)) => Ok(kms.wrap(engine, name, &key).await?),
                Err(error) => Err(error.into()),
            },
            wrapped => Ok(wrapped?),
        }
    }

    /// The keys that only one side can unwrap.
    pub(crate) async fn key_differences(&self, link: &Link) -> Result<Vec<String>> {
        let view = self.view().await?;
        let mut found = Vec::new();
        let replica = link.config.name();
        for (name, _) in buckets_of(&view)? {
            let Some(bucket) = self.export_bucket(&name).await?.filter(|own| !own.keys.is_empty())
            else {
                continue;
            };
            let theirs = link.keys_of(&name).await?;
            for (key, plain) in pairs(&bucket) {
                let problem = match (plain.is_empty(), theirs.get(&key.id)) {
                    (true, Some(Some(_))) => format!(
                        "only the replica can unwrap it; fetch it with `lakeport admin kms recover ALIAS --from {replica}`"
                    ),
                    (false, Some(None)) => "the replica can't unwrap it".to_owned(),
                    (true, Some(None)) if !key.is_forgotten => {
                        "neither side can unwrap it; see `lakeport admin kms list`".to_owned()
                    }
                    _ => continue,
                };
                found.push(format!(
                    "key of bucket {} under master key '{}': {problem}",
                    name.name, key.master_key
                ));
            }
        }
        Ok(found)
    }

    async fn lost_keys(&self, link: &Link) -> Result<Vec<Lost>> {
        let view = self.view().await?;
        let mut lost = Vec::new();
        for (bucket, row) in [buckets_of(&view)?, deleted_buckets_of(&view)?].concat() {
            for key in self.deps.engine.bucket_keys(&row).await? {
                if self.is_master_key_missing(&key.master_key, &key.wrapped).await? {
                    let plain = link.keys_of(&bucket).await?.remove(&key.id).flatten();
                    lost.push(Lost { bucket: bucket.clone(), key, plain });
                }
            }
        }
        Ok(lost)
    }

    /// Fetches the bucket keys whose master keys are missing from a replica, and wraps them with new ones. It can be
    /// repeated after an error.
    pub fn recover_keys<'a>(
        &'a self,
        replica: &'a str,
    ) -> BoxFuture<'a, Result<api::BucketKeysRecovered>> {
        Box::pin(async move {
            let view = self.view().await?;
            let engine = &self.deps.engine;
            let link = self.link(&view, replica)?;
            let (found, left): (Vec<_>, Vec<_>) =
                self.lost_keys(&link).await?.into_iter().partition(|lost| lost.plain.is_some());
            // No master key is created while one is missing, and only the operator gives up objects.
            if let Some(Lost { bucket, key, .. }) = left.iter().find(|lost| !lost.key.is_forgotten)
            {
                return Err(Error::conflict(
                    format!(
                        "the replica lacks the key of bucket {} too, so nothing was changed",
                        bucket.name
                    ),
                    format!(
                        "name another replica, or run `lakeport admin kms forget ALIAS {}` and repeat this command to \
                         fetch the other keys",
                        key.master_key
                    ),
                ));
            }
            if !found.is_empty() {
                let needed = engine.kms()?.inventory(engine).await.needed;
                let names: BTreeSet<_> = needed.into_iter().map(|one| one.version.name).collect();
                for name in names {
                    engine.forget_master_key(&name).await?;
                }
            }
            for lost in &found {
                self.put_recovered(lost).await.map_err(|error| error.about(&lost.bucket.name))?;
            }
            let names = |all: Vec<Lost>| -> Vec<String> {
                all.into_iter()
                    .map(|lost| lost.bucket.name)
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .collect()
            };
            Ok(api::BucketKeysRecovered { recovered: names(found), missing: names(left) })
        })
    }

    async fn put_recovered(&self, Lost { bucket, key, plain }: &Lost) -> Result<()> {
        let engine = &self.deps.engine;
        let wrapped = self.wrap_key(&key.master_key, plain.as_deref().unwrap_or_default()).await?;
        let key = BucketKey { wrapped, ..key.clone() };
        // The old one is about to be replaced, so the new one must be known to work.
        if Some(self.plain_key(&key).await?) != *plain {
            return Err(Error::failed("the KMS unwraps another key than it wrapped"));
        }
        if let Some(row) = find_any_bucket(&self.view().await?, bucket)?
            && let handle =
                engine.bucket(&BucketName::stored(&row.name).map_err(Error::invalid)?).await?
            && handle.id == row.id
        {
            engine.set_bucket_settings(&handle, 0, SettingsChange::Key(key)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(keys: &[(&'static str, &'static str, bool)]) -> Bucket {
        let pair = |&(id, plain, is_forgotten): &(&'static str, &'static str, bool)| {
            (BucketKey { id: id.into(), is_forgotten, ..BucketKey::default() }, Bytes::from(plain))
        };
        let mut bucket = Bucket::default();
        set_pairs(&mut bucket, keys.iter().map(pair).collect());
        bucket
    }

    #[test]
    fn a_copy_keeps_what_its_primary_forgot_lost_or_rolled_back() {
        let stored =
            bucket(&[("a", "1", false), ("b", "2", false), ("c", "3", false), ("d", "", false)]);
        let mut sent = bucket(&[("a", "", true), ("b", "", false), ("d", "4", false)]);
        keep(&mut sent, Some(stored));
        assert_eq!(
            sent,
            bucket(&[("a", "1", true), ("b", "2", false), ("d", "4", false), ("c", "3", true)])
        );
    }
}
