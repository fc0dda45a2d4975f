//! Creates and removes a replica's buckets.

use super::aside::is_table_file;
use super::round::Cut;
use super::{Session, changed_keys};
use crate::error::Result;
use crate::node::run_all;
use crate::versions::buckets_of;
use crate::wire::{Action, BucketRef, Call, Extent, Scan};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::{Owner, owner_of};
use lakeport_proto::index::VersionClass;
use std::collections::BTreeMap;

/// The classes of versions, in deletion order.
pub(crate) const CLASSES: [VersionClass; 4] =
    [VersionClass::Pointer, VersionClass::Data, VersionClass::Marker, VersionClass::Retained];
/// The log fills while they are sent.
const BUCKETS_AT_ONCE: usize = 8;

impl Session<'_> {
    /// Sends the buckets that the replica lacks. Returns those that it should not have, unless a new one needs their name.
    /// With the `cut` of a round, deleted buckets still get their last changes.
    pub(super) async fn send_buckets(
        &mut self,
        view: &ControlView,
        cut: Option<&Cut>,
    ) -> Result<Vec<BucketRef>> {
        let theirs = self.call(Call::ListBuckets(())).await?.buckets;
        let mut theirs: BTreeMap<_, _> =
            theirs.into_iter().map(|bucket| (bucket.name.clone(), bucket)).collect();
        // An interrupted session may have dropped the bucket.
        self.checkpoint.ledger.set_aside.retain(|one| {
            !one.item.is_removal() || theirs.get(&one.item.bucket.name) == Some(&one.item.bucket)
        });
        let sent = self.buckets_sent();
        let mut wanted = Vec::new();
        let mut replaced = Vec::new();
        for (bucket, row) in buckets_of(view)? {
            if !self.config().includes(&bucket.name) {
                continue;
            }
            let there = theirs.remove(&bucket.name);
            if (there.as_ref() != Some(&bucket) || row.revision > sent)
                && !self.is_left_out(&bucket)
            {
                replaced.extend(there.clone().filter(|there| *there != bucket));
                wanted.push((bucket, there));
            }
        }
        let gone: Vec<_> = theirs.into_values().collect();
        Box::pin(self.follow_deleted(cut, replaced, gone.clone())).await?;
        self.place_buckets(wanted).await?;
        self.buckets_revision = Some(view.buckets_revision());
        Ok(gone)
    }

    /// The revision of the buckets that the replica has.
    pub(super) fn buckets_sent(&self) -> u64 {
        let compared = self.checkpoint.comparison.as_ref().map_or(0, |at| at.buckets_revision);
        self.buckets_revision.unwrap_or(self.checkpoint.buckets_revision.max(compared))
    }

    /// Sends buckets, each in place of the one that has its name on the replica.
    pub(super) async fn place_buckets(
        &mut self,
        wanted: Vec<(BucketRef, Option<BucketRef>)>,
    ) -> Result<()> {
        let mut free = Vec::new();
        for (bucket, there) in wanted {
            let is_there = there.as_ref() == Some(&bucket);
            if let Some(former) = there.filter(|_| !is_there) {
                // The replica's catalog names the former bucket until a round has sent its rows.
                let (is_warehouse, has_commits) = self.pending_rows(&former.name).await?;
                if is_warehouse {
                    self.mark_incomplete().await?;
                }
                self.empty_bucket(&former, has_commits).await?;
                let dropped = self.drop_empty_bucket(&former).await;
                if dropped.is_err() {
                    let breaks_tables = !self.checkpoint.is_consistent;
                    self.bucket_done(Extent::Bucket, &bucket, breaks_tables, dropped).await?;
                    continue;
                }
            }
            free.push((if is_there { Extent::Settings } else { Extent::Bucket }, bucket));
        }
        for some in free.chunks(BUCKETS_AT_ONCE) {
            let mut work = Vec::new();
            let mut first = Ok(());
            for (_, bucket) in some {
                work.push(self.send_bucket(bucket).map(Ok).boxed());
            }
            let results = run_all(BUCKETS_AT_ONCE, work).await?;
            for ((extent, bucket), result) in some.iter().zip(results) {
                first = first.and(self.bucket_done(*extent, bucket, false, result).await);
            }
            first?;
        }
        Ok(())
    }

    pub(super) async fn send_bucket(&self, bucket: &BucketRef) -> Result<()> {
        let found = self.node.export_any_bucket(bucket).await;
        if let Some(found) = found.map_err(|error| error.about(&bucket.name))? {
            self.note_keys(&found);
            self.put_bucket(found).await.map_err(|error| error.about(&bucket.name))?;
        }
        Ok(())
    }

    /// Sets aside those that the replica can't drop.
    pub(super) async fn drop_buckets(&mut self, gone: Vec<BucketRef>) -> Result<()> {
        for bucket in gone {
            self.empty_bucket(&bucket, false).await?;
            let dropped = self.drop_empty_bucket(&bucket).await;
            self.bucket_done(Extent::Bucket, &bucket, false, dropped).await?;
        }
        Ok(())
    }

    pub(super) async fn drop_bucket(&mut self, bucket: BucketRef) -> Result<()> {
        self.empty_bucket(&bucket, false).await?;
        self.drop_empty_bucket(&bucket).await
    }

    async fn drop_empty_bucket(&mut self, bucket: &BucketRef) -> Result<()> {
        let unsent = self
            .checkpoint
            .ledger
            .set_aside
            .iter()
            .filter(|one| one.item.bucket == *bucket && one.extent() != Extent::Bucket);
        if let Some(since_ms) = unsent.map(|one| one.since_ms).min() {
            self.note_gap(Some(bucket.clone()), since_ms, self.node.now_ms()).await?;
        }
        // A standby's window takes a gap only before the drop, and the checkpoint also after it.
        self.extend_last_gap(bucket).await?;
        self.call(Call::DropBucket(bucket.clone())).await?;
        self.extend_last_gap(bucket).await?;
        self.checkpoint.ledger.set_aside.retain(|one| one.item.bucket != *bucket);
        Ok(())
    }

    /// Whether the replica's catalog may lack a change of the warehouse with this name, and any change at all.
    pub(super) async fn pending_rows(&self, name: &str) -> Result<(bool, bool)> {
        let keys = changed_keys(&self.node.view().await?, self.lane, self.state.position)?;
        let is_named = |key: &Bytes| matches!(owner_of(key), Some(Owner::Bucket(of)) if of == name);
        Ok(match keys.filter(|_| self.state.source == self.source) {
            Some(keys) => (keys.iter().any(is_named), !keys.is_empty()),
            None => (true, true),
        })
    }

    /// `is_early`: a table in the replica's catalog may still name its files.
    async fn empty_bucket(&mut self, bucket: &BucketRef, is_early: bool) -> Result<()> {
        for class in CLASSES {
            let mut next = Some(Bytes::new());
            while let Some(cursor) = next {
                let page = self
                    .call(Call::Scan(Scan { bucket: bucket.clone(), class: class.into(), cursor }))
                    .await?;
                next = Some(page.next).filter(|next| !next.is_empty());
                if is_early
                    && page
                        .items
                        .iter()
                        .any(|item| class == VersionClass::Pointer || is_table_file(&item.key))
                {
                    self.mark_incomplete().await?;
                }
                self.send_as(Action::Remove, page.items).await?;
            }
        }
        Ok(())
    }
}
