use super::create::Intent;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::control::Bucket;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::BucketState;
use lakeport_proto::index;
use lakeport_types::BucketName;
use prost::Message;

/// Intents looked at in one round.
const INTENTS_PER_ROUND: usize = 100;

impl Engine {
    /// Settles creations and deletions of buckets that somebody began and did not end: a creation
    /// is finished, a deletion only when its bucket is sealed already, and called off otherwise.
    /// Returns how many it settled. For start-up and, now and then, the background: a deletion is
    /// left to the one who began it until it has grown old. A bucket that can't be settled now is
    /// logged and left.
    pub fn recover_buckets(&self) -> BoxFuture<'_, Result<usize, Error>> {
        Box::pin(async move {
            let view = self.metadata().control(Freshness::Linearizable).await?;
            let pending = view.pending_buckets(INTENTS_PER_ROUND).map_err(MetadataError::from)?;
            let mut settled = 0;
            for bucket in pending {
                match self.settle_intent(&bucket).await {
                    Ok(()) | Err(Error::NoSuchBucket { .. }) => settled += 1,
                    Err(error) => {
                        tracing::info!(bucket = %bucket.name, %error, "could not finish a pending bucket operation; will retry");
                    }
                }
            }
            Ok(settled)
        })
    }

    /// Settles the intent on one name, if there is one.
    pub(super) fn finish_pending<'a>(
        &'a self,
        name: &'a BucketName,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let view = self.metadata().control(Freshness::Linearizable).await?;
            let found = view.bucket(name.as_str()).map_err(MetadataError::from)?;
            match found {
                Some(bucket) => match self.settle_intent(&bucket).await {
                    Err(Error::NoSuchBucket { .. }) => Ok(()),
                    other => other,
                },
                None => Ok(()),
            }
        })
    }

    async fn settle_intent(&self, bucket: &Bucket) -> Result<(), Error> {
        let bad = |_| Error::Corrupt {
            what: format!("the record of bucket '{}' is invalid", bucket.name),
        };
        match bucket.state {
            BucketState::BucketCreating => {
                let settings =
                    index::BucketSettings::decode(bucket.settings.clone()).map_err(|_| bad(()))?;
                let intent = Intent {
                    name: bucket.name.clone(),
                    id: bucket.id,
                    group: bucket.index_group,
                    owner: bucket.owner.clone(),
                    settings,
                };
                self.finish_create(&intent).await
            }
            BucketState::BucketDeleting => {
                let name = BucketName::new(bucket.name.clone()).map_err(|_| bad(()))?;
                self.settle_delete(&name, bucket.id, bucket.index_group).await
            }
            BucketState::BucketReady | BucketState::Unspecified => Ok(()),
        }
    }
}
