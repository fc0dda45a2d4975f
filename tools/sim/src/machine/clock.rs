use super::Machine;
use crate::world::World;
use lakeport_env::Clock;
use lakeport_types::TimestampMs;
use std::sync::Arc;
use std::time::Duration;

/// The time of day when a run begins.
const BEGINS_AT_MS: u64 = 1_800_000_000_000;

/// A machine's clocks: simulated time, and a time of day that may be wrong.
pub(crate) struct MachineClock {
    pub(crate) machine: Arc<Machine>,
    pub(crate) world: Arc<World>,
}

impl Clock for MachineClock {
    fn wall(&self) -> TimestampMs {
        let passed = u64::try_from(self.world.now().as_millis()).unwrap_or(u64::MAX);
        let right = BEGINS_AT_MS.saturating_add(passed);
        TimestampMs(right.saturating_add_signed(self.machine.state().clock_off_ms))
    }

    fn monotonic(&self) -> Duration {
        // Machines were switched on at different times.
        self.world.now() + Duration::from_secs(1_000 * self.machine.node.0)
    }
}
