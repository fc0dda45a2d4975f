//! The comparison of listings: it brings a replica to the state at which its cursors were set, from whatever it has.
//!
//! It goes page by page, and the checkpoint has its place. While it changes pointers, the replica is marked as not
//! consistent: the files of the table versions in between may be gone. If the log fills meanwhile, rounds run beside it.

use super::Session;
use super::round::overflow;
use crate::config::ReplicaConfig;
use crate::error::Result;
use crate::node::run_all;
use crate::verify::DATA_PAGE_BYTES;
use crate::versions::buckets_of;
use crate::wire::{
    Action, BucketRef, Call, Checkpoint, Comparison, Item, Ledger, Pass, Response, Scan, Selection,
};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_change_log::Heads;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::ranges::raise_order;
use lakeport_proto::control::Lane;
use lakeport_proto::index::{VersionClass, VersionName};
use lakeport_types::IndexGroupId;
use prost::Message;
use std::time::Duration;
use tokio::time::Instant;

/// Pages are compared for this long between two checkpoints, and between two rounds.
const SLICE: Duration = Duration::from_secs(1);
/// The replica lists the first pages of so many buckets at once, since most are also the last.
const SCANS_AT_ONCE: usize = 8;
/// When the backlog is this part of the log's limit, rounds can't wait for the comparison any longer.
const PRESSURE_DIVISOR: u64 = 4;

impl Pass {
    fn class(self) -> VersionClass {
        match self {
            Self::CopyData | Self::PruneData => VersionClass::Data,
            Self::CopyPointers | Self::PrunePointers => VersionClass::Pointer,
            Self::CopyMarkers | Self::PruneMarkers => VersionClass::Marker,
            Self::CopyRetained | Self::PruneRetained => VersionClass::Retained,
        }
    }

    /// Returns the pass that follows this one.
    pub(crate) fn next(self) -> Option<Self> {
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
}

impl Comparison {
    /// Whether it copies the files of added buckets, whose tables the replica does not show yet.
    fn is_preparing(&self) -> bool {
        self.is_new && matches!(self.pass(), Pass::CopyData | Pass::CopyRetained)
    }

    /// Whether the replica has all files that the log's pointers can name.
    pub(super) fn has_rounds(&self) -> bool {
        self.is_preparing()
            || matches!(self.pass(), Pass::CopyMarkers | Pass::PruneData | Pass::PruneRetained)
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
        let Checkpoint { is_consistent, revision, as_of_ms, erased, .. } = self.checkpoint;
        // An unfinished one of some buckets keeps its longer gap.
        let unfinished = self.checkpoint.comparison.take().unwrap_or_default();
        if !unfinished.only.names.is_empty() {
            self.note_compared(&unfinished).await?;
        }
        let is_repeated = unfinished != Comparison::default() && unfinished.only.names.is_empty();
        let since_ms = if is_repeated { unfinished.since_ms } else { as_of_ms };
        let at = Comparison { last_order: start.last_order, since_ms, ..Comparison::default() };
        self.note_compared(&at).await?;
        let selection = Some(Selection { names: self.config().buckets.clone() });
        let ledger =
            Ledger { selection, pruning: None, ..std::mem::take(&mut self.checkpoint.ledger) };
        let comparison = Some(at);
        self.checkpoint =
            Checkpoint { comparison, is_consistent, revision, as_of_ms, erased, ledger, ..start };
        self.buckets_revision = None;
        self.save().await
    }

    /// Begins to compare the buckets that were added to the replica's. Returns whether there are any.
    pub(super) async fn follow_selection(&mut self, view: &ControlView) -> Result<bool> {
        let wanted = Selection { names: self.config().buckets.clone() };
        let mut added = buckets_of(view)?;
        added.retain(|(bucket, _)| wanted.includes(&bucket.name));
        match &self.checkpoint.ledger.selection {
            Some(known) if *known == wanted => return Ok(false),
            Some(known) => added.retain(|(bucket, _)| !known.includes(&bucket.name)),
            None => {
                let theirs = self.call(Call::ListBuckets(())).await?.buckets;
                let known = self.checkpoint.buckets_revision;
                added.retain(|(bucket, row)| {
                    (row.revision <= known || !wanted.names.is_empty())
                        && !theirs.iter().any(|there| there.name == bucket.name)
                });
            }
        }
        self.checkpoint.ledger.selection = Some(wanted);
        if added.is_empty() {
            return self.save().await.map(|()| false);
        }
        let names = added.into_iter().map(|(bucket, _)| bucket.name).collect();
        self.compare_buckets(names, None).await.map(|()| true)
    }

    /// Compares only some buckets: new ones, or those of which the replica has missed changes since a time.
    pub(super) async fn compare_buckets(
        &mut self,
        mut names: Vec<String>,
        since_ms: Option<u64>,
    ) -> Result<()> {
        let unfinished = self.checkpoint.comparison.clone();
        if unfinished.as_ref().is_some_and(|at| at.only.names.is_empty()) {
            return self.begin_comparison().await;
        }
        let is_new = since_ms.is_none() && unfinished.as_ref().is_none_or(Comparison::is_preparing);
        names.extend(unfinished.unwrap_or_default().only.names);
        tracing::info!(replica = self.link.config.name(), buckets = ?names, "comparing buckets with a replica");
        let heads = self.node.logs.heads(&self.node.view().await?).await?;
        let last_order = self.align_orders(&heads).await?;
        let since_ms = since_ms.unwrap_or(0);
        let only = Selection { names };
        self.checkpoint.comparison =
            Some(Comparison { last_order, only, is_new, since_ms, ..Comparison::default() });
        self.checkpoint.is_consistent &= is_new;
        (self.checkpoint.buckets_revision, self.buckets_revision) = (0, None);
        self.save().await
    }

    /// A comparison brings the state, and no history.
    async fn note_compared(&mut self, at: &Comparison) -> Result<()> {
        let now_ms = self.node.now_ms();
        if at.only.names.is_empty() {
            return self.note_gap(None, at.since_ms, now_ms).await;
        }
        for (bucket, _) in buckets_of(&self.node.view().await?)? {
            if at.only.includes(&bucket.name) {
                self.note_gap(Some(bucket), at.since_ms, now_ms).await?;
            }
        }
        Ok(())
    }

    fn is_preparing(&self, bucket: &str) -> bool {
        self.checkpoint
            .comparison
            .as_ref()
            .is_some_and(|at| at.is_preparing() && at.only.includes(bucket))
    }

    /// The comparison brings the pointers of an added bucket, after its files.
    pub(super) fn is_held_back(&self, item: &Item) -> bool {
        item.class() == VersionClass::Pointer && self.is_preparing(&item.bucket.name)
    }

    /// The same for the catalog: the configuration by which this lane selects its rows.
    pub(super) fn rows_config(&self, view: &ControlView) -> Result<ReplicaConfig> {
        let mut config = self.config().clone();
        if self.lane == Lane::Catalog
            && self.checkpoint.comparison.as_ref().is_some_and(Comparison::is_preparing)
        {
            let names = buckets_of(view)?.into_iter().map(|(bucket, _)| bucket.name);
            let shown =
                names.filter(|name| self.config().includes(name) && !self.is_preparing(name));
            // An empty list would select all.
            config.buckets = shown.chain([String::new()]).collect();
        }
        Ok(config)
    }

    /// Whether a round runs now. An early one leaves the replica incomplete, but an overflow would repeat the comparison.
    pub(super) async fn allow_round(&mut self, view: &ControlView, heads: &Heads) -> Result<bool> {
        let Some(at) = self.checkpoint.comparison.as_ref().filter(|at| !at.has_rounds()) else {
            return Ok(true);
        };
        let backlog_max = lakeport_settings::CHANGE_LOG_LIMIT.try_get(view)? / PRESSURE_DIVISOR;
        let is_filling = heads.positions().iter().any(|(group, last)| {
            self.checkpoint
                .deletes
                .get(group)
                .is_some_and(|at| last.saturating_sub(*at) > backlog_max)
        });
        let is_allowed = is_filling || !at.only.names.is_empty() && !self.checkpoint.is_consistent;
        if is_allowed {
            self.mark_incomplete().await?;
        }
        Ok(is_allowed)
    }

    pub(super) async fn compare_pages(&mut self) -> Result<()> {
        let Some(mut at) = self.checkpoint.comparison.clone() else {
            return Ok(());
        };
        let view = self.node.view().await?;
        let is_full = self.is_full() && !at.has_rounds();
        if self.buckets_sent() != view.buckets_revision() || is_full {
            let gone = Box::pin(self.send_buckets(&view, None)).await?;
            at.buckets_revision = view.buckets_revision();
            if is_full {
                Box::pin(self.drop_early(gone)).await?;
                let pass = Pass::PruneData.into();
                let last_order = u64::MAX;
                let early =
                    Comparison { pass, last_order, only: at.only.clone(), ..Comparison::default() };
                self.checkpoint.ledger.pruning.get_or_insert(early);
            }
        }
        let mut buckets: Vec<_> =
            buckets_of(&view)?.into_iter().map(|(bucket, _)| bucket).collect();
        buckets.retain(|bucket| {
            self.config().includes(&bucket.name) && at.only.includes(&bucket.name)
        });
        drop(view);
        if let Some(mut early) = self.checkpoint.ledger.pruning.clone() {
            let is_done = Box::pin(self.compare_slice(&buckets, &mut early)).await?;
            self.checkpoint.ledger.pruning =
                if is_done { Self::next_pass(early) } else { Some(early) };
        } else if Box::pin(self.compare_slice(&buckets, &mut at)).await? {
            return Box::pin(self.end_pass(at)).await;
        }
        self.checkpoint.comparison = Some(at);
        self.save().await
    }

    /// Returns whether the pass has ended.
    async fn compare_slice(&mut self, buckets: &[BucketRef], at: &mut Comparison) -> Result<bool> {
        let until = Instant::now() + SLICE;
        let mut listed = Vec::new();
        while let Some(place) = buckets.iter().position(|bucket| bucket.name >= at.bucket) {
            let bucket = &buckets[place];
            if Instant::now() >= until && listed.is_empty() {
                return Ok(false);
            }
            let cursor = if bucket.name == at.bucket { at.cursor.clone() } else { Bytes::new() };
            let scan = Scan { bucket: bucket.clone(), class: at.pass().class().into(), cursor };
            at.cursor = match at.pass() {
                Pass::CopyData | Pass::CopyRetained | Pass::CopyPointers | Pass::CopyMarkers => {
                    self.copy(&scan, at).await?
                }
                _ => {
                    if listed.is_empty() {
                        listed = self.list_from(&scan, &buckets[place..]).await?;
                    }
                    self.prune(listed.remove(0), at.last_order).await?
                }
            };
            at.bucket = scan.bucket.name;
            if at.cursor.is_empty() {
                // It sorts before every later name.
                at.bucket.push('\0');
            } else {
                listed.clear();
            }
        }
        Ok(true)
    }

    /// A page of the replica's listing of the first bucket; if that is its first, also those of the next buckets.
    async fn list_from(&self, scan: &Scan, buckets: &[BucketRef]) -> Result<Vec<Response>> {
        let n_scans = if scan.cursor.is_empty() { SCANS_AT_ONCE } else { 1 };
        let mut work = Vec::new();
        for bucket in buckets.iter().take(n_scans) {
            work.push(
                self.call(Call::Scan(Scan { bucket: bucket.clone(), ..scan.clone() })).boxed(),
            );
        }
        run_all(n_scans, work).await
    }

    fn next_pass(at: Comparison) -> Option<Comparison> {
        let next = at.pass().next().map(i32::from);
        next.map(|pass| Comparison { pass, bucket: String::new(), cursor: Bytes::new(), ..at })
    }

    async fn end_pass(&mut self, at: Comparison) -> Result<()> {
        let pass = at.pass();
        // A round that is interrupted does not repeat the pass.
        self.checkpoint.comparison = Some(at.clone());
        match pass {
            Pass::PruneMarkers => {
                self.save().await?;
                // A pointer in the log may name a file that was removed before the comparison reached it.
                let heads = self.node.logs.heads(&self.node.view().await?).await?;
                self.checkpoint.ledger.has_skipped |= crate::status::retained_bytes(&heads) > 0;
                // The log does not have the rows of an added bucket.
                self.state.source.clear();
                // The catalog moves on before the files that it named are hidden or removed.
                Box::pin(self.round()).await?;
            }
            Pass::CopyMarkers => self.note_compared(&at).await?,
            Pass::PruneRetained => {
                self.note_compared(&at).await?;
                if at.only.names.is_empty() {
                    self.checkpoint.ledger.resynced_data_ms = self.config().resync_data_ms;
                }
            }
            _ => {}
        }
        self.checkpoint.comparison = Self::next_pass(at);
        match pass {
            // The first makes the replica complete, and the second releases what has waited for its removals.
            Pass::CopyMarkers | Pass::PruneRetained => Box::pin(self.round()).await,
            _ => self.save().await,
        }
    }

    /// Sends what the replica lacks of one page of this store.
    async fn copy(&mut self, scan: &Scan, at: &mut Comparison) -> Result<Bytes> {
        let mut page = self.node.scan(scan).await?;
        if at.pass() == Pass::CopyMarkers
            || at.pass() == Pass::CopyPointers && at.only.names.is_empty()
        {
            page.items.retain(|item| item.commit_order <= at.last_order);
        }
        if self.is_left_out(&scan.bucket) {
            return self.check_set_aside(&page.items).await.map(|()| page.next);
        }
        let with_data = self.config().resync_data_ms > self.checkpoint.ledger.resynced_data_ms;
        if with_data {
            let mut bytes = 0;
            let last = self.node.find(&page.items).await?.into_iter().position(|own| {
                bytes += own.object.map_or(0, |object| object.size);
                bytes > DATA_PAGE_BYTES
            });
            if let Some(last) = last {
                page.next = page.items[last].name().encode_to_vec().into();
                page.items.truncate(last + 1);
            }
        }
        if at.pass() != Pass::CopyRetained {
            at.n_compared += page.items.len() as u64;
        }
        if at.pass() == Pass::CopyData && self.checkpoint.is_consistent {
            Box::pin(self.copy_retained_of(&page.items)).await?;
        }
        Box::pin(self.reconcile(page.items, with_data)).await?;
        Ok(page.next)
    }

    /// Sends the retained versions of these sorted keys, before the replica overwrites them.
    async fn copy_retained_of(&mut self, items: &[Item]) -> Result<()> {
        let Some((first, last)) = items.first().zip(items.last()) else { return Ok(()) };
        let mut cursor: Bytes =
            VersionName { key: first.key.clone(), commit_order: 0 }.encode_to_vec().into();
        while !cursor.is_empty() {
            let scan =
                Scan { bucket: first.bucket.clone(), class: VersionClass::Retained.into(), cursor };
            let mut page = self.node.scan(&scan).await?;
            let is_past = page.items.last().is_some_and(|one| one.key > last.key);
            cursor = if is_past { Bytes::new() } else { page.next };
            page.items.retain(|one| items.binary_search_by(|item| item.key.cmp(&one.key)).is_ok());
            self.reconcile(page.items, false).await?;
        }
        Ok(())
    }

    /// Removes what this store does not have of one page of the replica. The log has the removals after `last_order`.
    async fn prune(&mut self, page: Response, last_order: u64) -> Result<Bytes> {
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
        if extra.is_empty() {
            return Ok(page.next);
        }
        if self.checkpoint.ledger.pruning.is_some() {
            self.mark_incomplete().await?;
        } else {
            let heads = self.node.logs.heads(&self.node.view().await?).await?;
            if !self.is_log_intact(&heads).await? {
                return Err(overflow());
            }
            self.before_changing(&extra).await?;
        }
        self.send_as(Action::Remove, extra).await?;
        Ok(page.next)
    }
}
