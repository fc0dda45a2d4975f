use crate::drive::Drive;
use crate::error::Error;
use crate::shard::ShardPlacement;
use crate::superblock::MAX_GROUPS;
use futures::future::BoxFuture;
use lakeport_types::PlacementGroupId;

impl Drive {
    /// Tells the drive the epochs of placement groups. From then on it refuses to begin writes of
    /// older ones. An epoch never goes back.
    ///
    /// # Durability
    /// When `Ok`, also after a power cut. After an error the drive has failed.
    pub fn set_epochs<'a>(
        &'a self,
        epochs: &'a [(PlacementGroupId, u64)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.health.check_writable()?;
            let mut superblock = self.superblock.lock().await;
            let known = &superblock.current().epochs;
            let mut next = known.clone();
            for (group, epoch) in epochs {
                let latest = next.entry(*group).or_insert(0);
                *latest = (*latest).max(*epoch);
            }
            if next == *known {
                return Ok(());
            }
            if next.len() > MAX_GROUPS {
                return Err(Error::Misuse {
                    rule: "a drive supports at most 5,120 placement groups",
                });
            }
            let table = next.clone();
            superblock.update(&self.device, |s| s.epochs = table).await?;
            *self.epochs.write() = next;
            Ok(())
        })
    }

    /// Forgets the epochs of groups that a restore has removed from the map, so that their IDs can be used again.
    ///
    /// # Durability
    /// As [`Drive::set_epochs`].
    pub fn forget_epochs<'a>(
        &'a self,
        groups: &'a [PlacementGroupId],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut superblock = self.superblock.lock().await;
            let mut next = superblock.current().epochs.clone();
            next.retain(|group, _| !groups.contains(group));
            if next != superblock.current().epochs {
                self.health.check_writable()?;
                let table = next.clone();
                superblock.update(&self.device, |s| s.epochs = table).await?;
                *self.epochs.write() = next;
            }
            Ok(())
        })
    }

    /// Every group that the drive was told an epoch of, with the latest one.
    pub fn epochs(&self) -> Vec<(PlacementGroupId, u64)> {
        self.epochs.read().clone().into_iter().collect()
    }

    /// As [`Drive::set_epochs`], for one group.
    pub fn set_epoch(
        &self,
        group: PlacementGroupId,
        epoch: u64,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.set_epochs(&[(group, epoch)]).await })
    }

    /// The latest epoch of a group that the drive was told; 0 for none.
    pub fn epoch(&self, group: PlacementGroupId) -> u64 {
        self.epochs.read().get(&group).copied().unwrap_or(0)
    }

    pub(crate) fn check_epoch(&self, place: ShardPlacement) -> Result<(), Error> {
        let known = self.epoch(place.placement_group);
        if place.group_epoch < known {
            return Err(Error::StaleEpoch {
                group: place.placement_group,
                known,
                given: place.group_epoch,
            });
        }
        Ok(())
    }
}
