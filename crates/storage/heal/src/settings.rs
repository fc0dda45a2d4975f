//! Intervals of the workers. What operators set is declared in `lakeport_settings`.

use std::time::Duration;

/// Pace of the workers.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How often garbage is looked for, while there is space.
    pub garbage_every: Duration,
    /// How often degraded writes are looked for beside what is noted. Until then nobody knows that all is well.
    pub backlog_every: Duration,
    /// How far apart rounds get that leave some of them, as for a node that is down: each waits twice as long as the one
    /// before.
    pub backlog_again: Duration,
    /// How often it is looked what positions that moved away have left behind.
    pub leftovers_every: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            garbage_every: Duration::from_secs(60),
            backlog_every: Duration::from_secs(10),
            backlog_again: Duration::from_secs(60),
            leftovers_every: Duration::from_secs(60),
        }
    }
}
