//! A pass over all writes of placement groups: which groups, in what order. `dispatch.rs` shares them out over the nodes,
//! and `batch.rs` processes their writes.

use crate::healer::Shared;
use crate::job::Job;
use crate::moves::unfilled;
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_object::Error;
use lakeport_object::maintenance::WriteRef;
use lakeport_types::{ErrorClass, HasClass, IndexGroupId, PlacementGroupId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Writes of one page of references.
pub(crate) const PAGE: u32 = 500;

/// Writes of one placement group that are looked at together: most are small, and each waits for several drives in turn.
pub(crate) const WRITES_AT_ONCE: usize = 8;

/// What a pass looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scope {
    /// Writes that were committed with shards missing.
    HealBacklog,
    /// Every shard, byte by byte.
    Everything,
    /// The same, at so many bytes per second, so that clients don't notice.
    Scrub(u64),
    /// Every shard is read and counted, and none is written.
    Verify,
}

/// One pass.
pub(crate) struct Pass<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) scope: Scope,
}

impl Pass<'_> {
    /// Goes over the writes of these home groups to the end. A write that can't be healed is counted
    /// and passed over.
    ///
    /// # Errors
    /// When a group can't be listed: the pass is given up there.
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
            // There are tens of thousands of groups, and mostly none lacks anything.
            let owing = self.owing(homes).await?;
            groups.retain(|group| owing.contains(&group.id));
        }
        // What is nearest to losing data comes first, and last what is being refilled: most of it is there by then.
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

/// Tells of a write that could not be healed, and says whether it has lost more than it can make up for.
pub(crate) fn report(write: &WriteRef, error: &Error) -> bool {
    let is_lost = error.class() == ErrorClass::Corruption;
    let result = if is_lost { "lost" } else { "failed" };
    metrics::counter!("lakeport_heal_objects_total", "result" => result).increment(1);
    tracing::error!(write = %write.id(), %error, "could not heal an object or part");
    is_lost
}
