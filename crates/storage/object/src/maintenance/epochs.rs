use super::placed::Placed;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_types::{DriveId, PlacementGroupId};
use std::collections::BTreeMap;

/// Epoch of a placement group that never changed. Drives need not be told: no write is older.
const FIRST_EPOCH: u64 = 1;

impl Engine {
    /// Tells the drives that positions move away from the epoch of their placement group, unless they were
    /// given up. Returns those that could not be told.
    ///
    /// Only those: a write by an older map is right about the other positions, and goes on without this one.
    ///
    /// # Durability
    /// A drive that was told keeps it.
    pub fn tell_previous<'a>(
        &'a self,
        placed: &'a Placed,
        shards: u32,
    ) -> BoxFuture<'a, Vec<DriveId>> {
        Box::pin(async move {
            let store = self.shards();
            let epochs = [(placed.id(), placed.epoch())];
            let positions = (0..placed.group.geometry.width()).filter(|s| shards & (1 << s) != 0);
            let drives = positions.filter_map(|shard| placed.previous(shard));
            let telling = drives.map(|drive| {
                let store = &store;
                let epochs = &epochs;
                async move {
                    let told = store.set_epochs(drive, epochs).await;
                    told.err().map(|error| {
                        tracing::info!(
                            %drive, %error, "could not send a placement epoch to a drive"
                        );
                        drive
                    })
                }
            });
            let untold = futures::future::join_all(telling).await;
            untold.into_iter().flatten().collect()
        })
    }

    /// Tells every drive that can be reached the epochs of the placement groups it is part of, so
    /// that it refuses writes begun under older maps. For start-up, and after each change of the
    /// map. Returns the drives that could not be told.
    ///
    /// # Durability
    /// A drive that was told keeps it.
    pub fn tell_epochs(&self) -> BoxFuture<'_, Result<Vec<DriveId>, Error>> {
        Box::pin(async move {
            let map = self.map(Freshness::Linearizable).await?;
            let store = self.shards();
            let reachable = store.drives();
            let mut by_drive: BTreeMap<DriveId, Vec<(PlacementGroupId, u64)>> = BTreeMap::new();
            let changed = map.placement_groups.values();
            for group in changed.filter(|g| g.epoch > FIRST_EPOCH) {
                for position in &group.positions {
                    for drive in std::iter::once(position.drive).chain(position.previous) {
                        by_drive.entry(drive).or_default().push((group.id, group.epoch));
                    }
                }
            }
            by_drive.retain(|drive, _| reachable.iter().any(|r| r.drive == *drive));
            let mut untold = Vec::new();
            for (drive, epochs) in by_drive {
                if let Err(error) = store.set_epochs(drive, &epochs).await {
                    tracing::warn!(
                        %drive, %error, "could not send placement epochs to a drive"
                    );
                    untold.push(drive);
                }
            }
            Ok(untold)
        })
    }
}
