//! How many shards and votes a zone may hold, and the geometry that survives the loss of one.
//!
//! The limits are derived from the nodes that stay, and never stored: they follow labels, joins and drains by themselves.

use crate::error::Error;
use crate::geometry::{Chosen, check_geometry, default_geometry, usual_parity};
use crate::groups::DriveLocation;
use lakeport_types::{Geometry, NodeId, Zone};
use std::collections::BTreeMap;

#[cfg(test)]
mod tests;

/// The zone and the number of drives of each node, in the order of their ids.
pub fn node_sizes(drives: impl IntoIterator<Item = DriveLocation>) -> Vec<(Zone, u16)> {
    let mut nodes: BTreeMap<NodeId, (Zone, u16)> = BTreeMap::new();
    for location in drives {
        let (_, n) = nodes.entry(location.node).or_insert((location.zone, 0));
        *n = n.saturating_add(1);
    }
    nodes.into_values().collect()
}

/// The fewest of `total` things that the fullest zone has to take, given the room on each node.
fn even_share(room: impl Iterator<Item = (Zone, usize)>, total: usize) -> Option<usize> {
    let mut zones: BTreeMap<Zone, usize> = BTreeMap::new();
    for (zone, n) in room {
        *zones.entry(zone).or_default() += n;
    }
    (1..=total).find(|most| zones.values().map(|n| *n.min(most)).sum::<usize>() >= total)
}

fn shard_share(nodes: &[(Zone, u16)], width: u8, most_per_node: u8) -> Option<u8> {
    let room = |(zone, n): &(Zone, u16)| (*zone, usize::from(*n).min(most_per_node.into()));
    let share = even_share(nodes.iter().map(room), width.into())?;
    u8::try_from(share).ok()
}

/// z: the most shards of a group in one zone. It is m - 1 where the nodes allow that, so that writes continue without a
/// zone, and else m, so that reads do. `None` where no placement survives a zone: then zones restrict nothing.
pub fn most_per_zone(nodes: &[(Zone, u16)], chosen: Chosen) -> Option<u8> {
    let parity = chosen.geometry.parity;
    let share = shard_share(nodes, chosen.geometry.width(), chosen.most_per_node)?;
    (share <= parity).then(|| share.max(parity - 1))
}

/// The most of `n_voters` votes in one zone: a minority where the zones of these nodes allow that.
pub fn most_votes_per_zone(nodes: impl Iterator<Item = Zone>, n_voters: usize) -> usize {
    let share = even_share(nodes.map(|zone| (zone, 1)), n_voters);
    share.map_or(n_voters, |share| share.max((n_voters - 1) / 2))
}

/// The voters of a new group: the first `n_voters` candidates, except those that would crowd a zone.
pub fn first_voters(candidates: &[(NodeId, Zone)], n_voters: usize) -> Vec<NodeId> {
    let most = most_votes_per_zone(candidates.iter().map(|(_, zone)| *zone), n_voters);
    let mut in_zone: BTreeMap<Zone, usize> = BTreeMap::new();
    let voters = candidates.iter().filter(|(_, zone)| {
        let n = in_zone.entry(*zone).or_default();
        *n += 1;
        *n <= most
    });
    voters.take(n_voters).map(|(node, _)| *node).collect()
}

/// The geometry and s for nodes with these zones and numbers of drives.
///
/// By default it is the most space-efficient one that can be read and written without any one zone. A `requested` one
/// gets the smallest s that survives a zone best. Where a node has no label, or no such layout exists, the result is that
/// of [`default_geometry`], or of a forced [`check_geometry`].
pub fn choose_geometry(
    nodes: &[(Zone, u16)],
    requested: Option<Geometry>,
) -> Result<Chosen, Error> {
    let sizes: Vec<u16> = nodes.iter().map(|(_, drives)| *drives).collect();
    let plain = match requested {
        Some(geometry) => check_geometry(&sizes, geometry, true)?,
        None => default_geometry(&sizes)?,
    };
    if nodes.iter().any(|(zone, _)| zone.is_none()) {
        return Ok(plain);
    }
    let zoned = match requested {
        Some(geometry) => best_spread(nodes, geometry),
        None => zoned_default(nodes),
    };
    Ok(zoned.unwrap_or(plain))
}

fn best_spread(nodes: &[(Zone, u16)], geometry: Geometry) -> Option<Chosen> {
    let layouts = (1..=geometry.parity).filter_map(|most_per_node| {
        let chosen = Chosen { geometry, most_per_node };
        Some((most_per_zone(nodes, chosen)?, chosen))
    });
    let (_, best) = layouts.min_by_key(|(most, _)| *most)?;
    Some(best)
}

fn zoned_default(nodes: &[(Zone, u16)]) -> Option<Chosen> {
    // As without zones, a node keeps one drive out of each group, for rebuilds.
    let usable = nodes.iter().map(|(zone, n)| (*zone, n - u16::from(*n >= 2)));
    let usable: Vec<(Zone, u16)> = usable.collect();
    let geometries = (1..=Geometry::MAX_WIDTH).filter_map(|width| {
        let parity = usual_parity(width).max(shard_share(&usable, width, width)? + 1);
        Geometry::new(width.checked_sub(parity)?, parity)
    });
    // Of equally efficient ones the last, which is the widest.
    let efficiency = |g: &Geometry| u32::from(g.data) * 1_000_000 / u32::from(g.width());
    best_spread(&usable, geometries.max_by_key(efficiency)?)
}
