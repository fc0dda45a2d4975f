//! Repeats the deletion of a bucket that control state lists as deleted, in index groups that a recovery rolled back.
//! Otherwise its objects would never expire, and no erasure would reach them.

use super::Standby;
use super::objects::Write;
use crate::error::{Error, Result};
use crate::node::run_all;
use crate::versions::ITEMS_AT_ONCE;
use crate::wire::{BucketRef, Scan};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_metadata::control::Bucket;
use lakeport_object::BucketHandle;
use lakeport_proto::index::replicate_change::Kind as Change;
use lakeport_proto::index::{
    CloseBucket, Done, Origin, VersionClass, WindowCommand, command, outcome, window_command,
};
use lakeport_types::{BucketName, TimestampMs};

impl Standby<'_> {
    /// A bucket that fails is left for the next comparison.
    pub(super) async fn repeat_deletions(&self, session: u64) -> Result<()> {
        self.check_session(session)?;
        let (view, mut work) = (self.node.view().await?, Vec::new());
        for bucket in view.deleted_buckets()? {
            if view.range_map(&bucket)?.is_single() {
                let repeat = async move {
                    if let Err(error) = self.repeat_deletion(session, &bucket).await {
                        tracing::warn!(%error, bucket = bucket.name, "can't repeat the deletion of a bucket");
                    }
                    Ok(())
                };
                work.push(repeat.boxed());
            }
        }
        run_all(ITEMS_AT_ONCE / 4, work).await.map(drop)
    }

    async fn repeat_deletion(&self, session: u64, bucket: &Bucket) -> Result<()> {
        let row = self.node.bucket_row(bucket).await?.filter(|row| !row.is_deleted());
        let (Some(row), Some(deleted)) = (row, &bucket.deleted) else {
            return Ok(());
        };
        let (engine, bucket_id) = (&self.node.deps.engine, bucket.id.0);
        let name = BucketName::stored(bucket.name.as_str()).map_err(Error::invalid)?;
        let handle = engine.bucket(&name).await?;
        if !row.sealed {
            engine
                .note_window_gap(&handle, TimestampMs(0), TimestampMs(deleted.deleted_ms))
                .await?;
            let origin = Origin { session, removed_ms: deleted.deleted_ms, ..Origin::default() };
            self.remove_versions(&handle, origin).await?;
        }
        self.repeat_command(bucket, command::Kind::CloseBucket(CloseBucket { bucket_id })).await?;
        engine.give_up_uploads(&name, bucket.id, bucket.index_group).await?;
        let hide = WindowCommand { bucket_id, kind: Some(window_command::Kind::Hide(Done {})) };
        self.repeat_command(bucket, command::Kind::Window(hide)).await
    }

    async fn remove_versions(&self, handle: &BucketHandle, origin: Origin) -> Result<()> {
        let id = handle.id.0.wrapping_sub(self.site.bucket_offset);
        let bucket = BucketRef { id, name: handle.name.to_string() };
        for class in [VersionClass::Pointer, VersionClass::Data, VersionClass::Marker] {
            let mut next = Some(Bytes::new());
            while let Some(cursor) = next {
                let scan = Scan { bucket: bucket.clone(), class: class.into(), cursor };
                let (page, mut work) = (self.node.scan(&scan).await?, Vec::new());
                next = Some(page.next).filter(|next| !next.is_empty());
                for item in page.items {
                    let removal = Change::Remove(item.commit_order);
                    let write = Write {
                        node: self.node,
                        bucket: handle.clone(),
                        key: item.key,
                        origin: Some(origin.clone()),
                        resume_at: None,
                    };
                    work.push(async move { write.change(removal).await }.boxed());
                }
                run_all(ITEMS_AT_ONCE, work).await?;
            }
        }
        Ok(())
    }

    /// Until it has released the last page of retained objects.
    async fn repeat_command(&self, bucket: &Bucket, command: command::Kind) -> Result<()> {
        loop {
            match self.node.logs.0.propose_index(bucket.index_group, command.clone()).await? {
                outcome::Kind::Retained(_) => {}
                outcome::Kind::Refused(refused) => return Err(Error::failed(refused.detail)),
                _ => return Ok(()),
            }
        }
    }
}
