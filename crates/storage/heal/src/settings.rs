//! The intervals of the background jobs. Operator settings are declared in `lakeport_settings`.

use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Settings {
    /// The pause between garbage collections while space is ample.
    pub garbage_every: Duration,
    /// The pause between rounds of the heal backlog, which find the degraded writes that no note
    /// covers.
    pub backlog_every: Duration,
    /// The upper bound of that pause. It doubles after each round that leaves shards unhealed, as
    /// happens while a node is down.
    pub backlog_again: Duration,
    /// The pause between searches for shards that moves have left behind.
    pub leftovers_every: Duration,
    /// A new leader waits this long before it plans moves, because the last proposals of its
    /// predecessor may still arrive.
    pub plan_after: Duration,
    /// Divides the grace period of garbage. It is 1 except in tests.
    pub grace_divisor: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            garbage_every: Duration::from_secs(60),
            backlog_every: Duration::from_secs(10),
            backlog_again: Duration::from_secs(60),
            leftovers_every: Duration::from_secs(60),
            plan_after: Duration::from_secs(60),
            grace_divisor: 1,
        }
    }
}

impl Settings {
    /// Shortens the waits for garbage collection and moves by `factor`, for tests.
    pub fn sped_up(self, factor: u32) -> Self {
        Self {
            garbage_every: self.garbage_every / factor,
            leftovers_every: self.leftovers_every / factor,
            plan_after: self.plan_after / factor,
            grace_divisor: self.grace_divisor * factor,
            ..self
        }
    }
}
