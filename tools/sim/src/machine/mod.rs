//! What a node has from its machine: drives, clocks, and the faults of both. It outlives the node's process.

mod clock;
mod drives;
mod store;

pub(crate) use clock::MachineClock;
pub(crate) use drives::MachineDrives;
pub(crate) use store::MachineStore;

use crate::mutant::Mutant;
use lakeport_cluster::ClusterNode;
use lakeport_kv::MemKv;
use lakeport_proto::control::Initialize;
use lakeport_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::{Arc, Weak};

/// The longest write to a healthy drive, in ms.
const WRITE_MS: u64 = 4;

/// The machine of one node.
pub(crate) struct Machine {
    pub(crate) node: NodeId,
    state: Mutex<State>,
}

/// Its parts, and how they are.
pub(crate) struct State {
    pub(crate) random: StdRng,
    pub(crate) store: MemKv,
    /// The vote guard: the record that is flushed, and one that may be.
    pub(crate) guard: (Vec<u8>, Option<Vec<u8>>),
    /// The longest write to the log now, in ms.
    pub(crate) write_ms_max: u64,
    /// By how many ms the time of day is wrong.
    pub(crate) clock_off_ms: i64,
    /// Datagrams of a thousand that get lost on their way out.
    pub(crate) lost_per_mille: u32,
    /// The store has no space for anything new.
    pub(crate) is_full: bool,
    /// The next write to the store fails, and all behind it.
    pub(crate) store_fails: bool,
    /// It did, and the process can't go on.
    pub(crate) store_failed: bool,
    /// The node, while it runs.
    pub(crate) running: Weak<ClusterNode>,
    /// The machine is on, and its process was killed: who calls it is told so.
    pub(crate) refuses: bool,
    /// Its process has ended by itself.
    pub(crate) has_ended: bool,
    /// Its process is asked to stop.
    pub(crate) is_to_stop: bool,
    /// Whether it belongs to the cluster.
    pub(crate) belonging: Belonging,
}

/// Where a node is between joining the cluster and having left it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Belonging {
    /// It stands by and nobody has asked for it.
    Spare,
    /// It is to join; what it has to know is there once the cluster has taken it in.
    Joins(Option<Box<Initialize>>),
    Member,
    /// It was told to leave.
    Leaves,
    /// It has left, and its process never starts again.
    Gone,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It is killed. What it had written is there, flushed or not.
    Killed,
    /// The machine loses power: of what was not flushed the last part is gone.
    PowerCut,
}

impl Machine {
    pub(crate) fn new(node: NodeId, seed: u64, belonging: Belonging) -> Arc<Self> {
        let state = State {
            random: StdRng::seed_from_u64(seed ^ node.0 << 32),
            store: MemKv::with_crashes(),
            guard: (Vec::new(), None),
            write_ms_max: WRITE_MS,
            clock_off_ms: 0,
            lost_per_mille: 0,
            is_full: false,
            store_fails: false,
            store_failed: false,
            running: Weak::new(),
            refuses: false,
            has_ended: false,
            is_to_stop: false,
            belonging,
        };
        Arc::new(Self { node, state: Mutex::new(state) })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The node, if it has started and runs.
    pub(crate) fn running(&self) -> Option<Arc<ClusterNode>> {
        self.state().running.upgrade()
    }

    /// Leaves of store and guard what such an end leaves, for the next start.
    pub(crate) fn end_process(&self, ending: Ending) {
        let mut state = self.state();
        let n_buffered = state.store.n_buffered();
        let kept = match ending {
            Ending::Killed => n_buffered,
            Ending::PowerCut => state.random.random_range(0..=n_buffered),
        };
        state.store = state.store.crash_keeping(kept);
        // A thread writes the guard: the record on its way may be there after either end.
        let is_there = state.random.random_bool(0.5);
        let submitted = state.guard.1.take().filter(|_| is_there);
        if let Some(record) = submitted {
            state.guard.0 = record;
        }
        state.store_fails = false;
        state.store_failed = false;
        state.running = Weak::new();
        state.refuses = ending == Ending::Killed;
        state.has_ended = false;
        state.is_to_stop = false;
    }

    /// Whether the node is one that the cluster counts on.
    pub(crate) fn is_counted_on(&self) -> bool {
        matches!(self.state().belonging, Belonging::Joins(_) | Belonging::Member)
    }

    /// Makes all parts whole again.
    pub(crate) fn heal(&self) {
        let mut state = self.state();
        state.write_ms_max = WRITE_MS;
        state.clock_off_ms = 0;
        state.lost_per_mille = 0;
        state.is_full = false;
        state.store_fails = false;
    }
}

/// Whether a mutant has no vote guard: it would notice what the mutant does to the log.
fn guard_is_off(mutant: Option<Mutant>) -> bool {
    matches!(mutant, Some(Mutant::VoteNotFlushed | Mutant::FlushLies))
}
