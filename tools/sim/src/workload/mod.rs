//! What clients do: they write, replace, delete and read few objects and settings from all nodes at once.

mod client;
mod membership;
mod objects;
mod ranges;
mod settings;

pub(crate) use client::work;

use crate::history::{Register, Value};
use crate::plan::Plan;
use crate::replica::Group;
use lakeport_types::{IndexGroupId, NodeId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A register is replaced after this many operations, because short histories are quick to check.
const OPERATIONS: u32 = 50;
/// Unknown outcomes before that: each may have happened at any time since.
const UNKNOWN: u32 = 5;
/// Registers of a group in use at the same time: few, so that clients meet.
const REGISTERS: usize = 2;

/// A client: its node, and its number there.
pub(crate) type ClientId = (NodeId, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Clients do what chance says.
    Busy,
    /// Each client writes to every group until that is done, and then reads everything.
    Closing,
}

/// What clients share.
pub(crate) struct Workload {
    random: StdRng,
    phase: Phase,
    unfinished: BTreeSet<ClientId>,
    registers: BTreeMap<Group, [Live; REGISTERS]>,
    /// The control plane and the index groups.
    n_groups: u32,
    last_value: Value,
    wishes: VecDeque<Wish>,
}

/// What an operator wants of the cluster. Some client says it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    Join(NodeId),
    Leave(NodeId),
    AddGroup(IndexGroupId),
}

/// A register in use.
#[derive(Clone, Copy, Default)]
struct Live {
    number: u32,
    n_operations: u32,
    n_unknown: u32,
}

impl Workload {
    pub(crate) fn new(seed: u64, plan: &Plan) -> Self {
        let groups = 0..=plan.n_index_groups;
        let clients =
            plan.nodes().chain(plan.spare()).flat_map(|n| (0..plan.n_clients).map(move |c| (n, c)));
        Self {
            random: StdRng::seed_from_u64(seed.rotate_left(20)),
            phase: Phase::Busy,
            unfinished: clients.collect(),
            registers: groups
                .chain([ranges::RANGED])
                .map(|group| (group, Default::default()))
                .collect(),
            n_groups: plan.n_index_groups + 1,
            last_value: 0,
            wishes: plan.late_group().map(Wish::AddGroup).into_iter().collect(),
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    /// A client that has not done its last work yet.
    pub(crate) fn unfinished(&self, counts: impl Fn(NodeId) -> bool) -> Option<String> {
        let mut unfinished = self.unfinished.iter();
        let (node, client) = unfinished.find(|(node, _)| counts(*node))?;
        Some(format!("{client} of node {node}"))
    }

    pub(crate) fn wish(&mut self, wish: Wish) {
        self.wishes.push_back(wish);
    }

    /// What is wanted but not committed yet. Its proposer may die, so other nodes propose it too.
    fn open_wish(&self) -> Option<Wish> {
        self.wishes.front().copied()
    }

    fn fulfilled(&mut self, wish: Wish) {
        self.wishes.retain(|open| *open != wish);
    }

    fn finish(&mut self, client: ClientId) {
        self.unfinished.remove(&client);
    }

    fn random(&mut self) -> &mut StdRng {
        &mut self.random
    }

    fn new_value(&mut self) -> Value {
        self.last_value += 1;
        self.last_value
    }

    /// A register in use of some group.
    fn any_register(&mut self) -> (usize, Register) {
        let group = self.random.random_range(0..self.n_groups);
        let at = self.random.random_range(0..REGISTERS);
        (at, self.register(group, at))
    }

    /// A register in use of the bucket with ranges.
    fn ranged_register(&mut self) -> (usize, Register) {
        let at = self.random.random_range(0..REGISTERS);
        (at, self.register(ranges::RANGED, at))
    }

    fn register(&mut self, group: Group, at: usize) -> Register {
        let live = &mut self.registers.get_mut(&group).expect("a known group")[at];
        if live.n_operations >= OPERATIONS || live.n_unknown >= UNKNOWN {
            *live = Live { number: live.number + 1, ..Live::default() };
        }
        live.n_operations += 1;
        let key = format!("register-{at}/{}", live.number);
        Register { group, key }
    }

    fn note_unknown(&mut self, group: Group, at: usize) {
        let live = self.registers.get_mut(&group).expect("a known group");
        live[at].n_unknown += 1;
    }
}
