//! The order in which work gets a saturated link between nodes.

use std::time::Duration;
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static CURRENT: Priority;
}

/// The priority of a task. A spawned task does not inherit it, unless it is wrapped in [`Self::scope`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// A client waits for the work. It is queued as if it had arrived later by `deferred`, so it can't starve.
    Client { deferred: Duration },
    /// Repair, replication and other jobs. They get a small share while clients wait.
    Background,
}

impl Priority {
    /// How far a transfer that has not started is deferred behind those that have.
    pub const NEW_TRANSFER: Duration = Duration::from_millis(500);

    pub fn current() -> Self {
        CURRENT.try_with(|priority| *priority).unwrap_or(Self::Client { deferred: Duration::ZERO })
    }

    pub fn deferred(self, by: Duration) -> Self {
        match self {
            Self::Client { deferred } => Self::Client { deferred: deferred + by },
            Self::Background => self,
        }
    }

    /// Runs `work` with this priority.
    pub fn scope<F: Future>(self, work: F) -> TaskLocalFuture<Self, F> {
        CURRENT.scope(self, work)
    }

    /// As [`Self::scope`], for a thread that blocks on futures.
    pub fn sync_scope<T>(self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, work)
    }
}
