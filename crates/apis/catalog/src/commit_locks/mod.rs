//! Commit locks, which queue the commits to each table or view in order of arrival.
//!
//! The locks are only an optimisation: control state decides every commit, and the loser of a race
//! is validated again. But the node that made the last commit has the metadata cached and is faster
//! than the others, so it could starve writers on other nodes. The control leader therefore keeps a
//! cluster-wide lock table. While it is unreachable, commits race. The leader also orders the
//! retries of clients whose commits conflict ([`retries`]).

mod lock_table;
mod locks;
mod retries;

pub use lock_table::CommitLockService;
pub(crate) use locks::Locks;
pub(crate) use retries::Attempt;

use lakeport_env::Mutant;
use lakeport_rpc::Peers;
use lakeport_types::NodeId;
use lock_table::{ClusterLock, LockTable, TABLES_MAX};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{OwnedMutexGuard, Semaphore};
use uuid::Uuid;

/// Responses that a node delays for long, of all tables. Further conflicts are reported at once. Each holds a slot of
/// admission control, which has twice as many by default, and one of the calls to the leader.
const DELAYED_PER_CPU: usize = 8;
const DELAYED_MAX: usize = 512;

/// What the commit locks need to know about the cluster.
pub struct Neighbours {
    pub peers: Arc<Peers>,
    pub node: NodeId,
    /// Returns the control leader, as far as this node knows it.
    pub leader: Box<dyn Fn() -> Option<NodeId> + Send + Sync>,
}

pub(crate) struct CommitLocks {
    /// Local locks, so that only one request for each table waits for the cluster-wide lock.
    here: Locks,
    /// The cluster-wide locks, which are used while this node is the leader.
    lock_table: Arc<LockTable>,
    neighbours: Option<Neighbours>,
    delayed: Semaphore,
}

/// A commit lock, which is released on drop.
pub(crate) struct CommitLock {
    tables: Vec<u64>,
    cluster_lock: Mutex<Option<ClusterLock>>,
    here: Vec<OwnedMutexGuard<()>>,
}

/// Where the cluster-wide lock table is.
enum Leader<'a> {
    Here,
    Peer(&'a Arc<Peers>, NodeId),
}

impl CommitLocks {
    /// Without `neighbours`, this node is the leader.
    pub(crate) fn new(neighbours: Option<Neighbours>) -> Self {
        let n_cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            here: Locks::new(),
            lock_table: LockTable::new(neighbours.as_ref().map(|n| Arc::clone(&n.peers))),
            neighbours,
            delayed: Semaphore::new(DELAYED_MAX.min(DELAYED_PER_CPU * n_cpus)),
        }
    }

    pub(crate) fn service(&self) -> CommitLockService {
        CommitLockService(Arc::clone(&self.lock_table))
    }

    /// Locks tables or views of a warehouse. The wait for the cluster-wide lock is limited to a few
    /// seconds, after which the commit proceeds without it. Returns `None` if the commit has waited
    /// behind another one of this node, and `is_stale` then holds. Cancel safe.
    pub(crate) async fn take(
        &self,
        warehouse: Uuid,
        names: &[(&[String], &str)],
        is_stale: impl Future<Output = bool>,
    ) -> Option<CommitLock> {
        let tables: Vec<u64> =
            names.iter().map(|(levels, name)| digest(warehouse, levels, name)).collect();
        let waits = tables.iter().any(|table| self.here.is_locked(*table));
        let here = self.here.lock(&tables).await;
        if waits && is_stale.await {
            return None;
        }
        Some(CommitLock {
            cluster_lock: Mutex::new(self.cluster_lock(&tables).await),
            tables,
            here,
        })
    }

    /// Releases the lock of a client's successful commit, and waits until its response is due.
    pub(crate) async fn succeed(&self, commit_lock: CommitLock, attempt: Option<Attempt>) {
        let CommitLock { tables, cluster_lock, here } = commit_lock;
        drop(here);
        if let Some((lock, table)) = cluster_lock.into_inner().zip(tables.into_iter().min()) {
            let permit = self.delayed.try_acquire();
            self.lock_table.succeed(lock, table, attempt, permit.is_ok()).await;
        }
    }

    /// Waits until it is the turn of a client whose commit has conflicted. Call it without the lock.
    pub(crate) async fn conflict(
        &self,
        warehouse: Uuid,
        names: &[(&[String], &str)],
        attempt: Option<Attempt>,
    ) {
        let Ok(_permit) = self.delayed.try_acquire() else {
            return;
        };
        let table = names.iter().map(|(levels, name)| digest(warehouse, levels, name)).min();
        match self.leader().zip(table) {
            Some((Leader::Here, table)) => self.lock_table.conflict(table, None, attempt).await,
            Some((Leader::Peer(peers, leader), table)) => {
                lock_table::ask_to_report(peers, leader, table, attempt).await;
            }
            None => {}
        }
    }

    /// Queues for the cluster's lock again. A commit that lost a race did not get it in time, or
    /// got it from a former leader, and without it would keep losing to shorter commits.
    pub(crate) async fn retake(&self, commit_lock: &CommitLock) {
        *commit_lock.cluster_lock.lock() = None;
        let lock = self.cluster_lock(&commit_lock.tables).await;
        *commit_lock.cluster_lock.lock() = lock;
    }

    async fn cluster_lock(&self, tables: &[u64]) -> Option<ClusterLock> {
        match self.leader().filter(|_| tables.len() <= TABLES_MAX)? {
            Leader::Here => self.lock_table.take(tables).await,
            Leader::Peer(peers, leader) => lock_table::ask(peers, leader, tables).await,
        }
    }

    fn leader(&self) -> Option<Leader<'_>> {
        // With locks, these injected faults would hardly ever show, because they need a race.
        if Mutant::UncheckedPointer.is_on() || Mutant::TornTransactions.is_on() {
            return None;
        }
        let Some(neighbours) = &self.neighbours else {
            return Some(Leader::Here);
        };
        Some(match (neighbours.leader)()? {
            leader if leader == neighbours.node => Leader::Here,
            leader => Leader::Peer(&neighbours.peers, leader),
        })
    }
}

/// Returns a lock key that is the same on all nodes. A collision only causes needless waiting.
fn digest(warehouse: Uuid, levels: &[String], name: &str) -> u64 {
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
