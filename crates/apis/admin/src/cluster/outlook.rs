//! What of the store works, as one node sees it, and what there is to say of that.

use super::backlog::HealBacklog;
use super::strength::Strength;
use lakeport_gateway::ZoneReport;
use lakeport_metadata::Plane;
use lakeport_placement::Tolerance;
use std::collections::BTreeMap;

/// How many groups are named before they are only counted.
const NAMED_MAX: usize = 8;

/// What works, and what may still be lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    /// What can be lost further with everything still readable; `None` when some can't be read now, or that is not known.
    pub left: Option<Tolerance>,
    /// The same for whole disks, which several drives may share.
    pub disks_left: Option<u8>,
    /// Everything can be read, and something written.
    pub is_whole: bool,
    /// This node lacks what the others have: they had better be asked.
    pub is_cut_off: bool,
    /// What is wrong, in an operator's words.
    pub complaints: Vec<String>,
    /// Whether a zone can be lost; `None` without labels.
    pub zones: Option<ZoneReport>,
}

impl Outlook {
    /// Of a store as it stands. `backlog` has the writes that lack shards, where that is known. Goes through all placement
    /// groups, of which a large store has tens of thousands.
    pub fn of(store: &Strength<'_>, backlog: Option<&HealBacklog>) -> Self {
        let (unreadable, silent) = (store.unreadable_groups(), store.silent_groups());
        let (unhealed, takes_writes) = (store.unhealed_groups(), store.takes_writes());
        let mut complaints = Vec::new();
        if unhealed > 0 {
            complaints
                .push(format!("a lost drive is not healed yet in {unhealed} placement groups"));
        }
        if unreadable > 0 {
            let all = store.map.placement_groups.len();
            complaints.push(format!(
                "{unreadable} of {all} placement groups have too few drives that answer: what lies there can't be read now"
            ));
        }
        if !silent.is_empty() {
            complaints.push(format!(
                "most voters of {} are down: what they keep can't be read or changed now",
                names(&silent)
            ));
        }
        if !takes_writes {
            complaints.push("too few drives answer for writes".to_owned());
        }
        complaints.extend(behind(store));
        complaints.extend(match backlog {
            None => Some("it is not known yet whether writes lack shards".to_owned()),
            Some(backlog) if backlog.is_empty() => None,
            Some(_) => Some("some writes lack shards that heal is to write".to_owned()),
        });
        complaints.extend(backlog.map_or(Vec::new(), |backlog| damage(store, backlog)));
        Self {
            disks_left: None,
            left: backlog.and_then(|backlog| store.tolerance_with(backlog)),
            is_whole: unreadable == 0 && silent.is_empty() && takes_writes,
            is_cut_off: unreadable > 0 && store.is_readable_by_map(),
            complaints,
            zones: super::zones::report(store, backlog.unwrap_or(&HealBacklog::default())),
        }
    }
}

/// Drives that are being checked for lost shards, and writes that heal can't repair.
fn damage(store: &Strength<'_>, backlog: &HealBacklog) -> Vec<String> {
    let map = store.map;
    let drives = backlog.unchecked.iter().filter_map(|id| map.drives.get(id));
    let drives = drives.map(|drive| {
        let (path, node) = (&drive.label, drive.node);
        format!("drive {path} of node {node} may have lost shards: it counts as lost until it is checked")
    });
    let mut reasons: Vec<String> = drives.collect();
    let is_lost = backlog.iter().any(|(group, shards)| {
        let group = map.placement_groups.get(&group);
        group.is_some_and(|group| shards.count_ones() < u32::from(group.geometry.data))
    });
    if is_lost {
        let reason = "some objects have lost more shards than they have parity: restore or delete them \
                      (`lakeport admin backup check ALIAS` lists those whose shards are missing)";
        reasons.push(reason.to_owned());
    }
    reasons
}

/// Nodes whose copies of the metadata are being filled. Of one that is down that is no news.
fn behind(store: &Strength<'_>) -> impl Iterator<Item = String> {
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

/// `control, index-1`, or how many there are.
fn names(groups: &[Plane]) -> String {
    if groups.len() > NAMED_MAX {
        return format!("{} groups of the metadata", groups.len());
    }
    let names: Vec<String> = groups.iter().map(ToString::to_string).collect();
    names.join(", ")
}
