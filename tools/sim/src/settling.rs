use crate::machine::{Belonging, Machine};
use crate::workload::Phase;
use crate::world::World;
use std::sync::Arc;
use std::time::Duration;

/// How long the nodes may take until all is well: the longest that clients wait for an outcome is ten seconds,
/// and a node that found no majority begins again after thirty.
const SETTLING_MAX: Duration = Duration::from_secs(60);

/// What comes after the faults: every node has to be ready, every group to take writes from everywhere, every
/// copy to become the same.
pub(crate) struct Settling {
    began: Duration,
}

impl Settling {
    pub(crate) fn new(now: Duration) -> Self {
        Self { began: now }
    }

    /// Looks how far it is; `false` when all is well, or has not become so in time.
    pub(crate) fn step(&mut self, now: Duration, world: &World) -> bool {
        let missing = Self::missing(world);
        match missing {
            None => {
                world.note(format_args!("all is well"));
                false
            }
            Some(what) if now - self.began > SETTLING_MAX => {
                let after = (now - self.began).as_secs();
                world.violated(format!("not well {after} s after the last fault: {what}"));
                false
            }
            Some(_) => true,
        }
    }

    /// What is still to come. Clients go from phase to phase as the nodes get better.
    fn missing(world: &World) -> Option<String> {
        for machine in world.machines.values().filter(|m| m.is_counted_on()) {
            let node = machine.node;
            let Some(running) = machine.running() else {
                return Some(format!("node {node} does not run"));
            };
            let readiness = running.readiness();
            if !readiness.ready {
                return Some(format!("node {node} is not ready: {readiness:?}"));
            }
            if let Some(group) = readiness.groups.iter().find(|group| !group.has_leader) {
                return Some(format!("node {node} knows no leader of {}", group.plane));
            }
        }
        let mut workload = world.workload.lock();
        if workload.phase() == Phase::Busy {
            workload.set_phase(Phase::Closing);
        }
        if let Some(client) = workload.unfinished(|node| world.machines[&node].is_counted_on()) {
            return Some(format!("client {client} has not written to every group yet"));
        }
        drop(workload);
        let mut machines = world.machines.values();
        // One that was cut off when it was removed runs on: it would learn it by asking around, which the server
        // does above this crate.
        let is_stuck =
            |m: &&Arc<Machine>| m.running().is_none() && m.state().belonging == Belonging::Leaves;
        if let Some(machine) = machines.find(is_stuck) {
            return Some(format!("node {} has not left yet", machine.node));
        }
        world.converged().err()
    }
}
