//! How many metadata copies a node needs, and which of its drives are to hold them. Pure.

use lakeport_metadata::control::{ClusterMap, Drive, PlacementGroup};
use lakeport_placement::{metadata_copies, n_voters};
use lakeport_proto::control::{DriveState, NodeState};
use lakeport_types::NodeId;
use std::collections::BTreeMap;

/// Whether a drive stays in the store, as far as anybody has decided.
pub(super) fn stays(drive: &Drive, map: &ClusterMap) -> bool {
    let node = map.nodes.get(&drive.node);
    match drive.state {
        DriveState::DriveOk | DriveState::DriveDown => true,
        // All drives of a draining node drain, and it needs its metadata until the end.
        DriveState::DriveDraining => node.is_some_and(|node| node.leaving_since.is_some()),
        _ => false,
    }
}

pub(crate) fn needed(map: &ClusterMap, node: NodeId) -> usize {
    let members = map.nodes.values();
    let members = members.filter(|n| n.state != NodeState::NodeRemoved && !n.lost);
    let mut drives: BTreeMap<NodeId, usize> = members.map(|n| (n.id, 0)).collect();
    for drive in map.drives.values().filter(|drive| stays(drive, map)) {
        drives.entry(drive.node).and_modify(|n| *n += 1);
    }
    let own = drives.get(&node).copied().unwrap_or(0);
    let groups = || map.placement_groups.values();
    let parity = groups().filter(|g| g.open).map(|g| g.geometry.parity).max();
    let shards_here = |group: &PlacementGroup| {
        let drives = group.positions.iter();
        let drives = drives.filter_map(|p| map.drives.get(&p.drive));
        let here = drives.filter(|drive| drive.node == node).count();
        // Rebalancing may bring that many at any time.
        if group.open { here.max(usize::from(group.most_per_node)) } else { here }
    };
    let shards = groups().map(shards_here).max().unwrap_or(0);
    let nodes: Vec<usize> = drives.into_values().map(|n| n.max(1)).collect();
    let copies = metadata_copies(parity.unwrap_or(0), shards, &nodes, n_voters(nodes.len()));
    copies.min(own).max(1)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Held {
    /// In sync.
    Live,
    /// Being rebuilt, on a healthy drive.
    Building,
    /// Lost, or stuck; the mirror keeps retrying it.
    Broken,
    /// None is wanted there.
    Nothing,
}

/// A drive, as a site for a copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Site {
    pub(super) held: Held,
    /// The drive is open and stays in the store.
    pub(super) may_keep: bool,
    /// It is also healthy, has room, and no copy has just failed on it.
    pub(super) may_take: bool,
}

/// For each site, whether it is to have a copy. `sites` are in the order of preference. No live copy is given up before
/// its replacement is live.
pub(super) fn choose(needed: usize, sites: &[Site]) -> Vec<bool> {
    let is_usable = |site: &Site| match site.held {
        Held::Live | Held::Building => site.may_keep,
        Held::Broken | Held::Nothing => site.may_take,
    };
    let mut chosen: Vec<usize> = (0..sites.len()).filter(|n| is_usable(&sites[*n])).collect();
    chosen.sort_by_key(|n| sites[*n].held.min(Held::Broken));
    chosen.truncate(needed);
    let is_live = |n: &&usize| sites[**n].held == Held::Live;
    let n_live = chosen.iter().filter(is_live).count();
    let is_wanted = |(n, site): (usize, &Site)| {
        chosen.contains(&n)
            || match site.held {
                Held::Live => n_live < chosen.len().max(1),
                Held::Building | Held::Broken => n_live < needed,
                Held::Nothing => false,
            }
    };
    sites.iter().enumerate().map(is_wanted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// L live, B building, . empty; d live on a draining drive, x broken, f full and empty. `+` marks a wanted site.
    fn check(needed: usize, sites: &str, expected: &str) {
        let site = |letter| {
            let (held, may_keep, may_take) = match letter {
                'L' => (Held::Live, true, true),
                'B' => (Held::Building, true, true),
                '.' => (Held::Nothing, true, true),
                'd' => (Held::Live, false, false),
                'x' => (Held::Broken, true, false),
                _ => (Held::Nothing, true, false),
            };
            Site { held, may_keep, may_take }
        };
        let parsed: Vec<Site> = sites.chars().map(site).collect();
        let marks = choose(needed, &parsed).into_iter();
        let marks: String = marks.map(|on| if on { '+' } else { '-' }).collect();
        assert_eq!(marks, expected, "{needed} of {sites}");
    }

    #[test]
    fn missing_copies_are_added_where_there_is_room() {
        check(3, "L...", "+++-");
        check(3, "xLLf.", "+++-+");
        check(3, "xLL.B", "+++-+");
        check(3, "xLL.L", "-++-+");
        check(3, "xLLf", "+++-");
    }

    #[test]
    fn a_live_copy_goes_only_when_it_is_replaced() {
        check(2, "dL.", "+++");
        check(2, "dLB", "+++");
        check(2, "dLL", "-++");
        check(1, "df", "+-");
        check(2, "LLLL", "++--");
    }
}
