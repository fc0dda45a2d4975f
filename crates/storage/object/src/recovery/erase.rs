//! Erases removed versions from this store. The order is recorded first, so that it outlives a crash and reaches replicas.

use super::{buckets_named, name_of};
use crate::engine::Engine;
use crate::error::Error;
use crate::retained::RetainedName;
use futures::future::BoxFuture;
use lakeport_metadata::control::Bucket;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::{self, ErasureRow, PutErasure};
use lakeport_proto::index::window_command::Kind;
use lakeport_proto::index::{EraseRemoved, Retained};

/// What an erasure asks of the groups of a bucket that has or had its name; `None` if it spares the bucket.
pub(super) fn erase_command(row: &ErasureRow, bucket: &Bucket, offset: u64) -> Option<Kind> {
    let was_live = bucket.id.0.wrapping_sub(offset) == row.live_bucket_id;
    let is_spared = if was_live { row.only_deleted } else { bucket.created.0 > row.at_ms };
    // A deletion that was repeated after a rollback has dated its removals too late.
    let was_deleted = !was_live && bucket.deleted.iter().any(|end| end.deleted_ms <= row.at_ms);
    (!is_spared).then(|| {
        Kind::Erase(EraseRemoved {
            prefix: row.prefix.clone(),
            is_key: row.is_key,
            at_ms: if was_deleted { u64::MAX } else { row.at_ms },
            ..EraseRemoved::default()
        })
    })
}

impl Engine {
    /// Dates a new erasure so that it covers every removal that has been acknowledged, whichever node's clock stamped it.
    pub async fn date_erasure(&self, row: &mut ErasureRow) -> Result<(), Error> {
        let view = self.metadata().control(Freshness::Linearizable).await?;
        let offset = view.site().map_err(MetadataError::from)?.bucket_offset;
        row.at_ms = self.clock().wall().0;
        for bucket in buckets_named(&view, &row.bucket)? {
            if bucket.deleted.is_none() {
                row.live_bucket_id = bucket.id.0.wrapping_sub(offset);
            }
            let map = view.range_map(&bucket).map_err(MetadataError::from)?;
            for group in map.hosts() {
                row.at_ms = row.at_ms.max(self.range_state(bucket.id, *group).await?.last_stamp_ms);
            }
        }
        Ok(())
    }

    /// Records an erasure or its progress, and removes the records `forget`. Returns its id.
    pub async fn record_erasure(&self, row: ErasureRow, forget: Vec<u64>) -> Result<u64, Error> {
        let put = control::command::Kind::PutErasure(PutErasure { row: Some(row), forget });
        match self.metadata().propose_control(put).await? {
            control::outcome::Kind::Done(done) => Ok(done.revision),
            other => Err(Error::unexpected("Done", &other)),
        }
    }

    /// Does a recorded erasure in this store, and returns what it has released. It is safe to repeat. A version that both
    /// a window and a share retained counts twice.
    pub fn apply_erasure<'a>(
        &'a self,
        row: &'a ErasureRow,
    ) -> BoxFuture<'a, Result<Retained, Error>> {
        Box::pin(async move {
            let view = self.metadata().control(Freshness::Linearizable).await?;
            let offset = view.site().map_err(MetadataError::from)?.bucket_offset;
            let mut erased = Retained::default();
            let takes_buckets = row.only_deleted && row.prefix.is_empty();
            for bucket in buckets_named(&view, &row.bucket)? {
                let was_live = bucket.id.0.wrapping_sub(offset) == row.live_bucket_id;
                let Some(erase) = erase_command(row, &bucket, offset) else { continue };
                let map = view.range_map(&bucket).map_err(MetadataError::from)?;
                let repeated = self.repeat_deletion(&bucket, &map, takes_buckets).await;
                // It was written to after its deletion, so its versions count as live.
                let is_in_use = matches!(repeated, Err(Error::BucketNotEmpty { .. }));
                if !is_in_use {
                    erased += repeated?;
                }
                for group in map.hosts() {
                    erased += self.change_window(bucket.id, *group, erase.clone()).await?;
                }
                // Rows may have gone to a group that was already done.
                let later = self.metadata().control(Freshness::Linearizable).await?;
                let later = later.bucket(&bucket.name).map_err(MetadataError::from)?;
                if map.moving.is_some()
                    || later.is_some_and(|now| now.range_epoch != bucket.range_epoch)
                {
                    let what = "a key range of the bucket is moving".to_owned();
                    return Err(Error::Unavailable { what });
                }
                // For shares, a standby follows the releases of its primary.
                if bucket.deleted.is_none() && !row.spares_promised && !view.is_read_only() {
                    erased += self.erase_promised(&bucket, row).await?;
                }
                if !was_live && !is_in_use && row.prefix.is_empty() {
                    self.drop_deleted(&bucket, &map).await?;
                }
            }
            if takes_buckets {
                Box::pin(self.erase_orphans(row, offset)).await?;
            }
            let applied_ms = self.clock().wall().0.max(1);
            self.record_erasure(ErasureRow { applied_ms, ..row.clone() }, Vec::new()).await?;
            Ok(erased)
        })
    }

    async fn erase_promised(&self, bucket: &Bucket, row: &ErasureRow) -> Result<Retained, Error> {
        let bucket = self.bucket(&name_of(bucket)?).await?;
        let mut erased = Retained::default();
        let mut after = None;
        loop {
            let mut page = self.list_retained(&bucket, &row.prefix, after.as_ref()).await?;
            page.objects.retain(|object| {
                row.covers(&object.key) && object.removed.is_some_and(|at| at.0 <= row.at_ms)
            });
            let names: Vec<_> = page.objects.iter().map(RetainedName::from).collect();
            erased += self.release_retained(&bucket, &names).await?;
            after = page.next.filter(|next| row.covers(&next.key));
            if after.is_none() {
                return Ok(erased);
            }
        }
    }
}
