//! The comparison of listings: it brings a replica to the state at which its cursors were set, from whatever it has.
//!
//! It goes page by page, and the checkpoint has its place. While it changes pointers, the replica is marked as not
//! consistent: the files of the table versions in between may be gone.

use super::Session;
use super::round::overflow;
use crate::error::Result;
use crate::versions::buckets_of;
use crate::wire::{Action, BucketRef, Call, Checkpoint, Comparison, Item, Pass, Probe, Scan};
use bytes::Bytes;
use lakeport_metadata::ranges::raise_order;
use lakeport_proto::index::VersionClass;
use lakeport_types::IndexGroupId;

impl Pass {
    fn class(self) -> VersionClass {
        match self {
            Self::CopyData | Self::PruneData => VersionClass::Data,
            Self::CopyPointers | Self::PrunePointers => VersionClass::Pointer,
            Self::CopyMarkers | Self::PruneMarkers => VersionClass::Marker,
            Self::CopyRetained | Self::PruneRetained => VersionClass::Retained,
        }
    }

    fn next(self) -> Option<Self> {
        Some(match self {
            Self::CopyData => Self::CopyRetained,
            Self::CopyRetained => Self::CopyPointers,
            Self::CopyPointers => Self::PrunePointers,
            Self::PrunePointers => Self::PruneMarkers,
            Self::PruneMarkers => Self::CopyMarkers,
            Self::CopyMarkers => Self::PruneData,
            Self::PruneData => Self::PruneRetained,
            Self::PruneRetained => return None,
        })
    }

    /// Whether the log is replayed beside it.
    pub(super) fn has_rounds(self) -> bool {
        matches!(self, Self::CopyMarkers | Self::PruneData | Self::PruneRetained)
    }
}

impl crate::Replication {
    /// Starts a replica's logs. Returns the checkpoint of a replica that has everything until then.
    pub(crate) async fn start_logs(&self, id: &str, source: Bytes) -> Result<Checkpoint> {
        let view = self.view().await?;
        for group in self.logs.heads(&view).await?.0.into_keys() {
            self.start_log(id, group).await?;
        }
        let heads = self.logs.heads(&view).await?;
        let at = heads.positions();
        Ok(Checkpoint {
            source,
            data: at.clone(),
            pointers: at.clone(),
            deletes: at,
            last_order: heads.last_order(),
            ..Checkpoint::default()
        })
    }
}

impl Session<'_> {
    pub(super) async fn begin_comparison(&mut self) -> Result<()> {
        tracing::info!(replica = self.link.config.name(), "comparing listings with a replica");
        metrics::counter!("lakeport_replication_comparisons_total", "replica" => self.link.config.name().to_owned()).increment(1);
        self.node.progress.lock().entry(self.id().to_owned()).or_default().n_versions = Some(0);
        // New cursors could fit the old positions, and so hide the gap.
        self.checkpoint.source.clear();
        self.call(Call::Save(Box::new(self.checkpoint.clone()))).await?;
        let start = self.node.start_logs(self.id(), self.source.clone()).await?;
        // So one number tells, in every group, what the log will bring.
        for group in start.data.keys() {
            self.node
                .logs
                .0
                .propose_index(IndexGroupId(*group), raise_order(start.last_order))
                .await?;
        }
        let Checkpoint { is_consistent, revision, as_of_ms, .. } = self.checkpoint;
        let comparison = Some(Comparison { last_order: start.last_order, ..Comparison::default() });
        self.checkpoint = Checkpoint { comparison, is_consistent, revision, as_of_ms, ..start };
        self.buckets_revision = None;
        self.save().await
    }

    pub(super) async fn compare_page(&mut self) -> Result<()> {
        let Some(mut at) = self.checkpoint.comparison.clone() else {
            return Ok(());
        };
        let view = self.node.view().await?;
        if self.buckets_revision != Some(view.buckets_revision()) {
            self.send_buckets(&view).await?;
        }
        let is_left =
            |bucket: &BucketRef| bucket.name >= at.bucket && self.config().includes(&bucket.name);
        let next = buckets_of(&view)?.into_iter().map(|(bucket, _)| bucket).find(is_left);
        drop(view);
        let Some(bucket) = next else {
            return self.end_pass(at).await;
        };
        let cursor = if bucket.name == at.bucket { at.cursor.clone() } else { Bytes::new() };
        let scan = Scan { bucket, class: at.pass().class().into(), cursor };
        at.cursor = match at.pass() {
            Pass::CopyData | Pass::CopyPointers | Pass::CopyMarkers => {
                self.copy(&scan, &mut at).await?
            }
            Pass::CopyRetained => {
                let page = self.node.scan(&scan).await?;
                self.send_retained(page.items).await?;
                page.next
            }
            _ => self.prune(&scan, at.last_order).await?,
        };
        at.bucket = scan.bucket.name;
        if at.cursor.is_empty() {
            // It sorts before every later name.
            at.bucket.push('\0');
        }
        self.checkpoint.comparison = Some(at);
        self.save().await
    }

    async fn end_pass(&mut self, at: Comparison) -> Result<()> {
        if at.pass() == Pass::PruneMarkers {
            // The catalog moves on before the files that it named are hidden or removed.
            Box::pin(self.round()).await?;
        }
        self.checkpoint.is_consistent |= at.pass() == Pass::CopyMarkers;
        let next = at.pass().next();
        self.checkpoint.comparison = next.map(|pass| Comparison {
            pass: pass.into(),
            bucket: String::new(),
            cursor: Bytes::new(),
            ..at
        });
        self.save().await
    }

    /// Sends what the replica lacks of one page of this store.
    async fn copy(&mut self, scan: &Scan, at: &mut Comparison) -> Result<Bytes> {
        let mut page = self.node.scan(scan).await?;
        page.items.retain(|item| at.pass() == Pass::CopyData || item.commit_order <= at.last_order);
        if page.items.is_empty() {
            return Ok(page.next);
        }
        at.n_compared += page.items.len() as u64;
        let (missing, different) = self.differences(page.items).await?;
        self.before_changing(&missing).await?;
        self.send_as(Action::Repair, missing).await?;
        self.send_as(Action::Update, different).await?;
        Ok(page.next)
    }

    /// The items that the replica lacks, and those that it has with another record.
    async fn differences(&self, items: Vec<Item>) -> Result<(Vec<Item>, Vec<Item>)> {
        if items.is_empty() {
            return Ok((Vec::new(), Vec::new()));
        }
        let probe = Probe { items, with_data: false };
        let theirs = self.call(Call::Probe(probe.clone())).await?.digests;
        let ours = self.node.probe(probe).await?;
        let (mut missing, mut different) = (Vec::new(), Vec::new());
        for ((item, own), theirs) in ours.items.into_iter().zip(ours.digests).zip(theirs) {
            if theirs.is_empty() {
                missing.push(item);
            } else if theirs != own && !own.is_empty() {
                different.push(item);
            }
        }
        Ok((missing, different))
    }

    /// Makes the replica retain these versions. A standby that still has one keeps its own bytes, so few are sent.
    pub(super) async fn send_retained(&self, items: Vec<Item>) -> Result<()> {
        let (missing, different) = self.differences(items).await?;
        self.send_as(Action::Update, [&missing[..], &different[..]].concat()).await?;
        let (missing, _) = self.differences(missing).await?;
        self.send_as(Action::Repair, missing).await
    }

    /// Removes what this store does not have of one page of the replica. The log has the removals after `last_order`.
    async fn prune(&mut self, scan: &Scan, last_order: u64) -> Result<Bytes> {
        let page = self.call(Call::Scan(scan.clone())).await?;
        let found = self.node.find(&page.items).await?;
        let extra: Vec<Item> = page
            .items
            .into_iter()
            .zip(found)
            .filter(|(_, own)| {
                own.object.is_none() || (1..=last_order).contains(&own.removed_order)
            })
            .map(|(item, _)| item)
            .collect();
        if !extra.is_empty() {
            let heads = self.node.logs.heads(&self.node.view().await?).await?;
            if !self.is_log_intact(&heads).await? {
                return Err(overflow());
            }
            self.before_changing(&extra).await?;
            self.send_as(Action::Remove, extra).await?;
        }
        Ok(page.next)
    }

    async fn before_changing(&mut self, items: &[Item]) -> Result<()> {
        if self.checkpoint.is_consistent
            && items.iter().any(|item| item.class() == VersionClass::Pointer)
        {
            self.checkpoint.is_consistent = false;
            self.save().await?;
        }
        Ok(())
    }
}
