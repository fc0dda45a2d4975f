use super::{Machine, guard_is_off};
use crate::mutant::Mutant;
use lakeport_cluster::SimulatedDrives;
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;

/// How long a machine's drives take, and its vote guard.
pub(crate) struct MachineDrives {
    pub(crate) machine: Arc<Machine>,
    pub(crate) mutant: Option<Mutant>,
}

impl SimulatedDrives for MachineDrives {
    fn write_time(&self) -> Duration {
        let mut state = self.machine.state();
        let max = state.write_ms_max;
        Duration::from_millis(state.random.random_range(0..=max))
    }

    fn guard_record(&self) -> Vec<u8> {
        self.machine.state().guard.0.clone()
    }

    fn submit_guard_record(&self, record: &[u8]) {
        if guard_is_off(self.mutant) {
            return;
        }
        let mut state = self.machine.state();
        // The thread that writes it may be quick, or not have begun when somebody waits.
        if state.random.random_bool(0.5) {
            state.guard = (record.to_vec(), None);
        } else {
            state.guard.1 = Some(record.to_vec());
        }
    }

    fn flush_guard(&self) {
        let mut state = self.machine.state();
        if let Some(record) = state.guard.1.take() {
            state.guard.0 = record;
        }
    }
}
