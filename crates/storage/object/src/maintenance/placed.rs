use crate::cluster_map::Group;
use lakeport_metadata::control::ClusterMap;
use lakeport_types::{DriveId, PlacementGroupId};
use std::sync::Arc;

/// A placement group as the map had it at one epoch: whoever moves shards by it does not follow a map
/// that changes meanwhile, and is refused in the end instead.
#[derive(Clone, Debug)]
pub struct Placed {
    pub(super) group: Arc<Group>,
}

impl Placed {
    /// The group as this map has it.
    pub fn of(map: &ClusterMap, group: PlacementGroupId) -> Option<Self> {
        let row = map.placement_groups.get(&group)?;
        Some(Self { group: Arc::new(Group::of(map, row)) })
    }

    pub fn id(&self) -> PlacementGroupId {
        self.group.id
    }

    pub fn epoch(&self) -> u64 {
        self.group.epoch
    }

    /// Where shards of a position belong.
    pub fn home(&self, shard: u8) -> Option<DriveId> {
        self.group.drives_of(shard).next()
    }

    /// The drive that a position moves away from; none when it does not move, or when what is on that
    /// drive was given up.
    pub fn previous(&self, shard: u8) -> Option<DriveId> {
        self.group.drives_of(shard).nth(1)
    }

    /// Whether another map has the same positions, at the same epoch.
    pub fn is_as_in(&self, map: &ClusterMap) -> bool {
        Self::of(map, self.id()).is_some_and(|now| {
            (now.group.epoch, &now.group.positions) == (self.group.epoch, &self.group.positions)
        })
    }
}
