use super::{Move, PlacedGroup, PoolDrive};
use crate::geometry::Chosen;
use crate::load::{load, mix};
use crate::zones::{most_per_zone, node_sizes};
use lakeport_types::{DriveId, Geometry, NodeId, PlacementGroupId, Zone};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// After a move for balance the giver must still be fuller than the taker, by more than one part in so many.
/// Of the usual 32 positions that is less than one. It matters for drives that have hundreds: there a
/// difference of a few is not worth the reading and writing.
const CLEARLY: u128 = 50;

/// Drives and groups by index, in the order of their ids, with the moves planned so far applied.
pub(super) struct Pool {
    pub(super) drives: Vec<Drive>,
    pub(super) groups: Vec<Group>,
    /// All drives of each node.
    pub(super) nodes: Vec<Vec<usize>>,
    /// Drives that may take positions, by the load they will have with one more.
    pub(super) by_load: BTreeSet<(Load, usize)>,
    /// Every drive that stays has a zone.
    pub(super) is_labelled: bool,
}

/// Positions per capacity, then a tie breaker.
pub(super) type Load = (u128, u64);

pub(super) struct Drive {
    id: DriveId,
    pub(super) node: usize,
    zone: Zone,
    capacity: u128,
    pub(super) may_take: bool,
    pub(super) leaves: bool,
    /// The groups it is in, in rising order.
    pub(super) groups: Vec<usize>,
    tie: u64,
}

pub(super) struct Group {
    id: PlacementGroupId,
    most_per_node: usize,
    pub(super) most_per_zone: Option<usize>,
    pub(super) on_one_node: bool,
    at_worst: Option<usize>,
    /// The drive of each position.
    pub(super) members: Vec<usize>,
    /// A move is under way or planned.
    pub(super) is_busy: bool,
}

impl Drive {
    pub(super) fn load(&self) -> Load {
        (load(self.groups.len(), self.capacity), self.tie)
    }

    pub(super) fn load_with_one_more(&self) -> Load {
        (load(self.groups.len() + 1, self.capacity), self.tie)
    }

    pub(super) fn load_with_one_less(&self) -> Load {
        let less = self.groups.len().saturating_sub(1);
        (load(less, self.capacity), self.tie)
    }
}

/// Whether a position should move from one drive to another, by the loads that they would have then.
pub(super) fn is_clearly_fuller(giver: Load, taker: Load) -> bool {
    giver.0 > taker.0 + taker.0 / CLEARLY
}

impl Pool {
    pub(super) fn new(drives: &[PoolDrive], groups: &[PlacedGroup]) -> Self {
        let staying = node_sizes(drives.iter().filter(|d| !d.leaves).map(|d| d.location));
        let mut pool = Self {
            drives: Vec::with_capacity(drives.len()),
            groups: Vec::with_capacity(groups.len()),
            nodes: Vec::new(),
            by_load: BTreeSet::new(),
            is_labelled: staying.iter().all(|(zone, _)| !zone.is_none()),
        };
        let index = pool.add_drives(drives);
        pool.add_groups(groups, index, &staying);
        let takers = pool.drives.iter().enumerate().filter(|(_, d)| d.may_take);
        pool.by_load = takers.map(|(i, d)| (d.load_with_one_more(), i)).collect();
        pool
    }

    fn add_drives(&mut self, drives: &[PoolDrive]) -> HashMap<DriveId, usize> {
        let mut sorted: Vec<&PoolDrive> = drives.iter().collect();
        sorted.sort_unstable_by_key(|drive| drive.location.drive);
        let mut nodes: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut index = HashMap::with_capacity(drives.len());
        for drive in sorted {
            let next = nodes.len();
            let node = *nodes.entry(drive.location.node).or_insert(next);
            index.insert(drive.location.drive, self.drives.len());
            self.add_drive(Drive {
                id: drive.location.drive,
                node,
                zone: drive.location.zone,
                capacity: u128::from(drive.location.capacity_bytes.max(1)),
                may_take: drive.may_take && !drive.leaves,
                leaves: drive.leaves,
                groups: Vec::new(),
                tie: mix(self.drives.len() as u64),
            });
        }
        index
    }

    fn add_drive(&mut self, drive: Drive) {
        if drive.node == self.nodes.len() {
            self.nodes.push(Vec::new());
        }
        self.nodes[drive.node].push(self.drives.len());
        self.drives.push(drive);
    }

    fn add_groups(
        &mut self,
        groups: &[PlacedGroup],
        mut index: HashMap<DriveId, usize>,
        staying: &[(Zone, u16)],
    ) {
        let mut limits = BTreeMap::new();
        let mut sorted: Vec<&PlacedGroup> = groups.iter().collect();
        sorted.sort_unstable_by_key(|group| group.group);
        for (number, group) in sorted.into_iter().enumerate() {
            let mut members = Vec::with_capacity(group.positions.len());
            for position in &group.positions {
                let drive = *index.entry(position.drive).or_insert_with(|| {
                    // Not listed: it neither gives nor takes, and stands on a node of its own.
                    self.add_drive(Drive {
                        id: position.drive,
                        node: self.nodes.len(),
                        zone: Zone::NONE,
                        capacity: 1,
                        may_take: false,
                        leaves: false,
                        groups: Vec::new(),
                        tie: 0,
                    });
                    self.drives.len() - 1
                });
                self.drives[drive].groups.push(number);
                members.push(drive);
            }
            let shape = (members.len(), group.parity, group.most_per_node);
            let limit = limits.entry(shape).or_insert_with(|| zone_limit(group, staying));
            self.groups.push(Group {
                id: group.group,
                most_per_node: usize::from(group.most_per_node),
                most_per_zone: *limit,
                on_one_node: group.on_one_node,
                at_worst: group.at_worst.map(usize::from),
                members,
                is_busy: group.positions.iter().any(|position| position.is_moving),
            });
        }
    }

    /// Positions of a group on drives that leave.
    pub(super) fn leaving(&self, group: usize) -> impl Iterator<Item = u8> {
        let members = (0..=u8::MAX).zip(&self.groups[group].members);
        let leaving = members.filter(|(_, member)| self.drives[**member].leaves);
        leaving.map(|(position, _)| position)
    }

    /// Whether the rules let a position of the group go from one drive to another. Where it stays on
    /// its node, no node has more than before.
    ///
    /// Exchanging two positions never opens a way that is not open without: a drive where the second could
    /// make room for the first is one where the first could go itself.
    pub(super) fn may_move(&self, group: usize, from: usize, to: usize) -> bool {
        let group = &self.groups[group];
        let node = self.drives[to].node;
        let same_node = node == self.drives[from].node;
        let on_node = || {
            let members = group.members.iter();
            members.filter(|m| self.drives[**m].node == node).count()
        };
        self.drives[to].may_take
            && !group.members.contains(&to)
            && (same_node || (!group.on_one_node && on_node() < group.most_per_node))
    }

    /// Positions of a group in the zone of a drive.
    pub(super) fn in_zone(&self, group: usize, drive: usize) -> usize {
        let zone = &self.drives[drive].zone;
        let members = self.groups[group].members.iter();
        members.filter(|m| self.drives[**m].zone == *zone).count()
    }

    /// Whether a move would take a zone above the group's limit, or further above it.
    pub(super) fn crowds_zone(&self, group: usize, from: usize, to: usize) -> bool {
        self.groups[group].most_per_zone.is_some_and(|most| {
            self.drives[from].zone != self.drives[to].zone && self.in_zone(group, to) >= most
        })
    }

    /// How many of the `wanted` positions of a group on leaving drives will find a place in the end, when
    /// the others of them have left too.
    pub(super) fn room(&self, group: usize, wanted: usize) -> usize {
        let group = &self.groups[group];
        let home = group.members.first().map(|m| self.drives[*m].node);
        // Those that stay, and how many there may be: where there are more already, as many as there are.
        let mut on_node: BTreeMap<usize, usize> = BTreeMap::new();
        let mut all_on_node: BTreeMap<usize, usize> = BTreeMap::new();
        for member in &group.members {
            let drive = &self.drives[*member];
            *on_node.entry(drive.node).or_default() += usize::from(!drive.leaves);
            *all_on_node.entry(drive.node).or_default() += 1;
        }
        let free = self.by_load.iter().filter(|(_, drive)| {
            let node = self.drives[*drive].node;
            if group.members.contains(drive) {
                return false;
            }
            if group.on_one_node {
                return Some(node) == home;
            }
            let taken = on_node.entry(node).or_default();
            *taken += 1;
            let all = all_on_node.get(&node).copied().unwrap_or(0);
            *taken <= group.most_per_node.max(all)
        });
        free.take(wanted).count()
    }

    /// The same, with the rules of the group loosened as far as that finds places for more of them, and no further.
    pub(super) fn loosened_room(&mut self, number: usize, wanted: usize) -> usize {
        let strict = self.room(number, wanted);
        let group = &self.groups[number];
        let rules = (group.on_one_node, group.most_per_node);
        let Some(at_worst) = group.at_worst.filter(|_| strict < wanted) else {
            return strict;
        };
        let mut room = strict;
        for most in rules.1..=at_worst.max(rules.1) {
            let group = &mut self.groups[number];
            (group.on_one_node, group.most_per_node) = (false, most);
            room = self.room(number, wanted);
            if room == wanted {
                break;
            }
        }
        if room == strict {
            let group = &mut self.groups[number];
            (group.on_one_node, group.most_per_node) = rules;
        }
        room
    }

    /// How badly a drive suits a position of a group, for drives that are equally full: it should not have
    /// one shard number much more often than others, and should have met the group's other drives
    /// in few groups.
    pub(super) fn mismatch(&self, group: usize, position: u8, to: usize) -> (usize, usize, u64) {
        let position = usize::from(position);
        let taker = &self.drives[to];
        let has_number = |g: &&usize| self.groups[**g].members.get(position) == Some(&to);
        let common = |member: &usize| n_common(&taker.groups, &self.drives[*member].groups);
        let others = self.groups[group].members.iter().enumerate();
        let others = others.filter(|(other, _)| *other != position);
        (
            taker.groups.iter().filter(has_number).count(),
            others.map(|(_, member)| common(member).pow(2)).sum(),
            mix(taker.tie ^ group as u64),
        )
    }

    pub(super) fn start(&mut self, group: usize, position: u8, to: usize) -> Move {
        let moved = &mut self.groups[group];
        let from = std::mem::replace(&mut moved.members[usize::from(position)], to);
        moved.is_busy = true;
        let id = moved.id;
        self.change_load(from, |groups| groups.retain(|g| *g != group));
        self.change_load(to, |groups| {
            groups.insert(groups.partition_point(|g| *g < group), group);
        });
        Move { group: id, position, from: self.drives[from].id, to: self.drives[to].id }
    }

    fn change_load(&mut self, index: usize, change: impl FnOnce(&mut Vec<usize>)) {
        let drive = &mut self.drives[index];
        self.by_load.remove(&(drive.load_with_one_more(), index));
        change(&mut drive.groups);
        if drive.may_take {
            self.by_load.insert((drive.load_with_one_more(), index));
        }
    }
}

fn zone_limit(group: &PlacedGroup, staying: &[(Zone, u16)]) -> Option<usize> {
    let width = u8::try_from(group.positions.len()).ok()?;
    let chosen = Chosen {
        geometry: Geometry::new(width.checked_sub(group.parity)?, group.parity)?,
        most_per_node: group.most_per_node,
    };
    most_per_zone(staying, chosen).map(usize::from)
}

fn n_common(mut a: &[usize], mut b: &[usize]) -> usize {
    let mut n = 0;
    while let ([first_a, rest_a @ ..], [first_b, rest_b @ ..]) = (a, b) {
        n += usize::from(first_a == first_b);
        (a, b) = (
            if first_a <= first_b { rest_a } else { a },
            if first_b <= first_a { rest_b } else { b },
        );
    }
    n
}
