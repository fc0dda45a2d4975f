//! Selects and orders the placement groups of a pass over all writes. `dispatch.rs` distributes
//! them over the nodes, and `batch.rs` processes their writes.

use crate::healer::Shared;
use crate::job::Job;
use crate::moves::unfilled;
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_object::Error;
use lakeport_object::maintenance::WriteRef;
use lakeport_types::{ErrorClass, HasClass, IndexGroupId, PlacementGroupId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const PAGE: u32 = 500;

/// The number of writes of one placement group that are processed concurrently. Most are small, and
/// each waits for several drives in turn.
pub(crate) const WRITES_AT_ONCE: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scope {
    /// Writes that were committed with shards missing.
    HealBacklog,
    /// Every shard, byte by byte.
    Everything,
    /// Like `Everything`, but limited to this many bytes per second so that clients don't notice.
    Scrub(u64),
    /// Every shard is read and counted, and none is written.
    Verify,
}

pub(crate) struct Pass<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) scope: Scope,
}

impl Pass<'_> {
    /// Processes all writes of these home groups. A write that can't be healed is counted and
    /// skipped. The pass is aborted if a group can't be listed.
    pub(crate) async fn run(
        &self,
        map: &ClusterMap,
        homes: &[IndexGroupId],
        job: &Job,
    ) -> Result<(), Error> {
        let mut groups: Vec<&PlacementGroup> = map.placement_groups.values().collect();
        let mut least_spare = BTreeMap::new();
        if self.scope == Scope::HealBacklog {
            for (spare, class) in self.shared.ranked_classes(map, homes).await {
                least_spare.entry(class.placement_group()).or_insert(spare);
            }
            // There may be tens of thousands of groups, and usually none has a backlog.
            let owing = self.owing(homes).await?;
            groups.retain(|group| owing.contains(&group.id));
        }
        // The least redundant groups go first. Those being refilled go last, when most of their
        // shards are already rebuilt.
        groups.sort_by_cached_key(|group| {
            let is_refilled = unfilled(group, map) != 0;
            let spare = least_spare.get(&group.id).copied().unwrap_or(usize::MAX);
            (is_refilled, spare, map.margin(group))
        });
        job.update(|view| {
            view.groups_total = groups.len() as u64;
            view.groups_done = 0;
        });
        let groups = groups.iter().map(|group| group.id).collect();
        self.dispatch(map, groups, homes, job).await
    }

    async fn owing(&self, homes: &[IndexGroupId]) -> Result<BTreeSet<PlacementGroupId>, Error> {
        let mut owing = BTreeSet::new();
        for home in homes {
            owing.append(&mut self.shared.engine.owing_groups(*home).await?);
        }
        Ok(owing)
    }
}

/// Logs and counts a write that could not be healed, and returns whether it is unrecoverable.
pub(crate) fn report(write: &WriteRef, error: &Error) -> bool {
    let is_lost = error.class() == ErrorClass::Corruption;
    let result = if is_lost { "lost" } else { "failed" };
    metrics::counter!("lakeport_heal_objects_total", "result" => result).increment(1);
    tracing::error!(write = %write.id(), %error, "could not heal an object or part");
    is_lost
}
