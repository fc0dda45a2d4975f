//! Determines whether the cluster survives the loss of any one zone, and suggests remedies if not.

use super::backlog::HealBacklog;
use super::pool::{is_leaving, location_of};
use super::redundancy::{Redundancy, closed_layouts, majority, metadata_groups};
use lakeport_gateway::ZoneReport;
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_placement::{
    Chosen, choose_geometry, most_per_zone, most_votes_per_zone, n_voters, node_sizes,
};
use lakeport_types::{DriveId, NodeId, Zone};
use std::collections::{BTreeMap, BTreeSet};

#[cfg(test)]
mod tests;

const BY_REBALANCING: &str = "while the setting `rebalance` is on and the nodes are up";

/// Returns `None` if no node has a zone label.
pub(super) fn report(store: &Redundancy<'_>, backlog: &HealBacklog) -> Option<ZoneReport> {
    let mut members = store.map.zones();
    let unlabelled = members.remove(&Zone::NONE);
    if members.is_empty() {
        return None;
    }
    let zones: Vec<Zone> = members.into_keys().collect();
    let mut report =
        ZoneReport { names: zones.iter().map(Zone::to_string).collect(), ..ZoneReport::default() };
    if let Some(nodes) = unlabelled {
        let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        report.reasons.push(format!(
            "these nodes have no zone, so nothing is spread over zones: {}; label them with `lakeport admin node zone`",
            nodes.join(", ")
        ));
        return Some(report);
    }
    if let [only] = zones[..] {
        let reason = format!("all nodes are in zone {only}; surviving a zone takes three");
        report.reasons.push(reason);
        return Some(report);
    }
    report.reasons.extend(quorum_risk(store, &zones));
    report.reasons.extend(read_risk(store, backlog));
    report.can_lose_for_reads = report.reasons.is_empty();
    if report.can_lose_for_reads {
        report.reasons.extend(write_risk(store, &zones));
    }
    report.can_lose_for_writes = report.reasons.is_empty();
    Some(report)
}

/// Returns a warning if the cluster can be laid out to survive a zone now, but not as well without
/// the `leaving` drives.
pub(super) fn decommission_warning(
    map: &ClusterMap,
    leaving: &BTreeSet<DriveId>,
) -> Option<String> {
    let open = map.placement_groups.values().filter(|group| group.open);
    let group = open.max_by_key(|group| group.layout_generation)?;
    let chosen = Chosen { geometry: group.geometry, most_per_node: group.most_per_node };
    // The result is 0 if a zone loss stops reads, 1 if it stops only writes, and otherwise 2.
    let survives = |gone: &BTreeSet<DriveId>| {
        let drives = map.drives.values();
        let drives =
            drives.filter(|d| !d.is_gone() && !is_leaving(d, map) && !gone.contains(&d.id));
        let nodes = node_sizes(drives.clone().map(|drive| location_of(drive, map)));
        let n_voters = n_voters(nodes.len());
        let votes = most_votes_per_zone(nodes.iter().map(|(zone, _)| *zone), n_voters);
        let data = drives.filter(|drive| drive.pool == group.pool);
        let shards = most_per_zone(&node_sizes(data.map(|drive| location_of(drive, map))), chosen);
        let shards = shards.filter(|_| 2 * votes < n_voters);
        shards.map_or(0, |most| 1 + u8::from(most < chosen.geometry.parity))
    };
    let after = survives(leaving);
    let what = if after == 0 { "reads and writes" } else { "writes" };
    (after < survives(&BTreeSet::new())).then(|| {
        format!("afterwards the loss of a zone stops {what}, until nodes or drives are added")
    })
}

/// Describes the first metadata group that would lose its quorum with some zone.
fn quorum_risk(store: &Redundancy<'_>, zones: &[Zone]) -> Option<String> {
    let map = store.map;
    metadata_groups(map, store.control_voters).find_map(|(group, voters)| {
        let outside = |zone: Zone| voters.iter().filter(move |v| map.zone_of(**v) != zone);
        let able = |zone| outside(zone).filter(|v| store.counts_for_quorum(group, **v)).count();
        let zone = *zones.iter().find(|zone| able(**zone) < majority(voters))?;
        let staying = map.nodes.values().filter(|node| node.leaving_since.is_none());
        let most = most_votes_per_zone(staying.map(|node| node.zone), voters.len());
        let help = if outside(zone).count() >= majority(voters) {
            "other voters are down or behind".to_owned()
        } else if voters.len() - most >= majority(voters) {
            format!("voters are spread {BY_REBALANCING}")
        } else if zones.len() < 3 {
            "two zones can't keep a majority: add a node in a third zone, which needs no data drives \
             (`lakeport server --witness --zone NAME`)"
                .to_owned()
        } else {
            "add nodes or witnesses to the smaller zones".to_owned()
        };
        Some(format!(
            "without zone {zone} the metadata group {group} has no majority; {help}"
        ))
    })
}

/// Describes the first shard set that would be unreadable without some zone.
fn read_risk(store: &Redundancy<'_>, backlog: &HealBacklog) -> Option<String> {
    let map = store.map;
    store.shard_sets(backlog).into_iter().find_map(|(group, shards)| {
        let positions = group.positions.iter().enumerate();
        let held = positions.filter(|(shard, _)| shards & (1 << *shard) != 0);
        let sources = held.filter_map(|(_, position)| Some(map.source(position)?.id));
        let live = by_zone(map, sources.filter(|drive| store.usable.contains(drive)));
        let fullest = live.iter().max_by_key(|(_, n)| **n);
        let (zone, lost) = fullest.map_or((Zone::NONE, 0), |(zone, n)| (*zone, *n));
        (live.values().sum::<usize>() - lost < group.geometry.k()).then(|| {
            let help = help(map, group, group.geometry.parity);
            if zone.is_none() {
                format!("some data can't be read even now; {help}")
            } else {
                format!("without zone {zone} some data can't be read; {help}")
            }
        })
    })
}

/// Describes a zone without which no open placement group has a write quorum.
fn write_risk(store: &Redundancy<'_>, zones: &[Zone]) -> Option<String> {
    let map = store.map;
    let floor = |group: &PlacementGroup| group.write_quorum(group.geometry.width());
    let mut needed: BTreeSet<Zone> = zones.iter().copied().collect();
    let mut last = None;
    for group in map.placement_groups.values().filter(|group| group.open) {
        let drives = group.positions.iter().map(|position| position.drive);
        let live = by_zone(map, drives.filter(|drive| store.usable.contains(drive)));
        let all: usize = live.values().sum();
        needed.retain(|zone| all - live.get(zone).unwrap_or(&0) < usize::from(floor(group)));
        if needed.is_empty() {
            return None;
        }
        last = Some(group);
    }
    let help = last.map_or_else(
        || "no placement group is open".to_owned(),
        |group| help(map, group, group.geometry.width() - floor(group)),
    );
    let zone = needed.first()?;
    Some(format!("without zone {zone} writes fail; {help}"))
}

fn by_zone(map: &ClusterMap, drives: impl Iterator<Item = DriveId>) -> BTreeMap<Zone, usize> {
    let mut zones = BTreeMap::new();
    for drive in drives {
        *zones.entry(map.zone_of_drive(drive)).or_default() += 1;
    }
    zones
}

/// Suggests a remedy for a group that can afford at most `spare` shards in one zone.
fn help(map: &ClusterMap, group: &PlacementGroup, spare: u8) -> String {
    let drives = group.positions.iter().map(|p| p.previous.unwrap_or(p.drive));
    let most = by_zone(map, drives).into_values().max().unwrap_or(0);
    if most <= usize::from(spare) {
        return "drives are down, or shards are not healed yet".to_owned();
    }
    let staying = map.drives.values();
    let staying = staying.filter(|d| d.pool == group.pool && !d.is_gone() && !is_leaving(d, map));
    let nodes = node_sizes(staying.map(|drive| location_of(drive, map)));
    let geometry = group.geometry;
    let now = Chosen { geometry, most_per_node: group.most_per_node };
    let default = choose_geometry(&nodes, None).ok();
    let remedy = if most_per_zone(&nodes, now).is_some_and(|most| most <= spare) {
        format!("shards are spread {BY_REBALANCING}")
    } else if !group.open {
        closed_layouts(map)
    } else if let Some(better) = default.filter(|chosen| most_per_zone(&nodes, *chosen).is_some()) {
        format!(
            "`lakeport admin cluster expand` changes to {}, unless a setting fixes the geometry",
            better.geometry
        )
    } else {
        "add nodes with drives in other zones, then run `lakeport admin cluster expand`".to_owned()
    };
    format!("a zone holds {most} shards of {geometry}, and only {spare} can be spared: {remedy}")
}
