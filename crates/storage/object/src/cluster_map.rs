//! What the data plane needs of the cluster map for one write or read.

use crate::engine::Engine;
use crate::error::Error;
use lakeport_metadata::control::{ClusterMap, Drive, PlacementGroup, Position};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_types::{DriveId, Geometry, PlacementGroupId};
use std::sync::Arc;

/// A placement group as committed, with what is known of its drives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) id: PlacementGroupId,
    pub(crate) epoch: u64,
    pub(crate) geometry: Geometry,
    /// Data shards first; as many as the geometry is wide.
    pub(crate) positions: Vec<Position>,
    /// Bit i: every drive that may have shard i is known to be down.
    down: u32,
    /// W: shards that must be flushed before an acknowledgement.
    pub(crate) write_quorum: u8,
    /// What W would be if everything was known to be down: fewer shards never make a write.
    pub(crate) write_floor: u8,
}

impl Group {
    pub(crate) fn of(map: &ClusterMap, group: &PlacementGroup) -> Self {
        let geometry = group.geometry;
        // A previous drive whose bytes an operator gave up has nothing to say: taking its silence
        // for "unknown" would keep its shards from being healed for ever.
        let positions = group.positions.iter().map(|position| Position {
            previous: position.previous.filter(|d| !is_given_up(map, *d)),
            ..*position
        });
        Self {
            id: group.id,
            epoch: group.epoch,
            geometry,
            down: down_positions(map, group),
            positions: positions.collect(),
            write_quorum: map.write_quorum(group, 0),
            write_floor: group.write_quorum(geometry.width()),
        }
    }

    /// Whether every drive that may have a shard is known to be down.
    pub(crate) fn is_down(&self, shard: u8) -> bool {
        self.down & (1 << shard) != 0
    }

    /// The drives that may hold a shard, likeliest first.
    pub(crate) fn drives_of(&self, shard: u8) -> impl Iterator<Item = DriveId> + use<> {
        let position = self.positions.get(usize::from(shard)).copied();
        let drives = position.map(|p| std::iter::once(p.drive).chain(p.previous));
        drives.into_iter().flatten()
    }

    /// The drive of a shard, when no other one may have it.
    pub(crate) fn only_drive_of(&self, shard: u8) -> Option<DriveId> {
        let position = self.positions.get(usize::from(shard))?;
        position.previous.is_none().then_some(position.drive)
    }
}

fn down_positions(map: &ClusterMap, group: &PlacementGroup) -> u32 {
    let is_down = |position: &Position| {
        let mut drives = std::iter::once(position.drive).chain(position.previous);
        drives.all(|drive| map.is_known_down(drive))
    };
    let down = group.positions.iter().enumerate();
    let down = down.filter(|(_, position)| is_down(position));
    down.fold(0, |bits, (shard, _)| bits | (1 << shard))
}

/// Whether an operator has given up what is on a drive.
fn is_given_up(map: &ClusterMap, drive: DriveId) -> bool {
    map.drives.get(&drive).is_some_and(Drive::is_given_up)
}

impl Engine {
    /// The cluster map. A confirmed one is at most 800 ms old.
    pub(crate) async fn map(&self, freshness: Freshness) -> Result<Arc<ClusterMap>, Error> {
        let view = self.metadata().control(freshness).await?;
        let map = view.map().map_err(MetadataError::from)?;
        map.ok_or_else(|| Error::Unavailable {
            what: "the cluster is not initialised yet".to_owned(),
        })
    }

    /// One placement group of it, which may be retired.
    ///
    /// A record that names a group we don't know was written under a
    /// newer map, so a no is asked again.
    pub(crate) async fn placement(
        &self,
        id: PlacementGroupId,
        freshness: Freshness,
    ) -> Result<Arc<Group>, Error> {
        for freshness in [freshness, Freshness::Linearizable] {
            let map = self.map(freshness).await?;
            if let Some(group) = map.group_or_retired(id) {
                return Ok(Arc::new(Group::of(&map, group)));
            }
        }
        Err(Error::Corrupt {
            what: format!("a record refers to placement group {id}, which does not exist"),
        })
    }
}
