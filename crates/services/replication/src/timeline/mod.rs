//! Tells a replica that is behind from one that has what its primary has lost.
//!
//! Log positions can't: after a rollback the primary uses them again. So the primary stores a mark in every Raft group
//! that has changed, and then gives it to the replica, before it sends the changes.
//!
//! **Invariant:** a store whose timeline includes a mark has, or has deliberately removed, all that was sent under it.

mod replica;
#[cfg(test)]
mod tests;

pub(crate) use replica::{INSPECTION_KEY, inherited_from, swap};

use crate::error::{Error, Result};
use crate::node::Replication;
use crate::wire::{Checkpoint, Mark, MarkExtent, Timeline};
use futures::future::try_join_all;
use lakeport_change_log::{Heads, Positions};
use lakeport_proto::control::{Lane, SetTimeline, SiteRole, SiteRow, StoredTimeline, site_command};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::{ChangePage, RunMark};
use prost::Message;
use std::sync::OnceLock;
use tokio::sync::Mutex;
use tokio::time::Instant;

pub(crate) const LANES: [Lane; 2] = [Lane::Access, Lane::Catalog];
/// Each restart or change of the leader may begin one. For a replica that missed more, the contents decide.
const RUNS_MAX: usize = 256;
/// A mark is refused if a command changes the site's row at that moment.
const MARK_ATTEMPTS: usize = 3;
/// A change of role skips this many versions, so that its timelines replace any that are stored meanwhile.
const VERSION_GAP: u64 = 1 << 20;

/// The part of a mark in a standby's index group that is a fingerprint of its primary's mark. A counter is above it.
const FINGERPRINT: u64 = 0xffff_ffff;
/// A run recognises the fingerprints of so many of its last ticks, which is days of steady changes.
const FINGERPRINTS_MAX: u64 = 1 << 20;

/// In the order of [`LANES`].
pub(crate) type Timelines = [Timeline; 2];

/// What a process must forget when it ends, because its drives may be rolled back before the next one starts.
pub(crate) struct OwnRuns {
    /// The last mark that it stored in each lane.
    marks: [Mutex<Option<Mark>>; 2],
    process_id: OnceLock<u64>,
    started: Instant,
    /// On a standby: sessions up to this one began before the process.
    last_old_session: OnceLock<u64>,
}

impl Default for OwnRuns {
    fn default() -> Self {
        Self {
            marks: Default::default(),
            process_id: OnceLock::new(),
            started: Instant::now(),
            last_old_session: OnceLock::new(),
        }
    }
}

impl Mark {
    fn fingerprint(self) -> u64 {
        self.run.wrapping_add(self.tick) & FINGERPRINT
    }
}

impl Timeline {
    pub(crate) fn includes_fingerprint(&self, wanted: u64) -> bool {
        let age = |last: &Mark| last.fingerprint().wrapping_sub(wanted) & FINGERPRINT;
        // A run has only the ticks after those of the run before it. Wider ranges would often match by chance.
        let starts = std::iter::once(0).chain(self.runs.iter().map(|last| last.tick));
        let mut runs = self.runs.iter().zip(starts);
        runs.any(|(last, start)| age(last) < last.tick.saturating_sub(start).min(FINGERPRINTS_MAX))
    }

    /// Without what a standby adds about its own index groups.
    pub(crate) fn as_sent(&self) -> Self {
        Self { own_mark: 0, later: Vec::new(), ..self.clone() }
    }

    /// The next mark for the index groups of a standby with this timeline.
    fn next_group_mark(&self, found: &Positions) -> u64 {
        let last = found.values().copied().fold(self.own_mark, u64::max);
        (last | FINGERPRINT) + 1 + self.tip().map_or(0, Mark::fingerprint)
    }

    /// Of data that no mark describes. No primary knows it, so the contents decide.
    pub(crate) fn unknown() -> Self {
        Self { runs: vec![Mark::default()], ..Self::default() }
    }

    pub(crate) fn tip(&self) -> Option<Mark> {
        self.runs.last().copied()
    }

    pub(crate) fn includes(&self, mark: Mark) -> bool {
        mark.tick > 0 && self.runs.iter().any(|own| own.run == mark.run && own.tick >= mark.tick)
    }

    /// The highest commit order that a replica with this timeline may have.
    pub(crate) fn last_order(&self) -> u64 {
        let orders = self.extent.iter().flat_map(|extent| extent.orders.values().copied());
        orders.chain(self.discarded_order).max().unwrap_or(0)
    }

    fn runs_until(&self, tick: u64) -> Vec<Mark> {
        self.runs.iter().map(|mark| Mark { tick: mark.tick.min(tick), ..*mark }).collect()
    }

    /// What a replica that has everything up to a mark keeps of this timeline as a primary.
    pub(crate) fn until(&self, complete: Option<Mark>) -> Self {
        let complete = complete.filter(|mark| self.includes(*mark));
        let runs = complete.map(|mark| self.runs_until(mark.tick)).unwrap_or_default();
        Self { runs, ..Self::default() }
    }

    /// The same for the catalog lane, whose marks hold only while the index groups keep what the checkpoint covers.
    pub(crate) fn inherited(&self, checkpoint: Checkpoint) -> Self {
        let Checkpoint { complete, group_marks, group_runs, .. } = checkpoint;
        Self { group_marks, group_runs, ..self.until(complete) }
    }

    /// The last tick that an index group has in common with this timeline.
    fn common_tick(&self, head: &ChangePage) -> u64 {
        if head.runs.is_empty() {
            return head.log.unwrap_or_default().mark;
        }
        let common = head.runs.iter().filter_map(|last| {
            Some(self.runs.iter().find(|own| own.run == last.run)?.tick.min(last.mark))
        });
        common.max().unwrap_or(0)
    }

    /// What is left of it, if an index group has been rolled back.
    fn after_rollback(&self, heads: &Heads) -> Option<Self> {
        let lost = rolled_back(heads, &self.group_marks, &self.group_runs);
        let tick = lost.into_iter().map(|head| self.common_tick(head)).min()?;
        // Earlier marks of a group are from its time in a standby, and are no ticks.
        let first_tick = self.first_tick.filter(|first| *first <= tick);
        let runs = first_tick.map(|_| self.runs_until(tick)).unwrap_or_default();
        Some(Self { runs, first_tick, group_marks: marks_of(heads), ..Self::default() })
    }

    /// Adds a mark, and returns the index groups that must store it.
    fn advance(&mut self, mark: Mark, extent: MarkExtent) -> Vec<u32> {
        let before = self.extent.take().unwrap_or_default();
        // Creating or deleting a bucket changes its group, but neither the log nor the commit order.
        let has_changed = |group: &u32| {
            before.buckets_revision != extent.buckets_revision
                || before.heads.get(group) != extent.heads.get(group)
                || before.orders.get(group) != extent.orders.get(group)
        };
        let changed: Vec<u32> = extent.heads.keys().copied().filter(has_changed).collect();
        self.group_marks.extend(changed.iter().map(|group| (*group, mark.tick)));
        self.runs.pop_if(|last| last.run == mark.run);
        self.runs.push(mark);
        self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX));
        self.first_tick.get_or_insert(mark.tick);
        self.extent = Some(extent);
        changed
    }
}

fn marks_of(heads: &Heads) -> Positions {
    heads.0.iter().map(|(group, head)| (*group, head.log.unwrap_or_default().mark)).collect()
}

/// The groups that lack the mark that control state expects. A high number alone proves nothing, because it may be from
/// the history that an earlier rollback abandoned.
fn rolled_back<'a>(heads: &'a Heads, marks: &Positions, runs: &Positions) -> Vec<&'a ChangePage> {
    let is_intact = |group: u32, head: &ChangePage| {
        let mark = marks.get(&group).copied().unwrap_or(0);
        match runs.get(&group) {
            Some(run) => head.runs.iter().any(|last| last.run == *run && last.mark >= mark),
            None => head.log.unwrap_or_default().mark >= mark,
        }
    };
    heads.0.iter().filter(|(group, head)| !is_intact(**group, head)).map(|(_, head)| head).collect()
}

fn stored_in(site: &SiteRow, lane: Lane) -> StoredTimeline {
    let stored = if lane == Lane::Access { &site.access_timeline } else { &site.catalog_timeline };
    stored.clone().unwrap_or_default()
}

pub(crate) fn timeline_of(site: &SiteRow, lane: Lane) -> Result<Timeline> {
    Timeline::decode(stored_in(site, lane).value).map_err(|_| Error::malformed("the timeline"))
}

fn successor(site: &SiteRow, lane: Lane, step: u64, timeline: &Timeline) -> StoredTimeline {
    let version = stored_in(site, lane).version + step;
    StoredTimeline { version, value: timeline.encode_to_vec().into() }
}

impl Replication {
    /// The row for a change of role that replaces the timelines.
    pub(crate) async fn with_timelines(
        &self,
        mut site: SiteRow,
        mut new: Timelines,
    ) -> Result<SiteRow> {
        if site.role() == SiteRole::Standby {
            let view = self.view().await?;
            let found = marks_of(&self.logs.heads(&view).await?);
            let last = found.into_values().chain(new[1].tip().map(|tip| tip.tick)).max();
            new[1].own_mark = last.unwrap_or(0) | FINGERPRINT;
        }
        site.access_timeline = Some(successor(&site, Lane::Access, VERSION_GAP, &new[0]));
        site.catalog_timeline = Some(successor(&site, Lane::Catalog, VERSION_GAP, &new[1]));
        Ok(site)
    }

    async fn store_timeline(&self, site: &SiteRow, lane: Lane, timeline: &Timeline) -> Result<()> {
        let timeline = Some(successor(site, lane, 1, timeline));
        let set = SetTimeline { lane: lane.into(), site_revision: site.revision, timeline };
        self.change_site(site_command::Kind::Timeline(set)).await.map(drop)
    }

    fn process_id(&self) -> u64 {
        *self.own_runs.process_id.get_or_init(|| u64::from_le_bytes(self.random()))
    }

    /// Retries get the same ID until one is stored, so they don't displace the runs that the index groups remember.
    fn new_run(&self, site: &SiteRow, lane: Lane) -> u64 {
        let seed = [self.process_id(), lane as u64, stored_in(site, lane).version];
        let hash = blake3::hash(seed.map(u64::to_le_bytes).as_flattened());
        u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
    }

    async fn mark_groups(&self, groups: Vec<u32>, mark: u64, run: Option<u64>) -> Result<()> {
        let kind = run.map_or(Kind::Mark(mark), |run| Kind::RunMark(RunMark { run, mark }));
        let calls: Vec<_> =
            groups.into_iter().map(|group| self.logs.change(group, kind.clone())).collect();
        try_join_all(calls).await?;
        Ok(())
    }

    /// This primary's timeline, without the marks that it has lost. It stores nothing.
    pub(crate) async fn own_timeline(&self, lane: Lane) -> Result<Timeline> {
        let view = self.view().await?;
        let own = timeline_of(&view.site()?, lane)?;
        if own.group_marks.is_empty() {
            return Ok(own);
        }
        let heads = self.logs.heads(&view).await?;
        Ok(own.after_rollback(&heads).unwrap_or(own))
    }

    /// This primary's timeline, whose last mark follows all that was committed before the call.
    pub(crate) async fn mark(&self, lane: Lane) -> Result<Timeline> {
        let mut last = self.own_runs.marks[usize::from(lane == Lane::Catalog)].lock().await;
        let mut n_attempts = 1;
        loop {
            match Box::pin(self.try_mark(lane, &mut last)).await {
                Ok(Some(timeline)) => return Ok(timeline),
                Ok(None) => {}
                Err(error) if error.code == "Conflict" && n_attempts < MARK_ATTEMPTS => {
                    n_attempts += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// `None` if it had to record a rollback first, which the next mark would hide.
    async fn try_mark(&self, lane: Lane, last: &mut Option<Mark>) -> Result<Option<Timeline>> {
        let view = self.view().await?;
        let site = view.site()?;
        if site.role() == SiteRole::Standby {
            return Err(Error::failed("this store is no primary any more"));
        }
        let position = view.counters().log.unwrap_or_default().last;
        let mut extent = MarkExtent { position, ..MarkExtent::default() };
        let mut heads = Heads::default();
        if lane == Lane::Catalog {
            heads = self.logs.heads(&view).await?;
            extent.buckets_revision = view.buckets_revision();
            extent.heads = heads.positions();
            extent.orders = heads.0.iter().map(|(group, head)| (*group, head.last_order)).collect();
            extent.n_chosen =
                self.replicas(&view)?.iter().map(|one| one.value.buckets.len() as u64).sum();
        }
        let mut own = timeline_of(&site, lane)?;
        if let Some(left) = own.after_rollback(&heads) {
            *last = None;
            return self.store_timeline(&site, lane, &left).await.map(|()| None);
        }
        if own.extent.as_ref() == Some(&extent) {
            return Ok(Some(own));
        }
        let continued = last.filter(|last| own.extent.is_some() && own.tip() == Some(*last));
        let found = marks_of(&heads);
        let mark = Mark {
            run: continued.map_or_else(|| self.new_run(&site, lane), |last| last.run),
            tick: found.into_values().chain(own.tip().map(|tip| tip.tick)).max().unwrap_or(0) + 1,
        };
        let changed = own.advance(mark, extent);
        own.group_runs.extend(changed.iter().map(|group| (*group, mark.run)));
        self.mark_groups(changed, mark.tick, Some(mark.run)).await?;
        self.store_timeline(&site, lane, &own).await?;
        *last = Some(mark);
        Ok(Some(own))
    }
}
