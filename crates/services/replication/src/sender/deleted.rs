//! The last changes of deleted buckets. The change log keeps their versions, so a replica's recovery window gets them like any others.

use super::Session;
use super::round::{Cut, Phase, overflow};
use crate::error::Result;
use crate::versions::deleted_buckets_of;
use crate::wire::BucketRef;
use lakeport_change_log::{Positions, Reader};
use lakeport_metadata::index::class_of;
use lakeport_proto::index::{Change, ChangeKind, VersionClass};

/// Whether a replica has a change once the data phase has passed it.
fn adds_data(change: &Change) -> bool {
    matches!(change.kind(), ChangeKind::Put | ChangeKind::Copy | ChangeKind::Complete)
        && class_of(&change.key, change.etag.is_empty()) == VersionClass::Data
}

impl Session<'_> {
    /// Has the round send the changes of buckets that are `gone`, and at once those of buckets whose name a new one needs.
    pub(super) async fn follow_deleted(
        &mut self,
        cut: Option<&Cut>,
        replaced: Vec<BucketRef>,
        gone: Vec<BucketRef>,
    ) -> Result<()> {
        let all = [replaced.clone(), gone].concat();
        // A comparison leaves a gap anyway, and a pointer could name a file that it has not brought.
        let Some(cut) = cut.filter(|_| self.checkpoint.comparison.is_none()) else {
            return self.note_unsent(all, false).await;
        };
        let (mut deleted, excluded): (Vec<_>, _) = all
            .into_iter()
            .partition(|bucket| self.config().includes(&bucket.name) && !self.is_left_out(bucket));
        self.note_unsent(excluded, false).await?;
        self.flow.deleted.clone_from(&deleted);
        // The log has no settings or keys. Only this store's own recovery window keeps them.
        let kept = deleted_buckets_of(&cut.view)?;
        deleted.retain(|bucket| kept.iter().all(|(other, _)| other != bucket));
        self.note_unsent(deleted, true).await?;
        for former in replaced {
            self.send_ahead(cut, &former).await?;
            self.flow.deleted.retain(|bucket| *bucket != former);
        }
        Ok(())
    }

    async fn send_ahead(&mut self, cut: &Cut, former: &BucketRef) -> Result<()> {
        let id = former.id.wrapping_add(cut.view.site()?.bucket_offset);
        let (is_warehouse, has_commits) = self.pending_rows(&former.name).await?;
        for phase in [Phase::Data, Phase::Pointers, Phase::Deletes] {
            let mut reader =
                Reader::new(&self.node.logs, self.positions(phase).clone(), cut.deletes.clone());
            while let Some(mut page) = reader.next().await? {
                if page.n_missed > 0 {
                    return Err(overflow());
                }
                page.changes.retain(|change| change.bucket_id == id);
                let has_tables = page.changes.iter().any(|change| {
                    class_of(&change.key, false) == VersionClass::Pointer
                        || super::aside::is_table_file(&change.key)
                });
                // The replica's catalog may name these files until the round has sent its rows.
                if phase == Phase::Deletes && (is_warehouse || has_commits && has_tables) {
                    self.mark_incomplete().await?;
                }
                Box::pin(self.send_changes(cut, phase, page.changes)).await?;
            }
        }
        Ok(())
    }

    /// Records a gap from the first change on that each bucket will never get.
    async fn note_unsent(&mut self, buckets: Vec<BucketRef>, only_settings: bool) -> Result<()> {
        if buckets.is_empty() {
            return Ok(());
        }
        let logs = &self.node.logs;
        let view = self.node.view().await?;
        let offset = view.site()?.bucket_offset;
        let end = logs.heads(&view).await?.positions();
        // Commit orders follow the time only within a group.
        for (group, last) in end {
            let from = self.checkpoint.deletes.clone();
            let mut open = buckets.clone();
            let sent = self.checkpoint.data.get(&group).copied().unwrap_or(0);
            let mut reader = Reader::new(logs, from, Positions::from([(group, last)]));
            while !open.is_empty()
                && let Some(mut page) = reader.next().await?
            {
                page.changes.retain(|change| {
                    if only_settings {
                        change.number > sent && change.kind() == ChangeKind::Bucket
                    } else {
                        change.number > sent || !adds_data(change)
                    }
                });
                for change in page.changes {
                    let id = change.bucket_id.wrapping_sub(offset);
                    if let Some(at) = open.iter().position(|bucket| bucket.id == id) {
                        let bucket = Some(open.swap_remove(at));
                        self.note_gap(bucket, change.stamp_ms, self.node.now_ms()).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// While a replica empties a deleted bucket, that has states which it never had on the primary.
    pub(super) async fn extend_last_gap(&mut self, bucket: &BucketRef) -> Result<()> {
        let gaps = self.checkpoint.ledger.gaps.iter();
        let own = gaps.filter(|gap| gap.bucket.as_ref() == Some(bucket));
        match own.map(|gap| gap.to_ms).max().filter(|end| *end > self.checkpoint.as_of_ms) {
            Some(end) => self.note_gap(Some(bucket.clone()), end, self.node.now_ms() + 1).await,
            None => Ok(()),
        }
    }
}
