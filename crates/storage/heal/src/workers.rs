//! The nodes that run batches, and how much each takes on.

use crate::batch::{Batch, BatchReport};
use crate::healer::Shared;
use crate::pass::{Scope, WRITES_AT_ONCE};
use futures::future::BoxFuture;
use lakeport_metadata::control::ClusterMap;
use lakeport_types::NodeId;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;

/// Shard checks that are in flight for each drive, on average. A drive runs fewer at a time and
/// queues the rest, so that it stays busy although the placement groups in progress cover the
/// drives unevenly.
const CHECKS_PER_DRIVE: usize = 16;
/// Most writes of one scope that a node works on at a time.
const NODE_LIMIT_MAX: usize = 256;
/// A node's limit is spread over placement groups at this many writes each, so that it reaches many
/// drives.
const WRITES_PER_GROUP: u32 = 4;
/// Permits of a node for one scope. A write takes a share that depends on the node's limit, which
/// changes with its drives.
const PERMITS: u32 = 1 << 20;

/// Reaches the other nodes of a cluster.
pub trait BatchPeers: Send + Sync + 'static {
    /// Calls [`crate::Healer::run_batch`] on a node, and waits for at most `timeout`. Dropping the
    /// future cancels the batch. The error is a message for the log; the node may then have done
    /// any part of the batch.
    fn run(
        &self,
        node: NodeId,
        batch: Batch,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<BatchReport, String>>;
}

/// How a node takes part in the passes of a cluster.
pub(crate) struct Cluster {
    pub(crate) node: NodeId,
    pub(crate) peers: Arc<dyn BatchPeers>,
    /// Where batches for other nodes run. Their calls arrive on the runtime of Raft, which must not
    /// rebuild shards.
    runtime: Handle,
}

/// A semaphore whose limit each caller supplies, so that it can follow the node's drives.
pub(crate) struct Slots(Semaphore);

impl Default for Slots {
    fn default() -> Self {
        Self(Semaphore::new(PERMITS as usize))
    }
}

impl Slots {
    /// Waits until fewer than `limit` slots are taken.
    pub(crate) async fn take(&self, limit: u32) -> Option<SemaphorePermit<'_>> {
        self.0.acquire_many(PERMITS / limit.max(1)).await.ok()
    }
}

/// How much a node rebuilds or moves at a time. The engine bounds the memory of large writes.
#[derive(Clone, Copy)]
pub(crate) struct RebuildLimits {
    /// Placement groups that move to this node, each with [`WRITES_AT_ONCE`] writes in flight.
    pub(crate) moved_groups: u32,
    /// Placement groups that it rebuilds for replacement drives. Each transfers nothing before its
    /// first listing and while it waits for its release, and the others fill those gaps.
    pub(crate) refilled_groups: usize,
    /// Writes in flight over all of those groups. Small ones mostly wait, above all for a flush.
    pub(crate) refilled_writes: u32,
}

impl RebuildLimits {
    /// Fewer drives still need the concurrency of four to hide the network's latency. The upper
    /// bound limits the node's open calls.
    const DRIVES_MIN: u32 = 4;
    const DRIVES_MAX: u32 = 32;

    fn for_drives(drives: usize) -> Self {
        let drives =
            u32::try_from(drives).unwrap_or(u32::MAX).clamp(Self::DRIVES_MIN, Self::DRIVES_MAX);
        Self {
            moved_groups: drives,
            refilled_groups: 2 * drives as usize,
            refilled_writes: 16 * drives,
        }
    }
}

/// This node's side of all passes.
#[derive(Default)]
pub(crate) struct Workers {
    /// Unset on a single node.
    cluster: OnceLock<Cluster>,
    /// One for each scope, so that a verify that waits for a drive does not hold up the heal
    /// backlog.
    permits: [Slots; 4],
}

impl Workers {
    /// Only the first call has an effect.
    pub(crate) fn join(&self, node: NodeId, peers: Arc<dyn BatchPeers>) {
        self.cluster.get_or_init(|| Cluster { node, peers, runtime: Handle::current() });
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.cluster.get()
    }

    /// Waits until fewer than `limit` writes of a scope are in progress here, whichever nodes
    /// coordinate them.
    pub(crate) async fn admit(&self, scope: Scope, limit: u32) -> Option<SemaphorePermit<'_>> {
        let permits = match scope {
            Scope::HealBacklog => &self.permits[0],
            Scope::Everything => &self.permits[1],
            Scope::Verify => &self.permits[2],
            Scope::Scrub(_) => &self.permits[3],
        };
        permits.take(limit).await
    }
}

impl Shared {
    /// Returns the limits for the drives of this node that work.
    pub(crate) fn rebuild_limits(&self, map: &ClusterMap) -> RebuildLimits {
        let own = map.drives.keys().filter(|drive| self.duties.tends_drive(**drive));
        RebuildLimits::for_drives(own.filter(|drive| !map.is_known_down(**drive)).count())
    }

    /// Runs a batch of another node's pass. It does not retry: the coordinator does.
    pub(crate) async fn serve_batch(self: Arc<Self>, batch: Batch) -> Result<BatchReport, String> {
        let cluster = self.workers.cluster().ok_or("the node is starting")?;
        let runtime = cluster.runtime.clone();
        // Dropped with the call, which aborts the task.
        let mut task = JoinSet::new();
        task.spawn_on(async move { self.run_batch(batch).await }, &runtime);
        match task.join_next().await {
            Some(Ok(result)) => result.map_err(|error| error.to_string()),
            _ => Err("the batch was interrupted".to_owned()),
        }
    }
}

/// Returns the number of shards per write in the widest placement group.
pub(crate) fn widest(map: &ClusterMap) -> usize {
    let groups = map.placement_groups.values();
    groups.map(|g| g.positions.len()).max().unwrap_or(1)
}

/// Returns how many writes of `width` shards a node with this many working drives processes
/// concurrently.
pub(crate) fn node_limit(drives: usize, width: usize) -> u32 {
    let limit = (drives * CHECKS_PER_DRIVE).div_ceil(width.max(1));
    u32::try_from(limit.clamp(WRITES_AT_ONCE, NODE_LIMIT_MAX)).unwrap_or(u32::MAX)
}

/// Placement groups that a node with this limit works on at a time.
pub(crate) fn groups_at_once(node_limit: u32) -> usize {
    node_limit.div_ceil(WRITES_PER_GROUP) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn the_limit_grows_with_drives_within_bounds() {
        let limits = [0, 4, 24, 96, 1_000].map(|drives| node_limit(drives, 16));
        assert_eq!(limits, [8, 8, 24, 96, 256]);
        assert_eq!(node_limit(4, 4), 16);
        assert_eq!(groups_at_once(24), 6);
    }

    #[test]
    fn rebuilds_grow_with_drives_within_bounds() {
        let limits = [0, 4, 24, 1_000].map(RebuildLimits::for_drives);
        assert_eq!(limits.map(|l| l.moved_groups as usize * WRITES_AT_ONCE), [32, 32, 192, 256]);
        assert_eq!(limits.map(|l| l.refilled_writes), [64, 64, 384, 512]);
    }

    #[tokio::test]
    async fn a_node_admits_exactly_its_limit_for_each_scope() {
        let workers = Workers::default();
        for limit in [8, 24, 100, 384] {
            let admit = |scope| tokio::task::coop::unconstrained(workers.admit(scope, limit));
            let next = || admit(Scope::Verify).now_or_never();
            let held: Vec<_> = std::iter::from_fn(next).take(1_000).collect();
            assert_eq!(held.len(), limit as usize);
            assert!(admit(Scope::HealBacklog).now_or_never().is_some());
        }
    }
}
