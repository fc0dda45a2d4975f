//! Takes off the drives of this node what belongs to others by now.

use crate::duties::Duties;
use crate::healer::Shared;
use lakeport_jobs::Job as Task;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_object::maintenance::Leftovers;
use lakeport_object::{Engine, Error};
use lakeport_proto::control::DriveState;
use lakeport_types::{DriveId, PlacementGroupId, ShardId, WriteId};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

/// A drive that takes longer for one step holds up nobody but those who fill it.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two attempts to delete from a drive that did not say whether it has.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Placement groups of which nothing is left over on a drive, with the epoch they had then. Looked at again
/// when the epoch has risen.
type Clean = HashMap<(DriveId, PlacementGroupId), u64>;

/// How often drives that were found clean are checked again.
const RECHECK_EVERY: Duration = Duration::from_hours(6);

impl Shared {
    /// Takes off what positions that were released have left behind.
    pub(crate) async fn remove_leftovers(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut clean = Clean::new();
        let mut since = Instant::now();
        loop {
            task.round_after(self.settings.leftovers_every, async {
                // Some shards come late, by an old map: everything is looked at again now and then.
                if since.elapsed() > RECHECK_EVERY {
                    clean.clear();
                    since = Instant::now();
                }
                let (view, map) = self.control(Freshness::Confirmed).await?;
                // What a restored map takes for leftovers may be needed by another backup.
                if view.is_restore_pending() {
                    return Ok(());
                }
                drop(view);
                let mut result = Ok(());
                for (id, drive) in &map.drives {
                    // A drive that is given up or leaves keeps what it has: nobody needs the space.
                    if drive.state == DriveState::DriveOk
                        && self.duties.tends_drive(*id)
                        && let Err(error) = self.leftover_round(*id, &map, &mut clean).await
                    {
                        result = Err(format!("drive {id}: {error}").into());
                    }
                }
                result
            })
            .await;
        }
    }

    async fn leftover_round(
        &self,
        drive: DriveId,
        map: &ClusterMap,
        clean: &mut Clean,
    ) -> Result<(), Error> {
        for (id, group) in &map.placement_groups {
            // Where the drive has a place, the search for orphans looks at every shard anyway.
            if names(group, drive) || clean.get(&(drive, *id)) == Some(&group.epoch) {
                continue;
            }
            match self.leftovers_of(drive, *id).await? {
                0 => {
                    clean.insert((drive, *id), group.epoch);
                }
                kept => {
                    tracing::debug!(%drive, group = %id, kept, "could not delete obsolete shards; will retry")
                }
            }
        }
        Ok(())
    }

    /// Takes off a drive what is left over there of a placement group, and says how many shards have to
    /// stay for now.
    pub(crate) async fn leftovers_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
    ) -> Result<usize, Error> {
        let mut after = None;
        let mut kept = 0;
        loop {
            let step = self.leftover_step(drive, group, after);
            let found = tokio::time::timeout(PATIENCE, step).await;
            let found = found.map_err(|_| Error::Unavailable {
                what: format!("drive {drive} is still deleting"),
            })??;
            kept += found.kept;
            after = found.next_after;
            if after.is_none() {
                return Ok(kept);
            }
        }
    }

    async fn leftover_step(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
    ) -> Result<Leftovers, Error> {
        let slot = self.drive_locks.take(drive).await;
        let found = self.engine.leftovers(drive, group, after).await?;
        if found.spent.is_empty() {
            return Ok(found);
        }
        let removal = Removal {
            engine: self.engine.clone(),
            duties: Arc::clone(&self.duties),
            drive,
            spent: found.spent.clone(),
            _guard: slot,
        };
        // In a task of its own: the turn ends when they are gone for certain, whoever waits for it.
        let removed = tokio::spawn(removal.run()).await;
        removed.map_err(|error| Error::Internal { what: error.to_string() })?;
        Ok(found)
    }
}

/// Leftovers that are being deleted.
struct Removal {
    engine: Engine,
    duties: Arc<dyn Duties>,
    drive: DriveId,
    spent: Vec<ShardId>,
    _guard: OwnedMutexGuard<()>,
}

impl Removal {
    /// Deletes until the drive says that it has, or is not here any more. A deletion without an outcome may
    /// still come, and until it has nobody may take a shard on the drive for one that stays.
    async fn run(self) {
        let drive = self.drive;
        while let Err(error) = self.engine.remove_leftovers(drive, &self.spent).await {
            tracing::warn!(%drive, %error, "could not confirm that obsolete shards were deleted");
            tokio::time::sleep(AGAIN_AFTER).await;
            if !self.duties.tends_drive(drive) {
                return;
            }
        }
        metrics::counter!("lakeport_leftover_shards_total").increment(self.spent.len() as u64);
    }
}

fn names(group: &PlacementGroup, drive: DriveId) -> bool {
    let mut positions = group.positions.iter();
    positions.any(|p| p.drive == drive || p.previous == Some(drive))
}
