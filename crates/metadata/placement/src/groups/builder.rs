use super::DriveLocation;
use crate::load::{load, mix};
use lakeport_types::{DriveId, NodeId, Zone};
use std::collections::{BTreeMap, BTreeSet};

/// Most drives that are compared for one position. More would make no better groups, and with it
/// the table for 24,000 drives takes seconds.
const MAX_CANDIDATES: usize = 256;

/// Makes one group after the other, greedily: each position goes to a drive that lacks positions
/// for its capacity, and among these to the one that met the group's other drives least.
pub(super) struct Builder {
    drives: Vec<Drive>,
    /// Drives by the load they will have with one more position.
    by_load: BTreeSet<(Load, usize)>,
    /// The groups so far.
    groups: Vec<Vec<usize>>,
    width: usize,
    most_per_node: usize,
    most_per_zone: usize,
    n_nodes: usize,
    n_zones: usize,
    /// Scratch, all zeroes between calls: common groups with one drive, by drive.
    met: Vec<u32>,
}

struct Drive {
    id: DriveId,
    node: usize,
    zone: usize,
    capacity: u128,
    /// Numbers of the groups it is in.
    groups: Vec<u32>,
    /// How often it has each shard number.
    shard_numbers: Vec<u32>,
    /// Breaks ties, so that drives with neighbouring ids don't move together.
    tie: u64,
}

/// Positions per capacity, as a fixed-point number, then a tie breaker.
type Load = (u128, u64);

impl Drive {
    fn load_with(&self, positions: usize) -> u128 {
        load(positions, self.capacity)
    }

    fn next_load(&self) -> Load {
        (self.load_with(self.groups.len() + 1), self.tie)
    }
}

impl Builder {
    /// A builder over drives in the order of their ids, which can fill groups of that width.
    pub(super) fn new(
        locations: &[DriveLocation],
        width: usize,
        most_per_node: usize,
        most_per_zone: usize,
    ) -> Self {
        let mut zones: BTreeMap<Zone, usize> = BTreeMap::new();
        let mut nodes: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut drives = Vec::with_capacity(locations.len());
        for (index, location) in locations.iter().enumerate() {
            let next = nodes.len();
            let next_zone = zones.len();
            drives.push(Drive {
                id: location.drive,
                node: *nodes.entry(location.node).or_insert(next),
                zone: *zones.entry(location.zone).or_insert(next_zone),
                capacity: u128::from(location.capacity_bytes.max(1)),
                groups: Vec::new(),
                shard_numbers: vec![0; width],
                tie: mix(index as u64),
            });
        }
        let loads = drives.iter().map(Drive::next_load);
        Self {
            by_load: loads.enumerate().map(|(i, load)| (load, i)).collect(),
            met: vec![0; drives.len()],
            n_nodes: nodes.len(),
            n_zones: zones.len(),
            drives,
            groups: Vec::new(),
            width,
            most_per_node,
            most_per_zone,
        }
    }

    pub(super) fn next_group(&mut self) -> Vec<DriveId> {
        let members = self.choose_members();
        let number = u32::try_from(self.groups.len()).expect("at most MAX_GROUPS");
        for member in &members {
            let drive = &mut self.drives[*member];
            let moved = self.by_load.remove(&(drive.next_load(), *member));
            debug_assert!(moved);
            drive.groups.push(number);
            self.by_load.insert((drive.next_load(), *member));
        }
        let ordered = self.order(members);
        let ids = ordered.iter().map(|member| self.drives[*member].id);
        let ids = ids.collect();
        self.groups.push(ordered);
        ids
    }

    fn choose_members(&mut self) -> Vec<usize> {
        let mut members = Vec::with_capacity(self.width);
        let mut on_node = vec![0; self.n_nodes];
        let mut in_zone = vec![0; self.n_zones];
        // Sum over the members of the squared number of common groups, by drive.
        let mut familiarity = vec![0u64; self.drives.len()];
        for _ in 0..self.width {
            let next = self.choose_one(&members, &on_node, &in_zone, &familiarity);
            members.push(next);
            on_node[self.drives[next].node] += 1;
            in_zone[self.drives[next].zone] += 1;
            self.add_familiarity(next, &mut familiarity);
        }
        members
    }

    /// The drive for the next position. Considered are those whose load is not above what the
    /// neediest will have when it gets the position: that much slack for a better mix.
    fn choose_one(
        &self,
        members: &[usize],
        on_node: &[usize],
        in_zone: &[usize],
        familiarity: &[u64],
    ) -> usize {
        let may_join = |index: usize| {
            on_node[self.drives[index].node] < self.most_per_node
                && in_zone[self.drives[index].zone] < self.most_per_zone
                && !members.contains(&index)
        };
        let mut candidates = self.by_load.iter().filter(|(_, index)| may_join(*index));
        let neediest = candidates.next().expect("the caller checked that groups can be filled");
        let limit = neediest.0.0;
        let number = self.groups.len() as u64;
        let score = |(load, index): &(Load, usize)| {
            let tie = mix(self.drives[*index].tie ^ number);
            (familiarity[*index], load.0, tie)
        };
        std::iter::once(neediest)
            .chain(candidates.take(MAX_CANDIDATES))
            .filter(|(_, index)| {
                let drive = &self.drives[*index];
                drive.load_with(drive.groups.len()) <= limit
            })
            .min_by_key(|candidate| score(candidate))
            .map_or(neediest.1, |candidate| candidate.1)
    }

    fn add_familiarity(&mut self, member: usize, familiarity: &mut [u64]) {
        let common = self.drives[member].groups.iter();
        let others = common.flat_map(|group| &self.groups[*group as usize]);
        for other in others.clone() {
            self.met[*other] += 1;
        }
        for other in others {
            let times = u64::from(std::mem::take(&mut self.met[*other]));
            familiarity[*other] += times * times;
        }
    }

    /// Gives the shard numbers to members that had them least often, as far as exchanging two at a
    /// time gets.
    fn order(&mut self, mut members: Vec<usize>) -> Vec<usize> {
        let had = |member: usize, number: usize| self.drives[member].shard_numbers[number];
        let mut improved = true;
        while improved {
            improved = false;
            for i in 0..members.len() {
                for j in i + 1..members.len() {
                    let a = members[i];
                    let b = members[j];
                    // Each exchange makes the sum over all members smaller, so this ends.
                    if had(a, j) + had(b, i) < had(a, i) + had(b, j) {
                        members.swap(i, j);
                        improved = true;
                    }
                }
            }
        }
        for (number, member) in members.iter().enumerate() {
            self.drives[*member].shard_numbers[number] += 1;
        }
        members
    }
}
