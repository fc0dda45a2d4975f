//! Creates and updates a standby's buckets.

use super::Standby;
use crate::error::{Error, Result};
use crate::versions::find_bucket;
use crate::wire::{Bucket, BucketRef};
use lakeport_metadata::ranges::sync_settings;
use lakeport_object::{BucketHandle, KmsError};
use lakeport_proto::control::{self, AddReplicaBucket, FinishCreateBucket, site_command};
use lakeport_proto::index::{ReplicateBucket, command, outcome};
use lakeport_types::{BucketName, Secret};

impl Standby<'_> {
    pub(super) async fn handle(&self, wanted: &BucketRef) -> Result<BucketHandle> {
        let found = self
            .node
            .deps
            .engine
            .bucket(&BucketName::new(&wanted.name).map_err(Error::invalid)?)
            .await?;
        match found.id.0 == wanted.id.wrapping_add(self.site.bucket_offset) {
            true => Ok(found),
            false => Err(Error::failed(format!("bucket {} is being replaced", wanted.name))),
        }
    }

    pub(super) async fn put_bucket(&self, session: u64, bucket: Bucket) -> Result<()> {
        let (node, wanted, mut row) = (self.node, BucketRef::from(&bucket), bucket.row);
        BucketName::new(&row.name).map_err(Error::invalid)?;
        row.bucket_id = row.bucket_id.wrapping_add(self.site.bucket_offset);
        let listed = control::BucketRow {
            name: row.name.clone(),
            bucket_id: row.bucket_id,
            owner: row.owner.clone(),
            created_ms: bucket.listed_ms,
            ..control::BucketRow::default()
        };
        node.change_site(site_command::Kind::Bucket(AddReplicaBucket {
            session,
            bucket: Some(listed),
        }))
        .await?;
        let view = node.view().await?;
        let own =
            find_bucket(&view, &wanted)?.ok_or_else(|| Error::failed("a new bucket is gone"))?;

        let known =
            node.bucket_row(&own).await?.and_then(|row| row.settings).unwrap_or_default().keys;
        let settings = row.settings.get_or_insert_default();
        for (key, plain) in settings.keys.iter_mut().zip(bucket.keys) {
            let known = known.iter().find(|known| known.id == key.id && !known.is_forgotten);
            match (known, <[u8; 32]>::try_from(&plain[..])) {
                (Some(known), _) => key.wrapped.clone_from(&known.wrapped),
                (None, Ok(plain)) => {
                    key.wrapped = self.wrap(&key.master_key, &Secret::new(plain)).await?
                }
                (None, Err(_)) => {}
            }
        }
        let command =
            command::Kind::ReplicateBucket(ReplicateBucket { session, bucket: Some(row) });
        if let outcome::Kind::Refused(refused) =
            node.logs.0.propose_index(own.index_group, command).await?
        {
            return Err(Error::failed(format!(
                "bucket {}: {:?} {}",
                own.name,
                refused.reason(),
                refused.detail
            )));
        }
        sync_settings(&*node.logs.0, &view.range_map(&own)?).await.map_err(Error::failed)?;
        if !own.is_visible() {
            let finish = FinishCreateBucket { name: own.name, bucket_id: own.id.0 };
            node.propose(control::command::Kind::FinishCreateBucket(finish)).await?;
        }
        Ok(())
    }

    /// With this site's master key of the same name, so that nothing of the lost site is needed to read.
    async fn wrap(&self, name: &str, key: &Secret<[u8; 32]>) -> Result<String> {
        let engine = &self.node.deps.engine;
        let kms = engine.kms()?;
        match kms.wrap(engine, name, key).await {
            Err(KmsError::NoSuchKey(_)) => match kms.create(engine, name).await {
                Ok(()) | Err(KmsError::Exists(_)) => Ok(kms.wrap(engine, name, key).await?),
                Err(error) => Err(error.into()),
            },
            wrapped => Ok(wrapped?),
        }
    }
}
