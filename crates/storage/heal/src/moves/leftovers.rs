//! Removes leftovers from this node's drives: shards whose positions have moved to other drives.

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

/// The time limit of one step. A slower drive then delays only the moves to that drive.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay before retrying a deletion whose outcome is unknown.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The placement groups that have no leftovers on a drive, with their epoch at the time of the
/// check. A group is checked again when its epoch changes.
type Clean = HashMap<(DriveId, PlacementGroupId), u64>;

/// How often drives that were found clean are checked again.
const RECHECK_EVERY: Duration = Duration::from_hours(6);

impl Shared {
    pub(crate) async fn remove_leftovers(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        let mut clean = Clean::new();
        let mut since = Instant::now();
        loop {
            task.round_after(self.settings.leftovers_every, async {
                // A writer with a stale map may deliver a shard late, so recheck periodically.
                if since.elapsed() > RECHECK_EVERY {
                    clean.clear();
                    since = Instant::now();
                }
                let (view, map) = self.control(Freshness::Confirmed).await?;
                // Another backup may need the shards that a restored map regards as leftovers.
                if view.is_restore_pending() {
                    return Ok(());
                }
                drop(view);
                let mut result = Ok(());
                for (id, drive) in &map.drives {
                    // A failed or draining drive keeps its shards, as its space is not needed.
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
        for (id, group) in map.groups_and_retired() {
            // The orphan search covers the groups in which the drive has a position.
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

    /// Removes a placement group's leftovers from a drive, and returns the number that must stay
    /// for the time being.
    pub(crate) async fn leftovers_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
    ) -> Result<usize, Error> {
        let mut after = None;
        let mut kept = 0;
        loop {
            let step = self.leftover_step(drive, group, after);
            let found = tokio::time::timeout(STEP_TIMEOUT, step).await;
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
        // A separate task holds the lock until the deletion is confirmed, even if the caller times
        // out.
        let removed = tokio::spawn(removal.run()).await;
        removed.map_err(|error| Error::Internal { what: error.to_string() })?;
        Ok(found)
    }
}

struct Removal {
    engine: Engine,
    duties: Arc<dyn Duties>,
    drive: DriveId,
    spent: Vec<ShardId>,
    _guard: OwnedMutexGuard<()>,
}

impl Removal {
    /// Retries until the drive confirms the deletion or leaves this node. A deletion with an
    /// unknown outcome may still take effect, and until then a filler must not rely on any shard of
    /// the drive.
    async fn run(self) {
        let drive = self.drive;
        while let Err(error) = self.engine.remove_leftovers(drive, &self.spent).await {
            tracing::warn!(%drive, %error, "could not confirm that obsolete shards were deleted");
            tokio::time::sleep(RETRY_DELAY).await;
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
