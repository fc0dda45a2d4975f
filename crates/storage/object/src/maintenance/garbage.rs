use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Drive};
use lakeport_proto::index::{self, answer, command, outcome, query};
use lakeport_shard::DriveState as Health;
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, ShardId, TimestampMs, WriteId};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// A walk over the garbage queue of one group, from the oldest to the newest, step by step.
///
/// What can't be removed now is passed by, so that one dead drive does not hold up what was queued
/// later; and a drive that failed once is not asked again in this walk.
#[derive(Clone, Debug)]
pub struct GarbageWalk {
    home: IndexGroupId,
    grace: Duration,
    /// Behind which the next step begins.
    after: Option<(u64, WriteId)>,
    silent: HashSet<DriveId>,
    /// What was queued later stays, however old it is.
    kept_since: Option<TimestampMs>,
}

impl GarbageWalk {
    /// A walk over what has been garbage for `grace` in a group.
    pub fn new(home: IndexGroupId, grace: Duration) -> Self {
        Self { home, grace, after: None, silent: HashSet::new(), kept_since: None }
    }

    /// Leaves what was queued after a time.
    #[must_use]
    pub fn keeping(mut self, since: Option<TimestampMs>) -> Self {
        self.kept_since = since;
        self
    }

    /// The walk that follows this one, over what was queued later than `passed`. Drives that were
    /// silent are not asked in it either.
    #[must_use]
    pub fn behind(mut self, passed: TimestampMs, grace: Duration) -> Self {
        let last =
            WriteId { group: self.home, epoch: u64::MAX, incarnation: u64::MAX, counter: u64::MAX };
        self.after = Some((passed.0, last));
        self.grace = grace;
        self
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GarbageQueue {
    /// Writes, whatever they wait for.
    pub writes: u64,
    /// Since when the oldest one waits that is below the fence.
    pub oldest: Option<TimestampMs>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GarbageStep {
    /// Writes whose shards are gone and whose rows were dropped.
    pub dropped: usize,
    /// Writes that have to wait, because a drive that may hold a shard did not delete it.
    pub kept: usize,
    /// Whether there is more to do in this walk.
    pub more: bool,
}

impl Engine {
    /// Deletes the shards of the next `max` writes of a walk at most, and then their rows.
    ///
    /// A write that has no holder can't get one again: copies start from a version that holds it,
    /// and its own commit is below the fence. So what is listed stays garbage, and a step that is
    /// cut off anywhere can be repeated. While the cluster time can't tell the age of garbage, a
    /// step does nothing. After an error the walk stands where it stood. A drive's failure only
    /// keeps its writes.
    ///
    /// # Durability
    /// Rows go only after every drive that may hold a shard has made its deletion durable, or was
    /// given up by an operator.
    pub fn garbage_step<'a>(
        &'a self,
        walk: &'a mut GarbageWalk,
        max: u32,
    ) -> BoxFuture<'a, Result<GarbageStep, Error>> {
        Box::pin(async move {
            let Ok(now) = self.metadata().clock().now_for_age(walk.grace) else {
                return Ok(GarbageStep::default());
            };
            let limit = walk.kept_since.map(|since| since.plus(walk.grace));
            let now = limit.map_or(now, |limit| limit.min(now));
            let page = self.old_garbage(walk, now, max).await?;
            let end = end_of(&page)?;
            let mut step =
                GarbageStep { more: page.truncated || page.releasing, ..GarbageStep::default() };
            if !page.items.is_empty() {
                self.remove(walk, page.items, &mut step).await?;
            }
            if page.releasing && step.dropped == 0 {
                // The parts of large removed objects are queued a few per command; this one, though
                // it drops nothing, queues many.
                self.drop_rows(walk.home, Vec::new()).await?;
            }
            walk.after = end.or(walk.after);
            Ok(step)
        })
    }

    /// Whether a walk over the same garbage would be in vain now: drives kept some in `walk`, and
    /// none of them is at work again or was given up since.
    pub fn is_held_up(&self, walk: &GarbageWalk, map: &ClusterMap) -> bool {
        let drives = self.shards().drives();
        let is_at_work = |drive: DriveId| {
            let mut found = drives.iter().filter(|status| status.drive == drive);
            found.any(|status| matches!(status.state, Health::Ok | Health::Full))
        };
        let mut silent = walk.silent.iter();
        !walk.silent.is_empty() && silent.all(|d| !is_at_work(*d) && !is_given_up(map, *d))
    }

    /// How much garbage a group has. For operators: nothing rests on it.
    pub fn garbage_queue(&self, home: IndexGroupId) -> BoxFuture<'_, Result<GarbageQueue, Error>> {
        Box::pin(async move {
            let writes = self.status_of(home).await?.n_garbage;
            if writes == 0 {
                return Ok(GarbageQueue::default());
            }
            let all = GarbageWalk::new(home, Duration::ZERO);
            let first = self.old_garbage(&all, self.clock().wall(), 1).await?;
            let first = first.items.into_iter().next();
            Ok(GarbageQueue { writes, oldest: first.map(|item| TimestampMs(item.queued_ms)) })
        })
    }

    async fn old_garbage(
        &self,
        walk: &GarbageWalk,
        now: TimestampMs,
        max: u32,
    ) -> Result<index::GarbagePage, Error> {
        let (after_queued_ms, after_write_id) = match walk.after {
            Some((queued_ms, write)) => (queued_ms, write.to_bytes().to_vec().into()),
            None => Default::default(),
        };
        let ask = query::Kind::ListGarbage(index::ListGarbage {
            now_ms: now.0,
            grace_ms: u64::try_from(walk.grace.as_millis()).unwrap_or(u64::MAX),
            max,
            after_queued_ms,
            after_write_id,
        });
        match self.metadata().query_index(walk.home, ask).await? {
            answer::Kind::Garbage(page) => Ok(page),
            other => Err(Error::unexpected("Garbage", &other)),
        }
    }

    /// Deletes the shards of garbage, and the rows of what is gone everywhere.
    async fn remove(
        &self,
        walk: &mut GarbageWalk,
        items: Vec<index::Garbage>,
        step: &mut GarbageStep,
    ) -> Result<(), Error> {
        let map = self.map(Freshness::Linearizable).await?;
        let mut by_drive: HashMap<DriveId, Vec<ShardId>> = HashMap::new();
        let mut writes: Vec<(WriteId, Vec<DriveId>)> = Vec::new();
        for item in items {
            let write = item.write.unwrap_or_default();
            let Some((id, shards)) = shards_of(&map, &write) else {
                tracing::warn!(write = %hex::encode(&write.write_id), "garbage refers to a placement group that is not in the cluster map");
                step.kept += 1;
                continue;
            };
            writes.push((id, shards.iter().map(|(drive, _)| *drive).collect()));
            for (drive, shard) in shards {
                by_drive.entry(drive).or_default().push(shard);
            }
        }
        by_drive.retain(|drive, _| !walk.silent.contains(drive));
        walk.silent.extend(self.delete_everywhere(by_drive).await);
        let is_clean = |drives: &Vec<DriveId>| drives.iter().all(|d| !walk.silent.contains(d));
        let (gone, kept): (Vec<_>, Vec<_>) =
            writes.into_iter().partition(|(_, drives)| is_clean(drives));
        step.kept += kept.len();
        step.dropped = gone.len();
        if !gone.is_empty() {
            let gone = gone.into_iter().map(|(id, _)| id).collect();
            self.drop_rows(walk.home, gone).await?;
        }
        Ok(())
    }

    /// Deletes shards drive by drive, all drives at once. Returns the drives that did not.
    async fn delete_everywhere(
        &self,
        by_drive: HashMap<DriveId, Vec<ShardId>>,
    ) -> HashSet<DriveId> {
        let store = self.shards();
        let deletes = by_drive.into_iter().map(|(drive, shards)| {
            let store = &store;
            async move {
                let deleted = store.delete(drive, &shards).await;
                deleted.err().map(|error| {
                    tracing::info!(%drive, %error, "could not delete garbage from a drive; will retry");
                    drive
                })
            }
        });
        let failed = futures::future::join_all(deletes).await;
        failed.into_iter().flatten().collect()
    }

    async fn drop_rows(&self, home: IndexGroupId, gone: Vec<WriteId>) -> Result<(), Error> {
        let write_ids = gone.iter().map(|id| id.to_bytes().to_vec().into()).collect();
        let drop = command::Kind::DropGarbage(index::DropGarbage { write_ids });
        match self.metadata().propose_index(home, drop).await? {
            outcome::Kind::Done(_) => Ok(()),
            outcome::Kind::Refused(refused) => Err(Error::of_refusal(&refused, "")),
            other => Err(Error::unexpected("Done", &other)),
        }
    }
}

/// Behind which the page after this one begins; `None` when this one tells nothing of it.
fn end_of(page: &index::GarbagePage) -> Result<Option<(u64, WriteId)>, Error> {
    let last = page.items.last();
    let last = last.and_then(|item| Some((item.queued_ms, &item.write.as_ref()?.write_id)));
    let end = if page.truncated { Some((page.next_queued_ms, &page.next_write_id)) } else { last };
    let Some((queued_ms, write)) = end else {
        return Ok(None);
    };
    let write = WriteId::from_bytes(write).ok_or_else(|| Error::Internal {
        what: "the index returned a garbage page without a continuation key".to_owned(),
    })?;
    Ok(Some((queued_ms, write)))
}

/// Every drive that may hold a shard of the write, by the newest map; `None` when its placement
/// group is not on it. Drives that were given up hold nothing any more: should one come back, what
/// it has is found as orphans.
fn shards_of(
    map: &ClusterMap,
    write: &index::Striped,
) -> Option<(WriteId, Vec<(DriveId, ShardId)>)> {
    let id = WriteId::from_bytes(&write.write_id)?;
    let group = map.group_or_retired(PlacementGroupId(write.placement_group))?;
    let mut shards = Vec::new();
    for (position, index) in group.positions.iter().zip(0u8..) {
        let shard = ShardId { write: id, index };
        let drives = std::iter::once(position.drive).chain(position.previous);
        shards.extend(drives.filter(|d| !is_given_up(map, *d)).map(|d| (d, shard)));
    }
    Some((id, shards))
}

fn is_given_up(map: &ClusterMap, drive: DriveId) -> bool {
    map.drives.get(&drive).is_some_and(Drive::is_given_up)
}
