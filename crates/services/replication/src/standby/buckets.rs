//! Creates and updates a standby's buckets.

use super::Standby;
use crate::error::{Error, Result};
use crate::versions::find_bucket;
use crate::wire::{Bucket, BucketRef};
use bytes::Bytes;
use lakeport_metadata::ranges::sync_settings;
use lakeport_object::BucketHandle;
use lakeport_proto::control::{self, AddReplicaBucket, FinishCreateBucket, site_command};
use lakeport_proto::index::{BucketKey, ReplicateBucket, command, outcome};
use lakeport_types::BucketName;

impl Standby<'_> {
    pub(super) async fn handle(&self, wanted: &BucketRef) -> Result<BucketHandle> {
        let found = self
            .node
            .deps
            .engine
            .bucket(&BucketName::new(&wanted.name).map_err(Error::invalid)?)
            .await?;
        if found.id.0 == wanted.id.wrapping_add(self.site.bucket_offset) {
            Ok(found)
        } else {
            Err(Error::failed(format!("bucket {} is being replaced", wanted.name)))
        }
    }

    pub(super) async fn put_bucket(&self, session: u64, bucket: Bucket) -> Result<()> {
        let node = self.node;
        let wanted = BucketRef::from(&bucket);
        let mut row = bucket.row;
        let name = BucketName::new(&row.name).map_err(Error::invalid)?;
        // A sealed bucket is empty and accepts nothing, so its interrupted deletion has to end first.
        if let Some(own) = find_bucket(&node.view().await?, &wanted)?
            && node.bucket_row(&own).await?.is_some_and(|row| row.sealed && !row.is_deleted())
        {
            self.check_session(session)?;
            node.deps.engine.delete_replica_bucket(&name).await?;
        }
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
        self.wrap_keys(&mut settings.keys, &bucket.keys, known, bucket.resends_keys).await?;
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
        node.deps.engine.follow_standby_window(&wanted.name).await?;
        Ok(())
    }

    /// Wraps keys with this site's master keys, so that nothing of the lost site is needed to read. A `known` key is
    /// replaced only if its master key is missing here.
    async fn wrap_keys(
        &self,
        keys: &mut Vec<BucketKey>,
        plain: &[Bytes],
        mut known: Vec<BucketKey>,
        is_resent: bool,
    ) -> Result<()> {
        for (key, plain) in keys.iter_mut().zip(plain) {
            if let Some(at) = known.iter().position(|known| known.id == key.id) {
                let own = known.remove(at);
                key.wrapped = own.wrapped;
                match self.node.is_master_key_missing(&key.master_key, &key.wrapped).await {
                    Ok(false) => continue,
                    Err(_) if !own.is_forgotten => continue,
                    _ => {}
                }
            }
            match self.node.wrap_key(&key.master_key, plain).await {
                Ok(wrapped) => key.wrapped = wrapped,
                // A rebuild does not send the key again.
                Err(error) if !is_resent && !plain.is_empty() => return Err(error),
                // Otherwise it would count as missing, and no other bucket could get a master key. The sender retries.
                Err(_) => key.is_forgotten = true,
            }
        }
        // Objects that only this store has may need them.
        keys.extend(known.into_iter().map(|key| BucketKey { is_forgotten: true, ..key }));
        Ok(())
    }
}
