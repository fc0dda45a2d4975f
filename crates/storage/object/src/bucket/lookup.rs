use super::handle::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::index::{GetBucket, answer, query};
use lakeport_types::{BucketId, BucketName, IndexGroupId};

impl Engine {
    /// Finds a bucket by name. A yes may rest on control state confirmed less than 800 ms ago; a no
    /// is read at its source.
    pub fn bucket<'a>(
        &'a self,
        name: &'a BucketName,
    ) -> BoxFuture<'a, Result<BucketHandle, Error>> {
        Box::pin(async move {
            for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
                let view = self.metadata().control(freshness).await?;
                if let Some((id, group)) = self.visible_bucket(&view, name)? {
                    let handle = self.handle_of(name, id, group).await?;
                    if let Some(handle) = handle {
                        return Ok(handle);
                    }
                }
            }
            Err(no_such_bucket(name))
        })
    }

    /// Where a name leads in a view of the control state.
    fn visible_bucket(
        &self,
        view: &ControlView,
        name: &BucketName,
    ) -> Result<Option<(BucketId, IndexGroupId)>, Error> {
        let revision = view.buckets_revision();
        if let Some(location) = self.bucket_cache().location(name, revision) {
            return Ok(Some(location));
        }
        let found = view.bucket(name.as_str()).map_err(MetadataError::from)?;
        let Some(bucket) = found.filter(|b| b.is_visible()) else {
            return Ok(None);
        };
        if bucket.range_epoch > 0 {
            let map = view.range_map(&bucket).map_err(MetadataError::from)?;
            self.ranges().learn(map);
        }
        self.bucket_cache().keep_location(name, revision, bucket.id, bucket.index_group);
        Ok(Some((bucket.id, bucket.index_group)))
    }

    /// The bucket as its group has it; `None` when the group says that it is gone.
    pub(super) async fn handle_of(
        &self,
        name: &BucketName,
        id: BucketId,
        group: IndexGroupId,
    ) -> Result<Option<BucketHandle>, Error> {
        match self.bucket_cache().get(id, self.clock().monotonic()) {
            // A deleted bucket has another name.
            Some(handle) if handle.name == *name => Ok(Some(handle)),
            _ => self.read_handle(name, id, group).await,
        }
    }

    async fn read_handle(
        &self,
        name: &BucketName,
        id: BucketId,
        group: IndexGroupId,
    ) -> Result<Option<BucketHandle>, Error> {
        let now = self.clock().monotonic();
        let generation = self.bucket_cache().generation();
        let ask = query::Kind::GetBucket(GetBucket { bucket_id: id.0 });
        match self.metadata().query_index(group, ask).await? {
            answer::Kind::Bucket(row) if row.is_deleted() && row.name == name.as_str() => Ok(None),
            answer::Kind::Bucket(row) => {
                let handle = BucketHandle::of(name.clone(), group, &row);
                self.bucket_cache().keep(now, generation, handle.clone());
                Ok(Some(handle))
            }
            answer::Kind::Missing(_) => {
                self.bucket_cache().forget(id);
                Ok(None)
            }
            other => Err(Error::unexpected("Bucket", &other)),
        }
    }

    pub(crate) async fn refresh_bucket(&self, old: &BucketHandle) -> Result<BucketHandle, Error> {
        let found = self.read_handle(&old.name, old.id, old.group).await?;
        found.ok_or_else(|| no_such_bucket(&old.name))
    }
}

pub(super) fn no_such_bucket(name: &BucketName) -> Error {
    Error::NoSuchBucket { bucket: name.as_str().to_owned() }
}
