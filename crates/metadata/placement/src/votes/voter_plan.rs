use super::VotingNode;
use crate::zones::most_votes_per_zone;
use lakeport_types::{IndexGroupId, NodeId, Zone};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// All lists of voters, with the changes planned so far applied.
pub(super) struct VoterPlan {
    nodes: BTreeMap<NodeId, Node>,
    /// In the order of their ids.
    groups: Vec<Group>,
    /// The most votes in one zone, by the length of a list.
    most_per_zone: Vec<usize>,
}

#[derive(Clone, Copy)]
struct Node {
    zone: Zone,
    is_up: bool,
    stays: bool,
    n_votes: usize,
    /// Lists that it heads.
    n_first: usize,
}

struct Group {
    id: IndexGroupId,
    voters: Vec<NodeId>,
    is_changed: bool,
    /// It may be changed by this plan: it was not yet, and a majority can decide on it.
    is_open: bool,
}

/// Another voter to be the first of a list.
struct Step {
    group: usize,
    first: NodeId,
    /// It relieves a node by itself.
    is_whole: bool,
}

impl Node {
    /// Takes part in evening out.
    fn is_able(&self) -> bool {
        self.is_up && self.stays
    }
}

impl VoterPlan {
    pub(super) fn new(nodes: &[VotingNode], groups: &[(IndexGroupId, Vec<NodeId>)]) -> Self {
        let staying = nodes.iter().filter(|n| !n.leaves).map(|n| n.zone);
        let longest = groups.iter().map(|(_, voters)| voters.len()).max();
        let lengths = 0..=longest.unwrap_or(0) + 1;
        let most_per_zone = lengths.map(|n| most_votes_per_zone(staying.clone(), n));
        let nodes = nodes.iter().map(|node| {
            let known = Node {
                zone: node.zone,
                is_up: node.is_up,
                stays: !node.leaves,
                n_votes: 0,
                n_first: 0,
            };
            (node.node, known)
        });
        let mut plan = Self {
            nodes: nodes.collect(),
            groups: Vec::with_capacity(groups.len()),
            most_per_zone: most_per_zone.collect(),
        };
        for (id, voters) in groups {
            plan.count(voters, |n| *n += 1);
            plan.groups.push(Group {
                id: *id,
                voters: voters.clone(),
                is_changed: false,
                is_open: plan.has_majority(voters),
            });
        }
        plan.groups.sort_unstable_by_key(|group| group.id);
        plan
    }

    pub(super) fn into_changed(self) -> Vec<(IndexGroupId, Vec<NodeId>)> {
        let changed = self.groups.into_iter().filter(|group| group.is_changed);
        changed.map(|group| (group.id, group.voters)).collect()
    }

    /// Brings lists to their length, and replaces nodes that leave.
    pub(super) fn fill_and_replace(&mut self, n_voters: usize) {
        let n_staying = self.nodes.values().filter(|node| node.stays).count();
        let n_wanted = n_voters.max(1).min(n_staying);
        if n_wanted == 0 {
            return;
        }
        for group in 0..self.groups.len() {
            if !self.groups[group].is_open {
                continue;
            }
            let voters = &self.groups[group].voters;
            let leaving = voters.iter().find(|voter| !self.stays(**voter)).copied();
            let new = if voters.len() > n_wanted {
                self.cut(voters)
            } else if voters.len() < n_wanted {
                self.newcomer(voters, None).map(|node| [&voters[..], &[node]].concat())
            } else {
                leaving.and_then(|old| {
                    Some(self.exchanged(voters, old, self.newcomer(voters, Some(old))?))
                })
            };
            if let Some(new) = new {
                self.set(group, new);
            }
        }
    }

    /// Moves one vote of each list out of a zone that has too many. Waits until every node has a label.
    pub(super) fn spread(&mut self) {
        if self.nodes.values().any(|n| n.stays && n.zone.is_none()) {
            return;
        }
        for group in 0..self.groups.len() {
            if self.groups[group].is_open
                && let Some(new) = self.spread_out(&self.groups[group].voters)
            {
                self.set(group, new);
            }
        }
    }

    fn spread_out(&self, voters: &[NodeId]) -> Option<Vec<NodeId>> {
        let most = self.most_per_zone[voters.len()];
        let crowded = voters.iter().filter(|v| self.in_zone(voters, **v) > most);
        // Of equals the last one, so that the leader stays.
        let old = *crowded.max_by_key(|v| self.nodes.get(*v).map(|n| (!n.is_up, n.n_votes)))?;
        let new = self.newcomer(voters, Some(old))?;
        (!self.crowds_zone(voters, Some(old), new)).then(|| self.exchanged(voters, old, new))
    }

    /// The voters in the zone of a node.
    fn in_zone(&self, voters: &[NodeId], node: NodeId) -> usize {
        let zone = |node: &NodeId| self.nodes.get(node).map(|node| node.zone);
        voters.iter().filter(|v| zone(v) == zone(&node)).count()
    }

    /// Whether the zone of `new` has too many votes once it has joined a list, in the place of `old` if there is one.
    fn crowds_zone(&self, voters: &[NodeId], old: Option<NodeId>, new: NodeId) -> bool {
        let others = voters.iter().copied().filter(|voter| Some(*voter) != old);
        let after: Vec<NodeId> = others.chain([new]).collect();
        self.in_zone(&after, new) > self.most_per_zone[after.len()]
    }

    /// Moves votes from nodes with most to nodes with fewest: among all nodes as far as zones allow, then within each zone.
    pub(super) fn even_votes(&mut self) {
        self.even_votes_in(None);
        let zones: BTreeSet<Zone> = self.nodes.values().map(|node| node.zone).collect();
        for zone in zones {
            self.even_votes_in(Some(zone));
        }
    }

    fn even_votes_in(&mut self, zone: Option<Zone>) {
        loop {
            let is_in_zone = |node: &Node| zone.is_none_or(|zone| zone == node.zone);
            let able = self.nodes.iter().filter(|(_, node)| node.is_able() && is_in_zone(node));
            let by_votes = |(id, node): &(&NodeId, &Node)| (node.n_votes, **id);
            let (Some((most, from)), Some((fewest, to))) =
                (able.clone().max_by_key(by_votes), able.min_by_key(by_votes))
            else {
                return;
            };
            if from.n_votes < to.n_votes + 2 {
                return;
            }
            let most = *most;
            let fewest = *fewest;
            let groups = self.groups.iter().enumerate().filter(|(_, group)| {
                let has = |node| group.voters.contains(&node);
                group.is_open
                    && has(most)
                    && !has(fewest)
                    && !self.crowds_zone(&group.voters, Some(most), fewest)
            });
            // Rather not a group that would have to change its leader.
            let group = groups.min_by_key(|(_, group)| group.voters.first() == Some(&most));
            let Some((group, _)) = group else {
                // All that could change have changed: the next plan goes on.
                return;
            };
            let new = self.exchanged(&self.groups[group].voters, most, fewest);
            self.set(group, new);
        }
    }

    /// Puts other voters first, such that nodes head about equally many lists.
    pub(super) fn even_preferred_leaders(&mut self) {
        while let Some(step) = self.find_relief() {
            let mut voters = self.groups[step.group].voters.clone();
            put_first(&mut voters, step.first);
            self.set(step.group, voters);
            if !step.is_whole {
                // The steps before it are for the next plans: half a chain could do harm.
                return;
            }
        }
    }

    /// A step by which a node that heads at least two lists more than another one is relieved.
    fn find_relief(&self) -> Option<Step> {
        let mut headed: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (number, group) in self.groups.iter().enumerate() {
            if let (Some(first), true) = (group.voters.first(), group.is_open) {
                headed.entry(*first).or_default().push(number);
            }
        }
        let able = self.nodes.iter().filter(|(_, node)| node.is_able());
        let fewest = able.clone().map(|(_, node)| node.n_first).min()?;
        let busy = able.filter(|(_, node)| node.n_first >= fewest + 2);
        let mut busy: Vec<(Reverse<usize>, NodeId)> =
            busy.map(|(id, node)| (Reverse(node.n_first), *id)).collect();
        busy.sort_unstable();
        busy.iter().find_map(|(_, node)| self.relief_of(*node, &headed))
    }

    /// The two nodes may share no list. Then there may be a chain of nodes between them, each of which
    /// can hand a list to the next. The answer is the last step of the shortest chain, after which a
    /// shorter one is left.
    fn relief_of(&self, start: NodeId, headed: &BTreeMap<NodeId, Vec<usize>>) -> Option<Step> {
        let n_first = self.nodes[&start].n_first;
        let mut reached = BTreeSet::from([start]);
        let mut queue = VecDeque::from([start]);
        while let Some(head) = queue.pop_front() {
            for group in headed.get(&head).into_iter().flatten() {
                for voter in &self.groups[*group].voters {
                    let node = self.nodes.get(voter).filter(|node| node.is_able());
                    let Some(node) = node.filter(|_| reached.insert(*voter)) else {
                        continue;
                    };
                    if node.n_first + 2 <= n_first {
                        return Some(Step {
                            group: *group,
                            first: *voter,
                            is_whole: head == start,
                        });
                    }
                    queue.push_back(*voter);
                }
            }
        }
        None
    }

    /// The list without one voter: one that leaves if there is such, else one of the zone with most voters, the one with most votes, and one
    /// that is down only where the others would be no majority.
    fn cut(&self, voters: &[NodeId]) -> Option<Vec<NodeId>> {
        let leaving = voters.iter().copied().filter(|voter| !self.stays(*voter));
        let mut order: Vec<NodeId> = leaving.collect();
        if order.is_empty() {
            order.extend(voters);
            order.sort_by_key(|voter| {
                let node = &self.nodes[voter];
                let is_first = voters.first() == Some(voter);
                let in_zone = Reverse(self.in_zone(voters, *voter));
                (!node.is_up, in_zone, Reverse(node.n_votes), is_first, *voter)
            });
        }
        let mut cuts = order.iter().map(|gone| self.without(voters, *gone));
        cuts.find(|left| self.has_majority(left))
    }

    /// Who should join a list: of those who can, the node with fewest votes, if possible in a zone with room.
    fn newcomer(&self, voters: &[NodeId], old: Option<NodeId>) -> Option<NodeId> {
        let nodes = self.nodes.iter();
        let able = nodes.filter(|(id, node)| node.is_able() && !voters.contains(id));
        let best =
            able.min_by_key(|(id, node)| (self.crowds_zone(voters, old, **id), node.n_votes, **id));
        best.map(|(id, _)| *id)
    }

    /// The new voter comes last, because it has yet to learn the group's records.
    fn exchanged(&self, voters: &[NodeId], old: NodeId, new: NodeId) -> Vec<NodeId> {
        let mut voters = self.without(voters, old);
        voters.push(new);
        voters
    }

    /// Where the first one goes, the voter that heads fewest lists follows.
    fn without(&self, voters: &[NodeId], gone: NodeId) -> Vec<NodeId> {
        let left = voters.iter().copied().filter(|voter| *voter != gone);
        let mut left: Vec<NodeId> = left.collect();
        if voters.first() == Some(&gone) {
            let able = left.iter().filter_map(|voter| {
                let node = self.nodes.get(voter).filter(|node| node.is_able())?;
                Some((node.n_first, *voter))
            });
            if let Some((_, next)) = able.min() {
                put_first(&mut left, next);
            }
        }
        left
    }

    fn stays(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.stays)
    }

    fn has_majority(&self, voters: &[NodeId]) -> bool {
        let is_up = |voter: &&NodeId| self.nodes.get(voter).is_some_and(|node| node.is_up);
        voters.iter().filter(is_up).count() > voters.len() / 2
    }

    fn set(&mut self, group: usize, voters: Vec<NodeId>) {
        let old = std::mem::replace(&mut self.groups[group].voters, voters.clone());
        self.count(&old, |n| *n -= 1);
        self.count(&voters, |n| *n += 1);
        self.groups[group].is_changed = true;
        self.groups[group].is_open = false;
    }

    fn count(&mut self, voters: &[NodeId], change: impl Fn(&mut usize)) {
        for (index, voter) in voters.iter().enumerate() {
            if let Some(node) = self.nodes.get_mut(voter) {
                change(&mut node.n_votes);
                if index == 0 {
                    change(&mut node.n_first);
                }
            }
        }
    }
}

fn put_first(voters: &mut [NodeId], first: NodeId) {
    if let Some(index) = voters.iter().position(|voter| *voter == first) {
        voters.swap(0, index);
    }
}
