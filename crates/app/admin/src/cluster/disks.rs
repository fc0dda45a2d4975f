//! Fault tolerance in physical disks, which several drives or metadata copies may share.

use super::backlog::HealBacklog;
use super::redundancy::{Redundancy, majority, metadata_groups};
use lakeport_metadata::control::Node;
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The names of the disks that hold drives and metadata copies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disks {
    /// A drive fails if any of its disks fails.
    pub of_drives: BTreeMap<DriveId, Vec<String>>,
    /// One disk for each `--meta-dir` copy, for the nodes that have such copies.
    pub of_metadata: BTreeMap<NodeId, Vec<String>>,
}

/// The number of a disk. All disks that one drive spans get the same number.
type Disk = usize;

/// A shard with its disk, or a voter, which has no disk. Both are also lost if their node stops.
type Member = (Option<Disk>, NodeId);

impl Disks {
    /// Returns how many more disks can fail, in any combination, while all data stays readable.
    ///
    /// The result never exceeds `drives`, the tolerance in drives. It is `None` if the disk of a
    /// usable drive is unknown.
    pub fn tolerated(
        &self,
        store: &Redundancy<'_>,
        backlog: &HealBacklog,
        drives: u8,
    ) -> Option<u8> {
        let numbers = self.numbers();
        let mut disk_of = BTreeMap::new();
        for drive in &store.usable {
            let name = self.of_drives.get(drive)?.first()?;
            disk_of.insert(*drive, *numbers.get(name.as_str())?);
        }
        let is_shared = disk_of.values().collect::<BTreeSet<_>>().len() < disk_of.len();
        if !is_shared && self.of_metadata.is_empty() {
            return Some(drives);
        }
        let mut copies = BTreeMap::new();
        let mut unnamed = numbers.len()..;
        for node in store.map.nodes.values() {
            let disks = match self.of_metadata.get(&node.id) {
                Some(names) => names.iter().map(|name| numbers[name.as_str()]).collect(),
                None => copies_of(node, &disk_of, &mut unnamed),
            };
            copies.insert(node.id, disks);
        }
        let mut least = usize::from(drives);
        for (members, needed) in groups(store, backlog, &disk_of) {
            let nodes: BTreeSet<NodeId> = members.iter().map(|(_, node)| *node).collect();
            let nodes: Vec<NodeId> = nodes.into_iter().collect();
            let search = Search {
                spare: members.len().saturating_sub(needed),
                members: &members,
                copies: &copies,
            };
            while least > 0 && search.breaks(&nodes, &BTreeSet::new(), least) {
                least -= 1;
            }
        }
        u8::try_from(least).ok()
    }

    fn numbers(&self) -> BTreeMap<&str, Disk> {
        let names = self.of_drives.values().chain(self.of_metadata.values());
        let names: BTreeSet<&str> = names.flatten().map(String::as_str).collect();
        let mut numbers: BTreeMap<&str, Disk> = names.into_iter().zip(0..).collect();
        for spanned in self.of_drives.values().filter(|disks| disks.len() > 1) {
            let merged: Vec<Disk> = spanned.iter().map(|name| numbers[name.as_str()]).collect();
            for number in numbers.values_mut().filter(|n| merged.contains(n)) {
                *number = merged[0];
            }
        }
        numbers
    }
}

/// Returns the disks that hold a node's metadata copies. The node stops when all of them fail. Each
/// copy on an unknown disk is assumed to have a disk of its own.
fn copies_of(
    node: &Node,
    disk_of: &BTreeMap<DriveId, Disk>,
    unnamed: &mut impl Iterator<Item = Disk>,
) -> BTreeSet<Disk> {
    let mut disks = BTreeSet::new();
    if let Some(copies) = &node.metadata_copies {
        disks.extend(copies.drives.iter().filter_map(|d| disk_of.get(d).copied()));
        disks.extend(unnamed.by_ref().take(copies.n_elsewhere as usize));
    }
    if disks.is_empty() {
        disks.extend(unnamed.next());
    }
    disks
}

/// Returns the members of each shard set and each metadata group, and how many must survive.
fn groups(
    store: &Redundancy<'_>,
    backlog: &HealBacklog,
    disk_of: &BTreeMap<DriveId, Disk>,
) -> BTreeSet<(Vec<Member>, usize)> {
    let mut groups = BTreeSet::new();
    for (group, shards) in store.shard_sets(backlog) {
        let positions = group.positions.iter().zip(0u32..);
        let present = positions.filter(|(_, shard)| shards & (1 << shard) != 0);
        let sources = present.filter_map(|(position, _)| store.map.source(position));
        let members =
            sources.filter_map(|drive| Some((Some(*disk_of.get(&drive.id)?), drive.node)));
        let mut members: Vec<Member> = members.collect();
        members.sort_unstable();
        groups.insert((members, group.geometry.k()));
    }
    for (group, voters) in metadata_groups(store.map, store.control_voters) {
        let able = voters.iter().filter(|node| store.counts_for_quorum(group, **node));
        groups.insert((able.map(|node| (None, *node)).collect(), majority(voters)));
    }
    groups
}

/// Searches for a set of disks whose failure costs a group more members than it can spare.
struct Search<'a> {
    members: &'a [Member],
    spare: usize,
    copies: &'a BTreeMap<NodeId, BTreeSet<Disk>>,
}

impl Search<'_> {
    /// Whether such a set exists that includes `failed` and has at most `budget` disks.
    ///
    /// The search tries stopping each subset of `nodes`, and spends the rest of the budget on the
    /// disks that hold the most members.
    fn breaks(&self, nodes: &[NodeId], failed: &BTreeSet<Disk>, budget: usize) -> bool {
        let Some(left) = budget.checked_sub(failed.len()) else {
            return false;
        };
        let mut lost = 0;
        let mut on_disks = BTreeMap::<Disk, usize>::new();
        for (disk, node) in self.members {
            let is_stopped = self.copies.get(node).is_none_or(|on| on.is_subset(failed));
            match disk {
                _ if is_stopped => lost += 1,
                Some(disk) if failed.contains(disk) => lost += 1,
                Some(disk) => *on_disks.entry(*disk).or_default() += 1,
                None => {}
            }
        }
        let mut counts: Vec<usize> = on_disks.into_values().collect();
        counts.sort_unstable();
        if lost + counts.iter().rev().take(left).sum::<usize>() > self.spare {
            return true;
        }
        nodes.iter().enumerate().any(|(n, node)| {
            let copies = self.copies.get(node).filter(|on| !on.is_subset(failed));
            copies.is_some_and(|on| self.breaks(&nodes[n + 1..], &(failed | on), budget))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::{Randomness, SeededRandom};

    #[test]
    fn the_search_equals_brute_force() {
        let random = SeededRandom::new(1);
        let below = |n: u8| {
            let mut byte = [0];
            random.fill(&mut byte);
            byte[0] % n
        };
        let nodes: Vec<NodeId> = (0..4).map(NodeId).collect();
        for _ in 0..500 {
            let disks = || -> BTreeSet<Disk> { (0..=below(3)).map(|_| below(7).into()).collect() };
            let copies: BTreeMap<_, _> = nodes.iter().map(|node| (*node, disks())).collect();
            let member = |_| {
                let disk = (below(5) > 0).then(|| usize::from(below(7)));
                (disk, NodeId(below(4).into()))
            };
            let members: Vec<Member> = (0..8).map(member).collect();
            let spare = usize::from(below(7));
            let budget = below(5);
            let sets = (0..1u32 << 7).filter(|set| set.count_ones() <= budget.into());
            let mut losses = sets.map(|set| {
                let failed = |disk: &Disk| set & (1 << disk) != 0;
                let is_lost = |(disk, node): &&Member| {
                    disk.iter().any(failed) || copies[node].iter().all(failed)
                };
                members.iter().filter(is_lost).count()
            });
            let search = Search { members: &members, spare, copies: &copies };
            assert_eq!(
                search.breaks(&nodes, &BTreeSet::new(), budget.into()),
                losses.any(|lost| lost > spare),
                "{members:?} {copies:?} {spare} {budget}"
            );
        }
    }
}
