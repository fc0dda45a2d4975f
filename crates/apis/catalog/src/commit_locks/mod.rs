//! Commit locks of tables and views: one commit at a time, first come, first served.
//!
//! They only save work. What is true is decided in control state, where a commit that comes second is
//! judged again. But a node that made the last commit has the table at hand and is ahead of all others, so
//! that somebody at another node may lose for as long as it goes on. So the nodes take locks: whoever
//! leads the control plane keeps them. Where it can't be asked, commits race as they did.

mod keeper;
mod locks;

pub use keeper::CommitLockService;
pub(crate) use locks::Locks;

use keeper::{Keeper, Lent, TABLES_MAX};
use lakeport_env::Mutant;
use lakeport_rpc::Peers;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

/// The other nodes of a cluster, and who keeps the locks.
pub struct Neighbours {
    /// Calls the others.
    pub peers: Arc<Peers>,
    pub node: NodeId,
    /// Who leads the control plane, as far as this node knows.
    pub leader: Box<dyn Fn() -> Option<NodeId> + Send + Sync>,
}

/// The locks of this node's requests.
pub(crate) struct CommitLocks {
    /// Requests of this node: one of them at a time waits among the nodes.
    here: Locks,
    /// Locks of all nodes, for as long as this one keeps them.
    keeper: Arc<Keeper>,
    neighbours: Option<Neighbours>,
}

/// A lock. It ends when this is dropped.
pub(crate) struct CommitLock {
    tables: Vec<u64>,
    among_nodes: Mutex<Option<Lent>>,
    _here: Vec<OwnedMutexGuard<()>>,
}

impl CommitLocks {
    /// Without neighbours, a node is alone.
    pub(crate) fn new(neighbours: Option<Neighbours>) -> Self {
        Self {
            here: Locks::new(),
            keeper: Keeper::new(neighbours.as_ref().map(|n| Arc::clone(&n.peers))),
            neighbours,
        }
    }

    /// What the other nodes ask for locks.
    pub(crate) fn service(&self) -> CommitLockService {
        CommitLockService(Arc::clone(&self.keeper))
    }

    /// Waits for a lock at tables or views of a warehouse, for some seconds at most where other nodes have
    /// a part in it. Cancel safe.
    pub(crate) async fn take(&self, warehouse: Uuid, names: &[(&[String], &str)]) -> CommitLock {
        let tables: Vec<u64> = names.iter().map(|name| digest(warehouse, *name)).collect();
        let here = self.here.lock(&tables).await;
        CommitLock { among_nodes: Mutex::new(self.among_nodes(&tables).await), tables, _here: here }
    }

    /// Queues for the cluster's lock again. A commit that lost a race did not get it in time, or got it from a former
    /// leader, and without it would keep losing to shorter commits.
    pub(crate) async fn retake(&self, commit_lock: &CommitLock) {
        *commit_lock.among_nodes.lock() = None;
        let lock = self.among_nodes(&commit_lock.tables).await;
        *commit_lock.among_nodes.lock() = lock;
    }

    async fn among_nodes(&self, tables: &[u64]) -> Option<Lent> {
        // Faults of commits that race would hardly ever show.
        let is_race = Mutant::UnjudgedPointer.is_on() || Mutant::TornTransactions.is_on();
        let neighbours = self.neighbours.as_ref().filter(|_| !is_race);
        match neighbours {
            Some(neighbours) if tables.len() <= TABLES_MAX => match (neighbours.leader)() {
                Some(leader) if leader == neighbours.node => self.keeper.take(tables).await,
                Some(leader) => keeper::ask(&neighbours.peers, leader, tables).await,
                None => None,
            },
            _ => None,
        }
    }
}

/// A name that is the same on all nodes. Two that share one wait for each other without need.
fn digest(warehouse: Uuid, (levels, name): (&[String], &str)) -> u64 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(warehouse.as_bytes());
    for part in levels.iter().map(String::as_str).chain([name]) {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part.as_bytes());
    }
    let hash = hasher.finalize();
    let (first, _) = hash.as_bytes().split_first_chunk().unwrap_or((&[0; 8], &[]));
    u64::from_be_bytes(*first)
}
