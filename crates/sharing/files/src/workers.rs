//! Limits the rewrites and footer reads that a node runs at once.

use crate::delegate::{CALLS_MAX, Cluster};
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;

/// Keeps the lookups of cached files from waiting for each other on a small node.
const FILES_AT_ONCE_MIN: usize = 16;

/// Footers that a small node reads at once, each on a thread of the table reader.
const FOOTERS_AT_ONCE_MIN: usize = 4;

/// The permits for work on files, and the other nodes that can take some of it.
pub struct Workers {
    pub n_rewrites: usize,
    pub rewrites: Arc<Semaphore>,
    /// There are more leases than rewrites, so that those run while others wait for the commits of their leases and entries.
    pub leases: Semaphore,
    pub(crate) footers: Semaphore,
    /// Unset on a single node.
    pub cluster: OnceLock<Cluster>,
}

impl Workers {
    pub fn new(n_rewrites: usize) -> Self {
        Self {
            n_rewrites,
            rewrites: Arc::new(Semaphore::new(n_rewrites)),
            leases: Semaphore::new(2 * n_rewrites),
            footers: Semaphore::new(n_rewrites.max(FOOTERS_AT_ONCE_MIN)),
            cluster: OnceLock::new(),
        }
    }

    /// Files of one request that are looked up or wait for their rewrite at once.
    pub fn files_at_once(&self) -> usize {
        (2 * self.n_rewrites * self.cluster.get().map_or(1, Cluster::n_nodes))
            .clamp(FILES_AT_ONCE_MIN, CALLS_MAX)
    }
}
