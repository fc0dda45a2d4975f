//! Rewrites old objects with the geometry that new objects get.
//!
//! A store that has grown stripes new objects over more shards, which takes less space or tolerates
//! more failures. Objects in placement groups of the former layout are rewritten one by one until
//! those groups are empty, and can be [retired](crate::retire).
//!
//! Each node handles the index groups that it tends. The index reflects the
//! progress, so a successor resumes from there.
//!
//! A rewritten object takes space twice until its old shards are collected, so the job pauses while
//! space is low.

use crate::grace::Space;
use crate::healer::Shared;
use crate::job::{Job, JobKind, JobState};
use futures::StreamExt;
use lakeport_jobs::{Failure, Job as Task};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ClusterMap;
use lakeport_object::maintenance::MovedCopies;
use lakeport_object::{BucketHandle, Error};
use lakeport_types::{BucketName, ErrorClass, HasClass, IndexGroupId, PlacementGroupId};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// How often the job checks for outdated placement groups.
const POLL_EVERY: Duration = Duration::from_secs(60);
const PAGE: u32 = 200;
/// The number of concurrent rewrites on a node. It is low because clients share the drives.
const AT_ONCE: usize = 4;
const BUCKETS: usize = 1_000;

/// What earlier rounds have found to be empty.
#[derive(Default)]
struct Emptied {
    /// The index groups that have nothing in retired placement groups. Only `lakeport recover` can
    /// bring such rows back, and it restarts every node.
    of_retired: HashSet<IndexGroupId>,
}

/// The state of moving one home group's objects out of the outdated `groups`.
struct Removal<'a> {
    home: IndexGroupId,
    groups: &'a [PlacementGroupId],
    job: &'a Job,
    copies: MovedCopies,
    /// The number of versions in the home group, of which `seen` have been visited.
    n_objects: u64,
    seen: u64,
    /// Writes that could not be read or rewritten in this run.
    failed: u64,
}

impl Shared {
    pub(crate) async fn restripe(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut emptied = Emptied::default();
        loop {
            task.round_after(POLL_EVERY, async {
                let Some(map) = self.map_to_restripe().await? else {
                    return Ok(());
                };
                let mut result = Ok(());
                for home in map.index_groups.keys().copied() {
                    if self.duties.tends(home)
                        && let Err(error) = self.vacate(home, &map, &mut emptied).await
                    {
                        result = Err(format!("paused in index group {home}: {error}").into());
                    }
                }
                result
            })
            .await;
        }
    }

    /// Returns the map if restriping may run: rebalancing is enabled, and space is ample.
    async fn map_to_restripe(&self) -> Result<Option<Arc<ClusterMap>>, Failure> {
        let (view, map) = self.control(Freshness::Confirmed).await?;
        let space = Space::of(self.engine.least_free_percent(&map));
        Ok((view.is_rebalanced() && space == Space::Ample).then_some(map))
    }

    /// Returns the former placement groups in which rows of `host` may name writes.
    async fn groups_to_vacate(
        &self,
        host: IndexGroupId,
        map: &ClusterMap,
        emptied: &mut Emptied,
    ) -> Result<Vec<PlacementGroupId>, Error> {
        let mut former: Vec<_> = map.superseded_groups().iter().map(|group| group.id).collect();
        if !emptied.of_retired.contains(&host) {
            former.extend(map.retired_groups.keys());
        }
        let mut found = self.engine.occupied(host, &former).await?;
        for home in map.index_groups.keys() {
            if found.has_foreign_bodies && *home != host {
                former.retain(|group| !found.groups.contains(group));
                found.groups.extend(self.engine.occupied(*home, &former).await?.groups);
            }
        }
        if !found.groups.iter().any(|group| map.retired_groups.contains_key(group)) {
            emptied.of_retired.insert(host);
        }
        Ok(found.groups.into_iter().collect())
    }

    async fn vacate(
        &self,
        home: IndexGroupId,
        map: &ClusterMap,
        emptied: &mut Emptied,
    ) -> Result<(), Error> {
        let groups = self.groups_to_vacate(home, map, emptied).await?;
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

    /// Returns the number of writes that could not be rewritten. They stay where they are, and the
    /// next round retries them.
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
            let page = self.engine.held_writes(bucket, removal.home, removal.groups, after, PAGE);
            let page = page.await?;
            let job = removal.job;
            let copies = &removal.copies;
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
                        let message = format!("{}/{}: {error}", bucket.name.as_str(), write.key());
                        job.update(|view| view.message = message);
                        return 1;
                    }
                }
                0
            });
            let writing = writing.buffer_unordered(AT_ONCE);
            removal.failed += writing.fold(0, async |all, one| all + one).await;
            removal.seen += page.n_objects;
            // Objects are spread evenly over the groups, so the fraction of objects that were
            // visited is also the progress of each group.
            let seen = removal.seen;
            let all = removal.n_objects.max(removal.seen);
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
