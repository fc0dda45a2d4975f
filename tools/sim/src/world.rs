use crate::history::History;
use crate::invariants::{Event, Invariants};
use crate::machine::{Belonging, Ending, Machine};
use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::replica::{Replicas, Stored};
use crate::trace::Trace;
use crate::workload::Workload;
use lakeport_kv::WriteBatch;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// What a run consists of beside the nodes' processes: their machines, and who watches.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) machines: BTreeMap<NodeId, Arc<Machine>>,
    pub(crate) workload: Mutex<Workload>,
    pub(crate) history: Mutex<History>,
    trace: Trace,
    /// Simulated time at the last step, in µs, for who is no node.
    step_us: AtomicU64,
    watch: Mutex<Watch>,
    /// What was found first.
    violation: Mutex<Option<String>>,
}

/// How much of what matters has happened in a run: faults that touch nothing test nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Coverage {
    /// Processes that began an incarnation.
    pub(crate) n_incarnations: usize,
    /// Leaders that a group got.
    pub(crate) n_leaders: usize,
    /// Cuts of a log.
    pub(crate) n_purges: usize,
    /// Snapshots that took the place of a state.
    pub(crate) n_snapshots: usize,
}

#[derive(Default)]
struct Watch {
    coverage: Coverage,
    stored: Stored,
    invariants: Invariants,
    /// Numbers of all incarnations that nodes have begun.
    incarnations: BTreeSet<u64>,
}

impl World {
    pub(crate) fn new(seed: u64, mutant: Option<Mutant>, print: bool) -> Arc<Self> {
        let plan = Plan::of_seed(seed);
        let bootstrappers = plan.nodes().map(|node| (node, Belonging::Member));
        let spare = plan.spare().map(|node| (node, Belonging::Spare));
        let machines = bootstrappers.chain(spare);
        let machines = machines.map(|(node, is)| (node, Machine::new(node, seed, is)));
        Arc::new(Self {
            machines: machines.collect(),
            workload: Mutex::new(Workload::new(seed, &plan)),
            history: Mutex::default(),
            plan,
            mutant,
            trace: Trace::new(print),
            step_us: AtomicU64::new(0),
            watch: Mutex::default(),
            violation: Mutex::default(),
        })
    }

    /// Simulated time since the run began.
    pub(crate) fn now(&self) -> Duration {
        let here = turmoil::sim_elapsed();
        here.unwrap_or_else(|| self.step())
    }

    /// Simulated time when this step of the simulation began, on all nodes.
    pub(crate) fn step(&self) -> Duration {
        Duration::from_micros(self.step_us.load(Ordering::Relaxed))
    }

    pub(crate) fn set_step(&self, elapsed: Duration) {
        let us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.step_us.store(us, Ordering::Relaxed);
    }

    /// Writes a line into the trace.
    pub(crate) fn note(&self, what: fmt::Arguments<'_>) {
        self.trace.note(self.now(), what);
    }

    /// Hash over the trace, and its length in lines.
    pub(crate) fn digest(&self) -> (String, u64) {
        self.trace.digest()
    }

    /// Reports a violation. The run ends with the first one.
    pub(crate) fn violated(&self, what: String) {
        self.note(format_args!("VIOLATION {what}"));
        self.violation.lock().get_or_insert(what);
    }

    pub(crate) fn violation(&self) -> Option<String> {
        self.violation.lock().clone()
    }

    /// Follows a write to a store and holds it against the invariants.
    pub(crate) fn wrote(&self, node: NodeId, batch: &WriteBatch) {
        let watch = &mut *self.watch.lock();
        let events = watch.stored.entry(node).or_default().apply(batch);
        for (group, event) in events {
            watch.coverage.count(node, &event);
            self.note(format_args!("{node} group {group}: {event}"));
            let checked = watch.invariants.check(&watch.stored, node, group, &event);
            if let Err(broken) = checked {
                self.violated(broken);
            }
        }
    }

    /// Ends a process, and looks at what it leaves.
    pub(crate) fn end_process(&self, machine: &Machine, ending: Ending) {
        machine.end_process(ending);
        let store = machine.state().store.clone();
        let mut found = Replicas::read(&store);
        let watch = &mut *self.watch.lock();
        let before = watch.stored.get(&machine.node);
        for group in before.iter().flat_map(|before| before.groups.keys()) {
            found.groups.entry(*group).or_default();
        }
        let groups: Vec<_> = found.groups.keys().copied().collect();
        watch.stored.insert(machine.node, found);
        for group in groups {
            let event = Event::Reopened;
            let checked = watch.invariants.check(&watch.stored, machine.node, group, &event);
            if let Err(broken) = checked {
                self.violated(broken);
            }
        }
    }

    /// Whether a node was told to leave the cluster.
    pub(crate) fn leaves(&self, node: NodeId) -> bool {
        let belonging = &self.machines[&node].state().belonging;
        matches!(belonging, Belonging::Leaves | Belonging::Gone)
    }

    /// Notes that an incarnation of a node has begun. No two ever have the same number.
    pub(crate) fn begins_incarnation(&self, node: NodeId, number: u64) {
        self.note(format_args!("{node} begins life {number}"));
        if !self.watch.lock().incarnations.insert(number) {
            self.violated(format!(
                "lives differ: node {node} begins life {number}, which was there before"
            ));
        }
    }

    pub(crate) fn coverage(&self) -> Coverage {
        let watch = self.watch.lock();
        Coverage { n_incarnations: watch.incarnations.len(), ..watch.coverage }
    }

    /// Whether all copies of every group are the same now; else what is not, for people.
    pub(crate) fn converged(&self) -> Result<(), String> {
        let watch = self.watch.lock();
        let mut states = BTreeMap::new();
        let counts = |node: &NodeId| self.machines[node].is_counted_on();
        for (node, replicas) in watch.stored.iter().filter(|(node, _)| counts(node)) {
            for (group, replica) in &replicas.groups {
                let upto = replica.applied.upto;
                // It has left the group, or is to get its first copy.
                let Some(upto) = upto else { continue };
                let here = (upto, replica.digest());
                let (other, there) = *states.entry(*group).or_insert((*node, here));
                if there != here {
                    return Err(format!(
                        "group {group}: node {node} is at {upto}, node {other} at {}",
                        there.0
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Coverage {
    fn count(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Voted(vote) if vote.committed && vote.leader_id.node_id == node.0 => {
                self.n_leaders += 1;
            }
            Event::Purged => self.n_purges += 1,
            Event::Applied { is_snapshot, .. } if *is_snapshot => self.n_snapshots += 1,
            _ => {}
        }
    }
}
