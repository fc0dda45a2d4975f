use crate::machine::{Belonging, Ending};
use crate::plan::host_name;
use crate::workload::Wish;
use crate::world::World;
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::time::Duration;
use turmoil::Sim;

/// Longest pause between the beginnings of two faults, in ms. They last longer, so that they overlap.
const PAUSE_MS_MAX: u64 = 2_500;
/// A fault lasts for so many ms.
const LASTS_MS: std::ops::Range<u64> = 50..6_000;

/// And some for so much longer.
const LONG_MS: u64 = 10_000;

/// The faults of a run: what is wrong now, and what comes next.
pub(crate) struct Faults {
    random: StdRng,
    left: u32,
    next_at: Duration,
    active: Vec<(Duration, Fault)>,
    /// Links that carry nothing now, from one node to another.
    cut: BTreeSet<(NodeId, NodeId)>,
}

#[derive(Clone, Debug)]
enum Fault {
    /// The processes of these nodes are down.
    Down(Vec<NodeId>),
    /// Nothing gets from one to the other.
    Cut(Vec<(NodeId, NodeId)>),
    /// Messages between two nodes take up to so many ms.
    Far(NodeId, NodeId, u64),
    /// So many datagrams of a thousand are lost on their way out of a node.
    Lossy(NodeId, u32),
    /// Writes to the log take up to so many ms.
    SlowDrive(NodeId, u64),
    /// The metadata store has no space for new commands.
    Full(NodeId),
    /// The metadata store fails at its next write.
    StoreFails(NodeId),
    /// The time of day is wrong by so many ms.
    WrongClock(NodeId, i64),
    /// The process is asked to stop, and started again.
    Stops(NodeId),
    /// No fault at all: a node joins, or is told to leave.
    Change(Wish),
}

impl Faults {
    pub(crate) fn new(seed: u64, steps: u32, now: Duration) -> Self {
        Self {
            random: StdRng::seed_from_u64(!seed),
            left: steps,
            next_at: now,
            active: Vec::new(),
            cut: BTreeSet::new(),
        }
    }

    /// Ends and begins what is due; `false` when there is nothing more to come.
    pub(crate) fn step(&mut self, sim: &mut Sim<'_>, world: &World) -> bool {
        let now = sim.elapsed();
        let (over, active) =
            std::mem::take(&mut self.active).into_iter().partition(|(until, _)| *until <= now);
        self.active = active;
        for (_, fault) in over {
            self.end(sim, world, fault);
        }
        if now < self.next_at {
            return true;
        }
        if self.left == 0 {
            return false;
        }
        self.left -= 1;
        let pause = self.random.random_range(0..PAUSE_MS_MAX);
        self.next_at = now + Duration::from_millis(pause);
        let fault = self.choose(world);
        let mut lasts = self.random.random_range(LASTS_MS);
        if matches!(fault, Fault::Down(_) | Fault::Cut(_)) && self.random.random_bool(0.3) {
            // Long enough for others to cut their logs.
            lasts += LONG_MS;
        }
        world.note(format_args!("fault for {lasts} ms: {fault:?}"));
        self.begin(sim, world, &fault);
        self.active.push((now + Duration::from_millis(lasts), fault));
        true
    }

    /// Ends all faults at once.
    pub(crate) fn heal(mut self, sim: &mut Sim<'_>, world: &World) {
        world.note(format_args!("all faults end"));
        for (_, fault) in std::mem::take(&mut self.active) {
            self.end(sim, world, fault);
        }
        for machine in world.machines.values() {
            machine.heal();
        }
    }

    fn choose(&mut self, world: &World) -> Fault {
        if let Some(change) = self.choose_change(world) {
            return Fault::Change(change);
        }
        let random = &mut self.random;
        let mut nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        nodes.shuffle(random);
        let one = nodes[0];
        let other = nodes[nodes.len().min(2) - 1];
        match random.random_range(0..16) {
            0..3 => Fault::Down(vec![one]),
            3 => Fault::Down(nodes),
            4 => Fault::Down(leader(world, random).into_iter().collect()),
            5 => {
                let (left, right) = nodes.split_at(random.random_range(0..nodes.len()));
                Fault::Cut(both_ways(left, right))
            }
            6 => {
                let leader = leader(world, random).unwrap_or(one);
                nodes.retain(|node| *node != leader);
                Fault::Cut(both_ways(&[leader], &nodes))
            }
            7 => Fault::Cut(nodes[1..].iter().map(|to| (one, *to)).collect()),
            8 => Fault::Cut(vec![(one, other)]),
            9 => Fault::Far(one, other, random.random_range(20..1_500)),
            10 => Fault::Lossy(one, random.random_range(20..400)),
            11 => Fault::SlowDrive(one, random.random_range(20..2_000)),
            12 => Fault::StoreFails(one),
            13 => Fault::Stops(one),
            14 => Fault::Full(one),
            _ => {
                let minutes = [-120, -4, 4, 120][random.random_range(0..4)];
                Fault::WrongClock(one, minutes * 60_000)
            }
        }
    }

    /// Now and then the cluster grows, or shrinks; at most by one node each.
    fn choose_change(&mut self, world: &World) -> Option<Wish> {
        if !self.random.random_bool(0.15) {
            return None;
        }
        let is = |node: &NodeId| world.machines[node].state().belonging.clone();
        if let Some(spare) = world.plan.spare().filter(|spare| is(spare) == Belonging::Spare) {
            world.machines[&spare].state().belonging = Belonging::Joins(None);
            return Some(Wish::Join(spare));
        }
        let members = world.machines.keys().filter(|node| is(node) == Belonging::Member);
        let members: Vec<NodeId> = members.copied().collect();
        // With three nodes each is needed.
        if members.len() <= 3 || world.machines.keys().any(|node| world.leaves(*node)) {
            return None;
        }
        let leaves = members.choose(&mut self.random).copied()?;
        world.machines[&leaves].state().belonging = Belonging::Leaves;
        Some(Wish::Leave(leaves))
    }

    fn begin(&mut self, sim: &mut Sim<'_>, world: &World, fault: &Fault) {
        match fault {
            Fault::Down(nodes) => {
                let ending = [Ending::Killed, Ending::PowerCut][self.random.random_range(0..2)];
                for node in nodes {
                    let host = host_name(*node);
                    if sim.is_host_running(host.as_str()) {
                        world.note(format_args!("{node} is down: {ending:?}"));
                        sim.crash(host);
                        world.end_process(&world.machines[node], ending);
                    }
                }
            }
            Fault::Cut(_) => self.cut_links(sim, fault),
            Fault::Far(a, b, ms) if a != b => {
                let latency = Duration::from_millis(*ms);
                sim.set_link_max_message_latency(host_name(*a), host_name(*b), latency);
            }
            Fault::Far(..) => {}
            Fault::Lossy(node, lost) => world.machines[node].state().lost_per_mille = *lost,
            Fault::SlowDrive(node, ms) => world.machines[node].state().write_ms_max = *ms,
            Fault::Full(node) => world.machines[node].state().is_full = true,
            Fault::StoreFails(node) => world.machines[node].state().store_fails = true,
            Fault::WrongClock(node, ms) => world.machines[node].state().clock_off_ms = *ms,
            Fault::Stops(node) => world.machines[node].state().is_to_stop = true,
            Fault::Change(wish) => world.workload.lock().wish(*wish),
        }
    }

    fn end(&mut self, sim: &mut Sim<'_>, world: &World, fault: Fault) {
        match fault {
            Fault::Down(nodes) => {
                for node in nodes {
                    let host = host_name(node);
                    let is_gone = world.machines[&node].state().belonging == Belonging::Gone;
                    if !is_gone && !sim.is_host_running(host.as_str()) {
                        world.note(format_args!("{node} starts"));
                        sim.bounce(host);
                    }
                }
            }
            Fault::Cut(_) => self.cut_links(sim, &Fault::Cut(Vec::new())),
            Fault::Far(a, b, _) if a != b => {
                let latency = Duration::from_millis(20);
                sim.set_link_max_message_latency(host_name(a), host_name(b), latency);
            }
            Fault::Far(..) | Fault::Stops(_) | Fault::Change(_) => {}
            // All that a machine has is made whole: another fault of it may end early.
            Fault::Lossy(node, _)
            | Fault::SlowDrive(node, _)
            | Fault::Full(node)
            | Fault::StoreFails(node)
            | Fault::WrongClock(node, _) => world.machines[&node].heal(),
        }
    }

    /// Makes the network as all cuts want it that there are now, and a new one.
    fn cut_links(&mut self, sim: &Sim<'_>, new: &Fault) {
        let active = self.active.iter().map(|(_, fault)| fault);
        let cuts = active.chain([new]).filter_map(|fault| match fault {
            Fault::Cut(links) => Some(links),
            _ => None,
        });
        let wanted: BTreeSet<(NodeId, NodeId)> = cuts.flatten().copied().collect();
        for (from, to) in wanted.difference(&self.cut) {
            sim.partition_oneway(host_name(*from), host_name(*to));
        }
        for (from, to) in self.cut.difference(&wanted) {
            sim.repair_oneway(host_name(*from), host_name(*to));
        }
        self.cut = wanted;
    }
}

fn both_ways(left: &[NodeId], right: &[NodeId]) -> Vec<(NodeId, NodeId)> {
    let pairs = left.iter().flat_map(|a| right.iter().map(|b| (*a, *b)));
    pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}

/// A node that leads some group.
fn leader(world: &World, random: &mut StdRng) -> Option<NodeId> {
    let groups = world.plan.index_groups().map(Plane::Index);
    let mut planes: Vec<Plane> = groups.chain([Plane::Control]).collect();
    planes.shuffle(random);
    let leads = |plane: Plane| {
        let mut machines = world.machines.values();
        let leader = machines.find(|m| m.running().is_some_and(|node| node.leads(plane)));
        leader.map(|machine| machine.node)
    };
    let leaders: Vec<NodeId> = planes.into_iter().filter_map(leads).collect();
    leaders.choose(random).copied()
}
