//! Old objects are laid out as new ones are.
//!
//! A store that has grown cuts new objects into more shards: they take less space, or bear more losses. Those that lie in
//! placement groups of the former layout are written again, object by object, until nothing is left there. Each node does it for
//! the index groups that it tends. What it has done is in the index, so whoever follows it goes on from there.
//!
//! For as long as garbage waits an object takes its space twice: when that gets short there is a pause.

use crate::grace::Space;
use crate::healer::Shared;
use crate::job::{Job, JobKind, JobState};
use futures::StreamExt;
use lakeport_jobs::{Failure, Job as Task};
use lakeport_metadata::control::{ClusterMap, OBJECTS_RESTRIPED};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_object::maintenance::MovedCopies;
use lakeport_object::{BucketHandle, Error};
use lakeport_types::{BucketName, ErrorClass, HasClass, IndexGroupId, PlacementGroupId};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often it is looked for groups that should be left.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// A group that had nothing is looked at again after this time: an upload that began long ago may have ended there.
const LOOK_AGAIN: Duration = Duration::from_secs(6 * 3_600);
/// Writes asked for at a time.
const PAGE: u32 = 200;
/// Writes that a node makes at a time: clients have to share the drives with them.
const AT_ONCE: usize = 4;
/// Buckets asked for at a time.
const BUCKETS: usize = 1_000;

/// Groups in which a home group had nothing when it was asked.
type Left = HashMap<(IndexGroupId, PlacementGroupId), Instant>;

/// The objects of one home group, and where they should not be.
struct Removal<'a> {
    home: IndexGroupId,
    groups: &'a [PlacementGroupId],
    job: &'a Job,
    copies: MovedCopies,
    /// Versions in the home group, and those that were looked at.
    n_objects: u64,
    seen: u64,
    /// Writes that could not be read or written just then.
    failed: u64,
}

impl Shared {
    /// Looks for old objects for ever.
    pub(crate) async fn restripe(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut left = Left::new();
        loop {
            task.round_after(LOOK_EVERY, async {
                let Some(map) = self.map_to_restripe().await? else {
                    return Ok(());
                };
                let (outdated, mut result) = (outdated(&map), Ok(()));
                for home in map.index_groups.keys().copied() {
                    if self.duties.tends(home)
                        && let Err(error) = self.leave(home, &outdated, &mut left).await
                    {
                        result = Err(format!("paused in index group {home}: {error}").into());
                    }
                }
                result
            })
            .await;
        }
    }

    /// The map, while objects may be written again: all nodes understand it, operators want it, and there is space.
    async fn map_to_restripe(&self) -> Result<Option<Arc<ClusterMap>>, Failure> {
        let (view, map) = self.control(Freshness::Confirmed).await?;
        let space = Space::of(self.engine.least_free_percent(&map));
        let is_understood = map.cluster.feature_level >= OBJECTS_RESTRIPED;
        Ok((view.is_rebalanced() && is_understood && space == Space::Ample).then_some(map))
    }

    /// Has the objects of a home group leave these groups.
    async fn leave(
        &self,
        home: IndexGroupId,
        outdated: &[PlacementGroupId],
        left: &mut Left,
    ) -> Result<(), Error> {
        let mut groups = Vec::new();
        for group in outdated {
            let is_left = left.get(&(home, *group));
            if is_left.is_some_and(|at| at.elapsed() < LOOK_AGAIN) {
                continue;
            }
            if !self.may_have_writes(home, *group).await? {
                left.insert((home, *group), Instant::now());
            } else {
                groups.push(*group);
            }
        }
        if groups.is_empty() {
            return Ok(());
        }
        let job = self.jobs.begin(JobKind::Restripe, self.clock.wall());
        job.update(|view| view.groups_total = groups.len() as u64);
        let removal = Removal {
            home,
            groups: &groups,
            job: &job,
            copies: MovedCopies::default(),
            n_objects: self.engine.n_objects(home).await.unwrap_or_default(),
            seen: 0,
            failed: 0,
        };
        let done = self.remove_objects(removal).await;
        let state = match done {
            Ok(0) => JobState::Done,
            Ok(_) | Err(_) => JobState::Failed,
        };
        job.end(state, self.clock.wall());
        done.map(drop)
    }

    /// Whether rows of an index group may name writes in a placement group. With key ranges, those can be of any home.
    async fn may_have_writes(
        &self,
        host: IndexGroupId,
        group: PlacementGroupId,
    ) -> Result<bool, Error> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        let ranged = view.ranged_buckets().map_err(MetadataError::from)?;
        let mut homes = BTreeSet::from([host]);
        if ranged.iter().any(|map| map.hosts().contains(&host)) {
            homes.extend(ranged.iter().flat_map(|map| map.hosts().to_vec()));
        }
        for home in homes {
            let page = self.engine.references(home, group, None, 1, false).await?;
            if !page.writes.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns how many writes could not be read or written: they stay where they are, and the next look tries them again.
    async fn remove_objects(&self, mut removal: Removal<'_>) -> Result<u64, Error> {
        let mut after: Option<String> = None;
        loop {
            let buckets = self.engine.list_buckets("", after.as_deref(), BUCKETS, |_| true);
            let page = buckets.await?;
            for entry in page.buckets {
                let Ok(name) = BucketName::stored(entry.name) else {
                    continue;
                };
                match self.engine.bucket(&name).await {
                    Ok(bucket) if self.engine.hosts_of(&bucket).contains(&removal.home) => {
                        self.remove_objects_of(&bucket, &mut removal).await?;
                    }
                    Ok(_) => {}
                    Err(error) if error.class() == ErrorClass::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            after = page.next_after;
            if after.is_none() {
                return Ok(removal.failed);
            }
        }
    }

    async fn remove_objects_of(
        &self,
        bucket: &BucketHandle,
        removal: &mut Removal<'_>,
    ) -> Result<(), Error> {
        let mut after = None;
        loop {
            if !matches!(self.map_to_restripe().await, Ok(Some(_))) {
                return Err(Error::Unavailable {
                    what: "restriping was disabled, or free space is low".to_owned(),
                });
            }
            let page = self.engine.held_writes((bucket, removal.home), removal.groups, after, PAGE);
            let page = page.await?;
            let (job, copies) = (removal.job, &removal.copies);
            let writes = futures::stream::iter(page.writes);
            let writing = writes.map(|write| async move {
                self.keep_pace(write.size()).await;
                match self.engine.restripe(bucket, &write, copies).await {
                    Ok(bytes) => job.update(|view| {
                        view.writes += 1;
                        view.bytes += bytes;
                    }),
                    // It was deleted meanwhile.
                    Err(error) if is_gone(&error) => {}
                    Err(error) => {
                        job.update(|view| view.message = error.to_string());
                        return 1;
                    }
                }
                0
            });
            let writing = writing.buffer_unordered(AT_ONCE);
            removal.failed += writing.fold(0, async |all, one| all + one).await;
            removal.seen += page.n_objects;
            // Objects are spread evenly over the groups: where half of them were looked at, half of each group is done.
            let (seen, all) = (removal.seen, removal.n_objects.max(removal.seen));
            removal.job.part_done(seen, all, self.clock.wall());
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

fn is_gone(error: &Error) -> bool {
    error.class() == ErrorClass::NotFound || *error == Error::SourceGone
}

/// Closed groups whose objects would be cut otherwise today.
fn outdated(map: &ClusterMap) -> Vec<PlacementGroupId> {
    let groups = map.placement_groups.values();
    let of_today: HashSet<_> = groups
        .filter(|group| group.open)
        .map(|group| (&group.storage_class, group.geometry))
        .collect();
    let groups = map.placement_groups.values();
    let outdated = groups.filter(|group| {
        let is_of_today = of_today.contains(&(&group.storage_class, group.geometry));
        let has_successor = of_today.iter().any(|(class, _)| **class == group.storage_class);
        !group.open && !is_of_today && has_successor
    });
    outdated.map(|group| group.id).collect()
}
