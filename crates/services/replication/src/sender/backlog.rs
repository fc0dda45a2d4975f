//! A replica that is behind: it gets no versions that are dead already, and deletes first if it is full.

use super::Session;
use super::round::{Phase, overflow};
use crate::error::Result;
use crate::wire::{Action, BucketRef, Call, Gap, Item, Probe};
use lakeport_change_log::{Heads, Positions, Reader};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::ranges::raise_order;
use lakeport_proto::index::{FoundVersion, VersionClass};
use lakeport_types::IndexGroupId;
use std::collections::BTreeMap;
use std::time::Duration;

/// A replica whose link works is catching up from this lag on.
const LAG_MAX_MS: u64 = 60_000;
/// Fewer removed bytes and versions are sent, since a recovery window without a gap is worth more.
const SKIPPED_MIN: (u64, u64) = (1 << 20, 1_000);
/// A full replica first has this long to shorten its recovery window, and to collect its garbage.
const FULL_FOR: Duration = Duration::from_secs(15);

/// Whether a round that covers all removals up to `horizon` may leave out this version.
fn is_dead(own: &FoundVersion, horizon: u64) -> bool {
    (1..=horizon).contains(&own.removed_order)
        && own.object.as_ref().is_some_and(|object| !object.delete_marker)
}

impl Session<'_> {
    /// The replica has everything until then.
    pub(super) fn as_of_ms(&self) -> u64 {
        let shown = self.node.progress.lock().get(self.id()).map_or(0, |known| known.as_of_ms);
        shown.max(self.checkpoint.as_of_ms)
    }

    pub(super) fn is_full(&self) -> bool {
        let since = self.link.memory.lock().full_since;
        since.is_some_and(|since| since.elapsed() >= FULL_FOR)
    }

    /// Returns a commit order above which all later changes are, in every group.
    pub(super) async fn align_orders(&self, heads: &Heads) -> Result<u64> {
        let order = heads.last_order();
        for (group, head) in &heads.0 {
            if head.last_order < order {
                self.node.logs.0.propose_index(IndexGroupId(*group), raise_order(order)).await?;
            }
        }
        Ok(order)
    }

    /// The next round leaves out the versions that were removed up to this order; 0 unless the replica is catching up.
    pub(super) async fn horizon(&self) -> Result<u64> {
        let lag_ms = self.node.now_ms().saturating_sub(self.as_of_ms());
        if self.flow.has_caught_up && lag_ms <= LAG_MAX_MS {
            return Ok(0);
        }
        let heads = self.node.logs.heads(&self.node.view().await?).await?;
        let logs = heads.0.values().filter_map(|head| head.log);
        let (bytes, n_versions) =
            logs.fold((0, 0), |sum, log| (sum.0 + log.retained_bytes, sum.1 + log.n_retained));
        if bytes >= SKIPPED_MIN.0 || n_versions >= SKIPPED_MIN.1 || self.is_full() {
            self.align_orders(&heads).await
        } else {
            Ok(0)
        }
    }

    /// Leaves out the puts of dead versions, all of which were removed by `until_ms`.
    pub(super) async fn skip_dead(
        &mut self,
        items: Vec<Item>,
        horizon: u64,
        until_ms: u64,
    ) -> Result<Vec<Item>> {
        if horizon == 0 {
            return Ok(items);
        }
        let found = self.node.find(&items).await?;
        let mut kept = Vec::new();
        let mut gaps = BTreeMap::new();
        for (item, own) in items.into_iter().zip(found) {
            if !item.is_put() || !is_dead(&own, horizon) {
                kept.push(item);
                continue;
            }
            let ledger = &mut self.checkpoint.ledger;
            ledger.has_skipped = true;
            ledger.unsent_order = ledger.unsent_order.max(item.commit_order);
            let (_, from_ms) = gaps.entry(item.bucket.id).or_insert((item.bucket, u64::MAX));
            *from_ms = item.removed_ms.min(*from_ms);
        }
        for (bucket, from_ms) in gaps.into_values() {
            self.note_gap(Some(bucket), from_ms, until_ms).await?;
        }
        Ok(kept)
    }

    /// Records that the replica misses history. It is saved with the next checkpoint.
    pub(super) async fn note_gap(
        &mut self,
        bucket: Option<BucketRef>,
        from_ms: u64,
        to_ms: u64,
    ) -> Result<()> {
        let gap = Gap { bucket, from_ms, to_ms: to_ms.max(from_ms + 1) };
        self.call(Call::Gap(gap.clone())).await?;
        self.checkpoint.ledger.add_gap(gap);
        Ok(())
    }

    /// Drops deleted buckets and unfinished transfers from a full replica.
    pub(super) async fn drop_early(&mut self, gone: Vec<BucketRef>) -> Result<()> {
        self.call(Call::DropUnfinished(())).await?;
        if !gone.is_empty() {
            self.mark_incomplete().await?;
        }
        self.drop_buckets(gone).await
    }

    /// Sends the removals of files up to `horizon` before their turn. The round repeats them.
    pub(super) async fn delete_early(
        &mut self,
        view: &ControlView,
        end: Positions,
        horizon: u64,
    ) -> Result<()> {
        let mut reader = Reader::new(&self.node.logs, self.checkpoint.deletes.clone(), end);
        while let Some(mut page) = reader.next().await? {
            if page.n_missed > 0 {
                return Err(overflow());
            }
            page.changes.retain(|change| change.order <= horizon);
            // So that overwritten versions are selected too.
            let ledger = &mut self.checkpoint.ledger;
            ledger.unsent_order = ledger.unsent_order.max(horizon);
            let (_, mut items) = self.select(view, Phase::Deletes, page.changes)?;
            items.retain(|item| {
                item.is_removal() && (item.is_retained() || item.class() == VersionClass::Data)
            });
            if items.is_empty() {
                continue;
            }
            let asked =
                items.iter().map(|item| Item { action: Action::Put.into(), ..item.clone() });
            let probe = Probe { items: asked.collect(), with_data: false };
            let mut theirs = self.call(Call::Probe(probe)).await?.digests.into_iter();
            items.retain(|_| theirs.next().is_some_and(|digest| !digest.is_empty()));
            if !items.is_empty() {
                self.mark_incomplete().await?;
                self.send(items, false).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::index::ObjectVersion;

    #[test]
    fn only_what_the_round_also_removes_is_left_out() {
        let version = |removed_order, delete_marker| FoundVersion {
            object: Some(ObjectVersion { delete_marker, ..ObjectVersion::default() }),
            removed_order,
            is_owned: true,
        };
        assert!(is_dead(&version(7, false), 7));
        assert!(!is_dead(&version(8, false), 7), "the round's last pointer may name it");
        assert!(!is_dead(&version(0, false), 7), "it is live");
        assert!(!is_dead(&version(7, true), 7), "a marker costs nothing");
        assert!(!is_dead(&FoundVersion::default(), 7), "an overflow must be noticed");
    }
}
