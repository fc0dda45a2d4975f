//! Limits the work that a node does on shared files at once, and shares it fairly between recipients.

use lakeport_fair_queue::{FairQueue, Party, Permit};

/// Footers that a small node reads at once, each on a thread of the table reader.
const FOOTERS_AT_ONCE_MIN: usize = 4;

/// The queues for work on files. Each has a reserve, so one recipient's work never makes another wait.
pub struct Permits {
    /// The rewrites that one party may run at once.
    pub n_rewrites: usize,
    pub rewrites: FairQueue,
    /// There are more leases than rewrites, so that those run while others wait for the commits of their leases and entries.
    pub(crate) leases: FairQueue,
    pub(crate) footers: FairQueue,
    /// A load of saved mappings holds them all in memory while it checks their sources.
    pub(crate) mapping_loads: FairQueue,
}

impl Permits {
    pub(crate) fn new(n_rewrites: usize) -> Self {
        Self {
            n_rewrites,
            rewrites: FairQueue::new("rewrites", n_rewrites),
            leases: FairQueue::new("rewrite_leases", 2 * n_rewrites),
            footers: FairQueue::new("footers", n_rewrites.max(FOOTERS_AT_ONCE_MIN)),
            mapping_loads: FairQueue::new("mapping_loads", 1),
        }
    }

    /// Waits until the current party may decode a file.
    pub async fn rewrite(&self) -> Permit {
        self.rewrites.acquire(&Party::current(), 1).await
    }

    /// Waits until the current party may read a footer.
    pub(crate) async fn footer(&self) -> Permit {
        self.footers.acquire(&Party::current(), 1).await
    }
}
