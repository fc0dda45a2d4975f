//! Creates and removes a replica's buckets.

use super::Session;
use crate::error::Result;
use crate::versions::buckets_of;
use crate::wire::{Action, BucketRef, Call, Scan};
use bytes::Bytes;
use lakeport_metadata::control::ControlView;
use lakeport_proto::index::VersionClass;
use std::collections::BTreeMap;

/// In the order in which a bucket is emptied.
pub(crate) const CLASSES: [VersionClass; 4] =
    [VersionClass::Pointer, VersionClass::Data, VersionClass::Marker, VersionClass::Retained];

impl Session<'_> {
    /// Sends the buckets that the replica lacks. Returns those that it should not have, unless a new one needs their name.
    pub(super) async fn send_buckets(&mut self, view: &ControlView) -> Result<Vec<BucketRef>> {
        let theirs = self.call(Call::ListBuckets(())).await?.buckets;
        let mut theirs: BTreeMap<_, _> =
            theirs.into_iter().map(|bucket| (bucket.name.clone(), bucket)).collect();
        let sent = self.buckets_revision.unwrap_or(self.checkpoint.buckets_revision);
        for (bucket, row) in buckets_of(view)? {
            if !self.config().includes(&bucket.name) {
                continue;
            }
            match theirs.remove(&bucket.name) {
                Some(there) if there == bucket && row.revision <= sent => continue,
                Some(there) if there != bucket => self.drop_bucket(there).await?,
                _ => {}
            }
            self.send_bucket(&bucket).await?;
        }
        self.buckets_revision = Some(view.buckets_revision());
        Ok(theirs.into_values().collect())
    }

    pub(super) async fn send_bucket(&self, bucket: &BucketRef) -> Result<()> {
        let found =
            self.node.export_bucket(bucket).await.map_err(|error| error.about(&bucket.name))?;
        if let Some(found) = found {
            self.call(Call::PutBucket(Box::new(found))).await?;
        }
        Ok(())
    }

    pub(super) async fn drop_bucket(&self, bucket: BucketRef) -> Result<()> {
        for class in CLASSES {
            let mut next = Some(Bytes::new());
            while let Some(cursor) = next {
                let page = self
                    .call(Call::Scan(Scan { bucket: bucket.clone(), class: class.into(), cursor }))
                    .await?;
                next = Some(page.next).filter(|next| !next.is_empty());
                self.send_as(Action::Remove, page.items).await?;
            }
        }
        self.call(Call::DropBucket(bucket)).await.map(drop)
    }
}
