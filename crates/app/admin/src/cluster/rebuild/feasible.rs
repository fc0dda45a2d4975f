//! Checks that a rebuild can finish with space to spare and without lowering the fault tolerance.

use super::decide::{Facts, Refusal, Wait};
use super::step::Target;
use crate::cluster::pool::Pool;
use crate::cluster::{DriveSpace, HealBacklog, positions_by};
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_placement::Move;
use lakeport_types::{DriveId, PlacementGroupId};
use std::collections::{BTreeMap, BTreeSet};

/// The free space that each receiving drive must keep. Below it, garbage loses its grace period.
const RESERVE_PERCENT: u128 = 10;

pub(super) fn check_feasible(facts: &Facts<'_>, target: Target) -> Result<(), Refusal> {
    let map = facts.map;
    let drives: BTreeSet<DriveId> = target.drives(map).map(|drive| drive.id).collect();
    // A rebuild skips what it cannot decode and then releases the drive, which may have held the
    // missing shard.
    if !facts.backlog.is_some_and(|backlog| has_enough_shards(map, backlog, &drives)) {
        let why = "not all data is known to be readable without it; bring back the drives and nodes that are down";
        return Err((Wait::Unreadable, why.to_owned()));
    }
    let moves = check_placement(map, target)?;
    let own: Vec<&Move> = moves.iter().filter(|m| drives.contains(&m.from)).collect();
    check_space(facts, &moves, &own)
}

/// Checks that other drives can take the target's shards, and returns all moves that the planner would make.
pub(super) fn check_placement(map: &ClusterMap, target: Target) -> Result<Vec<Move>, Refusal> {
    let drives: BTreeSet<DriveId> = target.drives(map).map(|drive| drive.id).collect();
    let pools = Pool::all(map, &drives).into_iter();
    let moves: Vec<Move> = pools.flat_map(|p| p.plan_to_completion().moves).collect();
    let positions = map.placement_groups.values().flat_map(|g| &g.positions);
    let n_positions = positions.filter(|p| drives.contains(&p.drive)).count();
    let own: Vec<&Move> = moves.iter().filter(|m| drives.contains(&m.from)).collect();
    if own.len() < n_positions || concentrates(map, &moves, &own) {
        let remedy = match target {
            Target::Drive(drive) => replacement_advice(drive),
            Target::Node(node) => format!(
                "bring it back, or run `lakeport admin node lost ALIAS {node}` and start a node in its place"
            ),
        };
        let why = format!(
            "the other drives can't take its shards without lowering the fault tolerance; {remedy}"
        );
        return Err((Wait::NoPlace, why));
    }
    Ok(moves)
}

/// The remedy for a drive that is down.
pub fn replacement_advice(drive: DriveId) -> String {
    format!(
        "bring it back, or mount an empty drive at its path and run `lakeport admin drive replace ALIAS {drive}`"
    )
}

/// A write with fewer than k shards in total is ignored, because waiting cannot restore it.
fn has_enough_shards(map: &ClusterMap, backlog: &HealBacklog, without: &BTreeSet<DriveId>) -> bool {
    let is_usable = |id: DriveId| {
        !map.is_known_down(id) && !without.contains(&id) && !backlog.unchecked.contains(&id)
    };
    let whole = map.placement_groups.values().map(|group| (group, u32::MAX));
    let degraded = backlog.iter();
    let degraded =
        degraded.filter_map(|(id, shards)| Some((map.placement_groups.get(&id)?, shards)));
    whole.chain(degraded).all(|(group, shards)| {
        let positions = group.positions.iter().enumerate();
        let written = positions.filter(|(shard, _)| shards & (1 << shard) != 0);
        let sources = written.clone().filter_map(|(_, position)| map.source(position));
        let n_usable = sources.filter(|drive| is_usable(drive.id)).count();
        n_usable >= group.geometry.k() || written.count() < group.geometry.k()
    })
}

/// Whether the moves put more shards of an object on one node than its layout allows, or make the
/// loss of a zone worse. The planner does both as a last resort.
fn concentrates(map: &ClusterMap, all: &[Move], own: &[&Move]) -> bool {
    let mut after: BTreeMap<PlacementGroupId, PlacementGroup> = BTreeMap::new();
    let groups = own.iter().filter_map(|m| map.placement_groups.get(&m.group));
    after.extend(groups.map(|group| (group.id, group.clone())));
    for planned_move in all {
        let group = after.get_mut(&planned_move.group);
        if let Some(position) =
            group.and_then(|g| g.positions.get_mut(usize::from(planned_move.position)))
        {
            position.drive = planned_move.to;
        }
    }
    let per_node =
        |group: &PlacementGroup| max_per_key(group, |id| Some(map.drives.get(&id)?.node));
    // After a zone loss, writes continue if it held fewer than m shards, and reads if it held m.
    let per_zone = |group: &PlacementGroup| {
        let zone = |id| Some(map.zone_of_drive(id)).filter(|zone| !zone.is_none());
        max_per_key(group, zone).cmp(&usize::from(group.geometry.parity))
    };
    after.values().any(|after| {
        let before = &map.placement_groups[&after.id];
        per_node(after) > per_node(before).max(before.most_per_node.into())
            || per_zone(after) > per_zone(before)
    })
}

/// Returns the largest number of positions in a group whose drives have the same key.
fn max_per_key<K: Ord>(group: &PlacementGroup, key: impl Fn(DriveId) -> Option<K>) -> usize {
    let mut counts: BTreeMap<K, usize> = BTreeMap::new();
    for key in group.positions.iter().filter_map(|p| key(p.drive)) {
        *counts.entry(key).or_default() += 1;
    }
    counts.into_values().max().unwrap_or(0)
}

/// Checks that each receiving file system has room for the moves that are planned or in progress.
/// The size of a move is estimated as the average size of a filled position.
fn check_space(facts: &Facts<'_>, all: &[Move], own: &[&Move]) -> Result<(), Refusal> {
    let map = facts.map;
    let mut filled = positions_by(map, |drive| drive.id);
    let mut incoming: BTreeMap<DriveId, u128> = BTreeMap::new();
    let positions = map.placement_groups.values().flat_map(|g| &g.positions);
    for position in positions.filter(|position| position.previous.is_some()) {
        *incoming.entry(position.drive).or_default() += 1;
        filled.entry(position.drive).and_modify(|n| *n = n.saturating_sub(1));
    }
    for planned_move in all {
        *incoming.entry(planned_move.to).or_default() += 1;
    }
    let mut used = 0u128;
    let mut n_filled = 0u128;
    for space in facts.responding {
        used += u128::from(space.used_bytes);
        n_filled += filled.get(&space.drive).copied().unwrap_or(0) as u128;
    }
    let receivers: BTreeSet<DriveId> = own.iter().map(|planned_move| planned_move.to).collect();
    for drive in receivers {
        let name = Target::Drive(drive).name(map);
        let Some(space) = facts.responding.iter().find(|space| space.drive == drive) else {
            return Err((Wait::NoSpace, format!("the free space of {name} is unknown")));
        };
        let free = u128::from(space.free_bytes);
        let reserve = (free + u128::from(space.used_bytes)) * RESERVE_PERCENT / 100;
        let shares_file_system = |other: &&DriveSpace| {
            other.drive == drive
                || (space.file_system.is_some() && other.file_system == space.file_system)
        };
        let on_file_system = facts.responding.iter().filter(shares_file_system);
        let n_incoming: u128 = on_file_system.filter_map(|other| incoming.get(&other.drive)).sum();
        if n_incoming * used / n_filled.max(1) + reserve > free {
            let why = format!(
                "{name} would have less than {RESERVE_PERCENT}% free; add drives or delete data"
            );
            return Err((Wait::NoSpace, why));
        }
    }
    Ok(())
}
