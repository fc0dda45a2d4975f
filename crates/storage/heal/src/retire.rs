//! Retires the placement groups of superseded layouts, so that they no longer count for health,
//! maintenance checks, moves and rebuilds. The control leader takes these steps:
//!
//! 1. It gives the uploads that began before the expansion time to finish.
//! 2. It fences the groups in every index group. A later commit gets a retryable error.
//! 3. It asks every index group which of them hold a referenced write. That covers every kind of
//!    holder, and [restriping](crate::restripe) moves those writes out.
//! 4. It retires the others.
//!
//! A group that is empty behind the fence stays empty, because a write without a holder never gets
//! one again. An index group that is added later needs no fence: a node that knows of it also knows
//! that these groups are closed. Each step can be repeated, so a new leader starts over.
//!
//! `lakeport recover` can roll control state back to before an expansion and leave the index groups
//! as they are. Each index leader therefore removes the fences of groups that are open.

use crate::grace::Space;
use crate::healer::Shared;
use lakeport_jobs::{Failure, Job as Task};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ClusterMap;
use lakeport_object::Error;
use lakeport_object::maintenance::BegunWrites;
use lakeport_proto::control::{RetirePlacementGroups, command, outcome};
use lakeport_types::{IndexGroupId, PlacementGroupId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_secs(5);
/// After this time no writer chooses a closed group, because no map is used more than 800 ms after
/// it was confirmed.
const SETTLE: Duration = Duration::from_secs(1);
/// The longest wait for uploads in flight. It is enough for 5 GiB at 10 MB/s, and keeps one stalled
/// client from blocking the retirement.
const UPLOADS_WAIT: Duration = Duration::from_secs(10 * 60);
/// Keeps the rows that one command writes below about half a megabyte.
const GROUPS_PER_COMMAND: usize = 1_000;

/// The progress of fencing a set of superseded groups.
struct Fencing {
    groups: BTreeSet<PlacementGroupId>,
    uploads: BegunWrites,
    deadline: Instant,
    is_done: bool,
}

/// The index groups that are known to have none of the open placement groups fenced.
#[derive(Default)]
struct Unfenced {
    open: Vec<PlacementGroupId>,
    homes: BTreeSet<IndexGroupId>,
}

impl Shared {
    pub(crate) async fn retire_layouts(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut fencing = None;
        let mut unfenced = Unfenced::default();
        loop {
            let round = async {
                let reopened = self.reopen_round(&mut unfenced).await;
                self.retire_round(&mut fencing).await.and(reopened)
            };
            task.round_after(POLL_EVERY, round).await;
        }
    }

    /// Checks once after a start, which every recovery needs, and once after an expansion, which may
    /// reuse the ids of a layout that was rolled back.
    async fn reopen_round(&self, unfenced: &mut Unfenced) -> Result<(), Failure> {
        let (_, map) = self.control(Freshness::Confirmed).await?;
        let open = map.placement_groups.values().filter(|group| group.open);
        let open: Vec<_> = open.map(|group| group.id).collect();
        let Some(first) = open.first().copied() else {
            return Ok(());
        };
        if open != unfenced.open {
            *unfenced = Unfenced { open, homes: BTreeSet::new() };
        }
        for home in map.index_groups.keys() {
            if unfenced.homes.contains(home) || !self.duties.tends(*home) {
                continue;
            }
            let n = self.engine.reopen_groups(*home, first).await?;
            if n == 0 {
                unfenced.homes.insert(*home);
            } else {
                tracing::warn!(
                    group = home.0,
                    n,
                    "reopened placement groups after a rollback of control state"
                );
            }
        }
        Ok(())
    }

    async fn retire_round(&self, fencing: &mut Option<Fencing>) -> Result<(), Failure> {
        let (view, map) = self.control(Freshness::Confirmed).await?;
        if let Some(sink) = self.layout_notices.get() {
            let space = Space::of(self.engine.least_free_percent(&map));
            *sink.write() = notices(&map, view.is_rebalanced(), space);
        }
        drop(view);
        let groups: Vec<_> = map.superseded_groups().iter().map(|group| group.id).collect();
        if groups.is_empty() {
            *fencing = None;
            return Ok(());
        }
        // Every node notes the uploads, so that a new leader does not wait all over again.
        let known =
            fencing.take().filter(|known| groups.iter().all(|id| known.groups.contains(id)));
        let fencing = fencing.insert(match known {
            Some(known) => known,
            None => self.begin_fencing(&groups).await?,
        });
        if !self.duties.tends_cluster() {
            return Ok(());
        }
        if !fencing.is_done {
            if Instant::now() < fencing.deadline
                && !self.engine.are_over(&mut fencing.uploads).await?
            {
                return Ok(());
            }
            for home in map.index_groups.keys() {
                self.engine.fence_groups(*home, &groups).await?;
            }
            fencing.is_done = true;
        }
        self.retire_empty(&map, groups).await
    }

    async fn begin_fencing(&self, groups: &[PlacementGroupId]) -> Result<Fencing, Error> {
        tokio::time::sleep(SETTLE).await;
        Ok(Fencing {
            uploads: self.engine.begun_writes().await?,
            groups: groups.iter().copied().collect(),
            deadline: Instant::now() + UPLOADS_WAIT,
            is_done: false,
        })
    }

    /// Retires those of the fenced groups in which no index group has a write.
    async fn retire_empty(
        &self,
        map: &ClusterMap,
        mut groups: Vec<PlacementGroupId>,
    ) -> Result<(), Failure> {
        for home in map.index_groups.keys() {
            let occupied = self.engine.occupied(*home, &groups).await?;
            groups.retain(|group| !occupied.groups.contains(group));
        }
        for groups in groups.chunks(GROUPS_PER_COMMAND) {
            let placement_groups = groups.iter().map(|group| group.0).collect();
            let retire =
                command::Kind::RetirePlacementGroups(RetirePlacementGroups { placement_groups });
            if let outcome::Kind::Refused(refused) = self.metadata.propose_control(retire).await? {
                return Err(refused.detail.into());
            }
            tracing::info!(n = groups.len(), "retired empty placement groups of an old layout");
        }
        Ok(())
    }
}

/// Says for each closed layout what is left of it, and what it waits for.
fn notices(map: &ClusterMap, is_rebalanced: bool, space: Space) -> Vec<String> {
    let remedy = if !is_rebalanced {
        "their objects are not rewritten until you run `lakeport admin config set ALIAS rebalance on`"
    } else if space != Space::Ample {
        "their objects are not rewritten while a drive has less than 10% free: delete data or add drives"
    } else {
        "each is retired once earlier uploads have ended and its objects are rewritten; the `restripe` jobs in \
         `lakeport admin job list ALIAS` show the progress, and any object that fails"
    };
    let superseded: BTreeSet<_> = map.superseded_groups().iter().map(|group| group.id).collect();
    let mut layouts = BTreeMap::new();
    for group in map.placement_groups.values().filter(|group| !group.open) {
        let remedy = if superseded.contains(&group.id) {
            remedy
        } else {
            "its expansion is unfinished: run `lakeport admin cluster expand ALIAS --apply` again"
        };
        *layouts.entry((group.layout_generation, group.geometry, remedy)).or_insert(0_usize) += 1;
    }
    let notices = layouts.into_iter().map(|((generation, geometry, remedy), n)| {
        format!("the closed layout {generation} ({geometry}) counts for redundancy with {n} of its placement groups; {remedy}")
    });
    notices.collect()
}
