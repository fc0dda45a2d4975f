mod builder;

#[cfg(test)]
mod tests;

use crate::error::Error;
use crate::geometry::Chosen;
use crate::zones::{most_per_zone, node_sizes};
use builder::Builder;
use lakeport_types::{DriveId, Geometry, NodeId, Zone};
use std::collections::BTreeMap;

/// Groups each drive is meant to be in: with so many, drives fill evenly to a few percent, and a dead
/// drive is rebuilt from 32 groups at once.
const GROUPS_PER_DRIVE: u32 = 32;

/// Most placement groups of a generation. Every node holds the whole table: 65,536 groups of 16
/// positions are some 30 MiB. 24,000 drives with 12+4 ask for 48,000.
pub const MAX_GROUPS: u32 = 65_536;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriveLocation {
    pub drive: DriveId,
    pub node: NodeId,
    pub zone: Zone,
    /// Bytes it can hold; drives get positions in proportion.
    pub capacity_bytes: u64,
}

pub fn group_count(n_drives: usize, width: u8) -> u32 {
    let drives = u32::try_from(n_drives).unwrap_or(u32::MAX);
    let positions = drives.saturating_mul(GROUPS_PER_DRIVE);
    positions.div_ceil(u32::from(width.max(1))).clamp(1, MAX_GROUPS)
}

/// Makes `n_groups` groups of k+m drives each, in the order of shard numbers.
///
/// No drive stands twice in a group, and no node more than `most_per_node` times; on a single node,
/// where a group can't be spread over nodes, that limit does not apply. No zone gets more than
/// [`most_per_zone`]. Drives get positions in proportion to
/// their capacity as far as these rules allow, drives meet in few common groups, and each drive gets
/// each shard number about equally often, because small objects use only the first data shard and the
/// parity. The answer depends on the set of drives, not on its order.
pub fn build_groups(
    drives: &[DriveLocation],
    geometry: Geometry,
    most_per_node: u8,
    n_groups: u32,
) -> Result<Vec<Vec<DriveId>>, Error> {
    if drives.is_empty() {
        return Err(Error::NoDrives);
    }
    if Geometry::new(geometry.data, geometry.parity).is_none() {
        return Err(Error::InvalidGeometry(geometry));
    }
    if n_groups > MAX_GROUPS {
        return Err(Error::TooManyGroups { requested: n_groups });
    }
    let mut sorted = drives.to_vec();
    sorted.sort_unstable_by_key(|location| location.drive);
    if let Some(twice) = sorted.windows(2).find(|two| two[0].drive == two[1].drive) {
        return Err(Error::DuplicateDrive(twice[0].drive));
    }

    let mut on_node: BTreeMap<NodeId, u32> = BTreeMap::new();
    for location in &sorted {
        *on_node.entry(location.node).or_default() += 1;
    }
    let most = if on_node.len() == 1 { geometry.width() } else { most_per_node };
    let placeable = on_node.values().map(|n| (*n).min(u32::from(most))).sum();
    if placeable < u32::from(geometry.width()) {
        return Err(Error::TooFewDrives { geometry, most_per_node: most, placeable });
    }

    let chosen = Chosen { geometry, most_per_node: most };
    let in_zone = most_per_zone(&node_sizes(sorted.iter().copied()), chosen);
    let width = geometry.width();
    let in_zone = in_zone.unwrap_or(u8::MAX);
    let mut builder = Builder::new(&sorted, width.into(), most.into(), in_zone.into());
    Ok((0..n_groups).map(|_| builder.next_group()).collect())
}
