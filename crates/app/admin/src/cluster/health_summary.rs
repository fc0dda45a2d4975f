//! The availability and fault tolerance of the cluster as one node sees them, for health reports.

use super::backlog::HealBacklog;
use super::redundancy::Redundancy;
use lakeport_gateway::ZoneReport;
use lakeport_metadata::Plane;
use lakeport_placement::Tolerance;
use std::collections::BTreeMap;

/// A message names up to this many groups, and gives only the count of more.
const NAMED_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthSummary {
    /// The further failures that leave all data readable. `None` if that is unknown, or if some
    /// data is unreadable already.
    pub left: Option<Tolerance>,
    /// The same tolerance counted in physical disks, which several drives may share.
    pub disks_left: Option<u8>,
    /// Whether all data is readable and some placement group accepts writes.
    pub is_available: bool,
    /// Whether this node cannot reach data that is readable according to the map, so that clients
    /// should use another node.
    pub is_cut_off: bool,
    /// What is wrong, worded for operators.
    pub problems: Vec<String>,
    /// Whether the cluster survives the loss of a zone. `None` if no node has a zone label.
    pub zones: Option<ZoneReport>,
}

impl HealthSummary {
    /// Computes the summary, except for `disks_left`. `backlog` is `None` while it is unknown.
    ///
    /// This visits every placement group, and a large cluster has tens of thousands.
    pub fn of(store: &Redundancy<'_>, backlog: Option<&HealBacklog>) -> Self {
        let unreadable = store.unreadable_groups();
        let without_quorum = store.groups_without_quorum();
        let unhealed = store.unhealed_groups();
        let takes_writes = store.takes_writes();
        let mut problems = Vec::new();
        if unhealed > 0 {
            problems.push(format!("a lost drive is not healed yet in {unhealed} placement groups"));
        }
        if unreadable > 0 {
            let all = store.map.placement_groups.len();
            problems.push(format!(
                "{unreadable} of {all} placement groups have too few drives that answer: what lies there can't be read now{}",
                store.closed_layouts_note()
            ));
        }
        if !without_quorum.is_empty() {
            problems.push(format!(
                "most voters of {} are down: what they keep can't be read or changed now",
                names(&without_quorum)
            ));
        }
        if !takes_writes {
            problems.push("too few drives answer for writes".to_owned());
        }
        problems.extend(behind(store));
        problems.extend(match backlog {
            None => Some("it is not known yet whether writes lack shards".to_owned()),
            Some(backlog) if backlog.is_empty() => None,
            Some(_) => Some(
                "heal is unfinished: some writes lack shards; it continues by itself while their drives are up"
                    .to_owned(),
            ),
        });
        problems.extend(backlog.map_or(Vec::new(), |backlog| damage(store, backlog)));
        Self {
            disks_left: None,
            left: backlog.and_then(|backlog| store.tolerance_with(backlog)),
            is_available: unreadable == 0 && without_quorum.is_empty() && takes_writes,
            is_cut_off: unreadable > 0 && store.is_readable_by_map(),
            problems,
            zones: super::zones::report(store, backlog.unwrap_or(&HealBacklog::default())),
        }
    }
}

/// Reports drives that are being checked for lost shards, and writes that cannot be healed.
fn damage(store: &Redundancy<'_>, backlog: &HealBacklog) -> Vec<String> {
    let map = store.map;
    let drives = backlog.unchecked.iter().filter_map(|id| map.drives.get(id));
    let drives = drives.map(|drive| {
        let path = &drive.label;
        let node = drive.node;
        format!("drive {path} of node {node} may have lost shards: it counts as lost until it is checked")
    });
    let mut reasons: Vec<String> = drives.collect();
    if backlog.n_lost_groups(map) > 0 {
        let reason = "some objects have lost more shards than they have parity: restore or delete them \
                      (`lakeport admin backup check ALIAS` lists those whose shards are missing)";
        reasons.push(reason.to_owned());
    }
    reasons
}

/// Reports nodes whose replicas are catching up. Nodes that are down lag anyway and are omitted.
fn behind(store: &Redundancy<'_>) -> impl Iterator<Item = String> {
    let mut by_node: BTreeMap<u64, Vec<Plane>> = BTreeMap::new();
    for (group, node) in &store.behind {
        if store.is_up(*node) {
            by_node.entry(node.0).or_default().push(*group);
        }
    }
    by_node.into_iter().map(|(node, mut groups)| {
        groups.sort_by_key(|group| match group {
            Plane::Control => 0,
            Plane::Index(id) => id.0,
        });
        format!("node {node} is still behind in {}", names(&groups))
    })
}

/// Formats groups as `control, index-1`, or as a count if there are many.
fn names(groups: &[Plane]) -> String {
    if groups.len() > NAMED_MAX {
        return format!("{} groups of the metadata", groups.len());
    }
    let names: Vec<String> = groups.iter().map(ToString::to_string).collect();
    names.join(", ")
}
