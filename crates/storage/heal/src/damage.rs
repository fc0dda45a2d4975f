//! Damage goes into the heal backlog before anything is repaired, so that it is counted and
//! survives a restart.

use crate::healer::Shared;
use crate::job::Job;
use crate::retry::with_retries;
use futures::StreamExt;
use lakeport_jobs::Job as Task;
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_object::maintenance::{AtRisk, Placed, WriteRef};
use lakeport_object::{Error, Finding, HealNote};
use lakeport_types::{DriveId, IndexGroupId};
use std::sync::Arc;
use std::time::Duration;

/// Writes that are compared with a drive's listing at a time.
const PAGE: u32 = 500;
/// Concurrent index scans of one drive's check. It needs a scan for each pair of a placement group
/// and an index group, so on a drive with little data its duration is all round trips.
const SCANS_PER_DRIVE: usize = 16;
/// Concurrent index scans of the checks of all drives of a node.
pub(crate) const SCANS_PER_NODE: usize = 64;
/// Writes of one class that are healed at a time.
const HEALED_AT_ONCE: usize = 8;
/// How long one node heals the least redundant writes before all nodes take over, which is faster
/// when there are many.
const ALONE_MAX: Duration = Duration::from_secs(30);
/// The delay after a failure to record damage.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The most classes of one index group that a round ranks. The index lists the least redundant
/// first.
const CLASSES_MAX: usize = 10_000;

impl Shared {
    /// Records the damage that reads have reported, and passes it on to the heal queue.
    pub(crate) async fn record_notes(self: Arc<Self>, task: Task) {
        let notes = self.engine.heal_notes();
        loop {
            let first = task.idle(notes.next()).await;
            let mut batch = vec![first];
            batch.extend((0..notes.len()).filter_map(|_| notes.try_next()));
            let mut news: Vec<HealNote> = batch.clone();
            news.retain(|note| note.finding != Finding::Degraded);
            let damage: Vec<_> = news.iter().map(|n| (n.write, 1u32 << n.shard)).collect();
            task.round(async {
                let recorded = if damage.is_empty() {
                    Ok(())
                } else {
                    self.engine.record_damage(&damage).await
                };
                for note in &batch {
                    self.recorded_notes.push(*note);
                }
                if recorded.is_err() {
                    for note in &news {
                        notes.push(*note);
                    }
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                Ok(recorded?)
            })
            .await;
        }
    }

    /// See [`crate::Healer::check_drive`].
    pub(crate) async fn check_drive(&self, drive: DriveId) -> Result<u64, Error> {
        let map = self.newest_map().await?;
        let groups = map.placement_groups.values();
        let mut groups: Vec<_> = groups.filter(|g| positions_on(g, drive) != 0).collect();
        groups.sort_by_cached_key(|group| map.margin(group));
        let groups: Vec<(Placed, u32)> = groups
            .into_iter()
            .filter_map(|group| Some((Placed::of(&map, group.id)?, positions_on(group, drive))))
            .collect();
        let mut scans = Vec::new();
        for at in 0..groups.len() {
            scans.extend(map.index_groups.keys().map(|home| (at, *home)));
        }
        let mut scans = futures::stream::iter(scans)
            .map(|(at, home)| self.check_positions(home, &groups[at].0, groups[at].1))
            .buffer_unordered(SCANS_PER_DRIVE);
        let mut n_missing = 0;
        while let Some(scanned) = scans.next().await {
            n_missing += scanned?;
        }
        if n_missing > 0 {
            self.backlog_due.notify_one();
        }
        Ok(n_missing)
    }

    /// Records the shards of some positions that their drives lack, and returns their number.
    async fn check_positions(
        &self,
        home: IndexGroupId,
        placed: &Placed,
        shards: u32,
    ) -> Result<u64, Error> {
        let _permit = self.drive_scans.acquire().await;
        let engine = &self.engine;
        let mut after = None;
        let mut n_missing = 0;
        loop {
            let page = with_retries(|| engine.references(home, placed.id(), after, PAGE, false));
            let page = page.await?;
            let missing = engine.missing_at_home(&page.writes, placed, shards).await?;
            let mut lacking: Vec<(WriteRef, u32)> = page.writes.into_iter().zip(missing).collect();
            lacking.retain(|(_, bits)| *bits != 0);
            let damage: Vec<_> = lacking.iter().map(|(w, bits)| (w.id(), *bits)).collect();
            n_missing += damage.iter().map(|(_, bits)| u64::from(bits.count_ones())).sum::<u64>();
            if !damage.is_empty() {
                with_retries(|| engine.record_damage(&damage)).await?;
            }
            after = page.next_after;
            if after.is_none() {
                return Ok(n_missing);
            }
        }
    }

    /// Heals the backlog's least redundant writes first, for at most [`ALONE_MAX`]. The pass that
    /// follows heals the rest on all nodes, and counts what fails here.
    pub(crate) async fn heal_least_redundant(
        &self,
        map: &ClusterMap,
        homes: &[IndexGroupId],
        job: &Job,
    ) {
        let mut classes = self.ranked_classes(map, homes).await;
        let safest = classes.last().map_or(0, |(spare, _)| *spare);
        classes.retain(|(spare, _)| *spare < safest);
        let healing = async {
            for (_, class) in &classes {
                if let Err(error) = self.heal_class(class, job).await {
                    tracing::debug!(%error, "could not list the least redundant writes");
                }
            }
        };
        let _ = tokio::time::timeout(ALONE_MAX, healing).await;
    }

    /// Returns one write of each class that can be healed, with the number of shards that it can
    /// still lose, in ascending order of that number.
    pub(crate) async fn ranked_classes(
        &self,
        map: &ClusterMap,
        homes: &[IndexGroupId],
    ) -> Vec<(usize, WriteRef)> {
        let mut classes = Vec::new();
        for home in homes {
            let found = self.classes_of(*home).await.into_iter();
            classes.extend(found.filter_map(|class| Some((urgency(&class, map)?, class))));
        }
        classes.sort_by_key(|(spare, _)| *spare);
        classes
    }

    /// Returns one write of each class of a home group. An error ends the list early.
    async fn classes_of(&self, home: IndexGroupId) -> Vec<WriteRef> {
        let mut classes: Vec<WriteRef> = Vec::new();
        while classes.len() < CLASSES_MAX {
            let part = AtRisk::Classes(classes.last());
            let Ok(page) = self.engine.writes_at_risk(home, part).await else {
                break;
            };
            classes.extend(page.writes);
            if page.next_after.is_none() {
                break;
            }
        }
        classes
    }

    async fn heal_class(&self, class: &WriteRef, job: &Job) -> Result<(), Error> {
        let mut after = None;
        loop {
            let part = AtRisk::ClassOf(class, after);
            let page = self.engine.writes_at_risk(class.id().group, part).await?;
            let writes = futures::stream::iter(page.writes);
            let healing = writes.for_each_concurrent(HEALED_AT_ONCE, |write| async move {
                if let Ok(rebuilt) = self.engine.rebuild_write(&write, write.backlog()).await {
                    job.update(|view| {
                        view.writes += u64::from(rebuilt.left == 0);
                        view.shards_healed += u64::from(rebuilt.healed.count_ones());
                        view.bytes += rebuilt.bytes;
                    });
                    self.keep_pace(rebuilt.bytes).await;
                }
            });
            healing.await;
            after = page.next_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

/// Returns a bit mask of the positions whose current or previous drive is `drive`.
fn positions_on(group: &PlacementGroup, drive: DriveId) -> u32 {
    let positions = group.positions.iter().zip(0u32..);
    let on_drive = positions.filter(|(p, _)| p.drive == drive || p.previous == Some(drive));
    on_drive.fold(0, |bits, (_, shard)| bits | (1 << shard))
}

/// Returns how many more shards a write can lose, or `None` if the drives of all its missing shards
/// are down.
fn urgency(write: &WriteRef, map: &ClusterMap) -> Option<usize> {
    let group = map.placement_groups.get(&write.placement_group())?;
    let mut n_good = 0usize;
    let mut is_healable = false;
    for (position, shard) in group.positions.iter().zip(0u32..) {
        if write.backlog() & (1 << shard) != 0 {
            is_healable |= !map.is_known_down(position.drive);
        } else if map.source(position).is_some_and(|d| !map.is_known_down(d.id)) {
            n_good += 1;
        }
    }
    is_healable.then(|| n_good.saturating_sub(group.geometry.k()))
}
