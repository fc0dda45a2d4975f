use super::node::{RemoteNode, STATUS_DEADLINE};
use crate::error::Error;
use crate::local::{Limits, LocalShards};
use crate::status::DriveStatus;
use crate::store::{ShardStore, ShardWrite};
use arc_swap::ArcSwap;
use async_trait::async_trait;
use futures::future::BoxFuture;
use lakeport_drive::{Answer, Blocks, Purpose, ShardPlacement, ShardStat, Trailer};
use lakeport_rpc::{Peers, QueueDelay};
use lakeport_types::{DriveId, NodeId, PlacementGroupId, ShardId, WriteId};
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the other nodes are asked how their drives are, for so many nodes. Where there are more they are asked less
/// often, so that no node has more than some hundred such questions to answer a second.
const ASK_EVERY: Duration = Duration::from_millis(500);
const REQUESTED: usize = 250;
/// A node's report is trusted for this many polling intervals. Then its drives count as unhealthy.
const FRESH: u32 = 6;
/// The same for a node that is alive, but whose responses are late because it or its link is saturated.
const FRESH_WHILE_BUSY: u32 = 30;

struct Report {
    at: Instant,
    drives: Vec<DriveStatus>,
    is_busy: bool,
}

impl Report {
    fn is_fresh(&self, n_nodes: usize) -> bool {
        self.at.elapsed() < ask_every(n_nodes) * if self.is_busy { FRESH_WHILE_BUSY } else { FRESH }
    }
}

/// The drives of all nodes: those of this one by a call, the others over the network.
pub struct ClusterShards {
    here: Arc<LocalShards>,
    node: NodeId,
    peers: Arc<Peers>,
    limits: Limits,
    /// Which node has a drive, by the newest map.
    places: ArcSwap<HashMap<DriveId, NodeId>>,
    /// The latest report of each other node.
    reports: RwLock<BTreeMap<NodeId, Report>>,
}

enum Side<'a> {
    Here(&'a LocalShards),
    There(RemoteNode<'a>),
}

impl ClusterShards {
    /// The drives of this node, and of those that peers reach.
    pub fn new(
        node: NodeId,
        here: Arc<LocalShards>,
        peers: Arc<Peers>,
        limits: Limits,
    ) -> Arc<Self> {
        Arc::new(Self {
            here,
            node,
            peers,
            limits,
            places: ArcSwap::default(),
            reports: RwLock::default(),
        })
    }

    /// Says where drives are, as the cluster map has it. Returns whether that is news.
    pub fn set_drive_nodes(&self, places: HashMap<DriveId, NodeId>) -> bool {
        let is_new = **self.places.load() != places;
        if is_new {
            self.places.store(Arc::new(places));
        }
        is_new
    }

    /// The pause that has to follow each [`Self::look`].
    pub fn until_next_look(&self) -> Duration {
        ask_every(self.reports.read().len())
    }

    /// Asks all of them once, and waits a second at most. Before the first time only the drives of this
    /// node are known to be well.
    pub fn look(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let others: BTreeSet<NodeId> = {
                let places = self.places.load();
                let nodes = places.values().copied();
                nodes.filter(|node| *node != self.node).collect()
            };
            self.reports.write().retain(|node, _| others.contains(node));
            futures::future::join_all(others.into_iter().map(|node| self.poll_drives(node))).await;
        })
    }

    async fn poll_drives(&self, node: NodeId) {
        let started = Instant::now();
        if let Some(drives) = self.remote(node).drives().await {
            self.reports
                .write()
                .insert(node, Report { at: Instant::now(), drives, is_busy: false });
        } else if let Some(report) = self.reports.write().get_mut(&node) {
            report.is_busy = started.elapsed() >= STATUS_DEADLINE && !self.peers.is_silent(node);
        }
    }

    fn remote(&self, node: NodeId) -> RemoteNode<'_> {
        RemoteNode { peers: &self.peers, node, limits: &self.limits }
    }

    fn side(&self, drive: DriveId) -> Side<'_> {
        let place = self.places.load().get(&drive).copied();
        match place {
            Some(node) if node != self.node => Side::There(self.remote(node)),
            // One that is on no map may be here: it is just being made.
            _ => Side::Here(&self.here),
        }
    }
}

#[async_trait]
impl ShardStore for ClusterShards {
    async fn begin(
        &self,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
        purpose: Purpose,
    ) -> Result<Box<dyn ShardWrite>, Error> {
        match self.side(drive) {
            Side::Here(here) => here.begin(drive, shard, place, purpose).await,
            Side::There(node) => Ok(Box::new(node.begin(drive, shard, place, purpose))),
        }
    }

    async fn read(
        &self,
        drive: DriveId,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Answer> {
        let (side, read) = match self.side(drive) {
            Side::Here(here) => ("node", here.read(drive, shard, first_block, n_blocks).await),
            Side::There(node) => ("peer", node.read(drive, shard, first_block, n_blocks).await),
        };
        if let Ok(blocks) = &read {
            metrics::counter!("lakeport_shard_read_bytes_total", "from" => side)
                .increment(blocks.data.len() as u64);
        }
        read
    }

    async fn trailer(&self, drive: DriveId, shard: ShardId) -> Result<Trailer, Answer> {
        match self.side(drive) {
            Side::Here(here) => here.trailer(drive, shard).await,
            Side::There(node) => node.trailer(drive, shard).await,
        }
    }

    async fn stat(&self, drive: DriveId, shard: ShardId) -> Result<ShardStat, Answer> {
        match self.side(drive) {
            Side::Here(here) => here.stat(drive, shard).await,
            Side::There(node) => node.stat(drive, shard).await,
        }
    }

    async fn verify(&self, drive: DriveId, shard: ShardId) -> Result<(), Answer> {
        match self.side(drive) {
            Side::Here(here) => here.verify(drive, shard).await,
            Side::There(node) => node.verify(drive, shard).await,
        }
    }

    async fn delete(&self, drive: DriveId, shards: &[ShardId]) -> Result<(), Error> {
        match self.side(drive) {
            Side::Here(here) => here.delete(drive, shards).await,
            Side::There(node) => node.delete(drive, shards).await,
        }
    }

    async fn shards_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> Result<Vec<(ShardId, ShardStat)>, Answer> {
        match self.side(drive) {
            Side::Here(here) => here.shards_of(drive, group, after, max).await,
            Side::There(node) => node.shards_of(drive, group, after, max).await,
        }
    }

    async fn set_epochs(
        &self,
        drive: DriveId,
        epochs: &[(PlacementGroupId, u64)],
    ) -> Result<(), Error> {
        match self.side(drive) {
            Side::Here(here) => here.set_epochs(drive, epochs).await,
            Side::There(node) => node.set_epochs(drive, epochs).await,
        }
    }

    fn is_here(&self, drive: DriveId) -> bool {
        matches!(self.side(drive), Side::Here(_))
    }

    fn queue_delay(&self) -> QueueDelay {
        self.peers.queue_delay()
    }

    fn read_congestion(&self) -> Duration {
        self.peers.read_congestion()
    }

    async fn refresh(&self) -> bool {
        self.look().await;
        true
    }

    fn drives(&self) -> Vec<DriveStatus> {
        let mut drives = self.here.drives();
        let reports = self.reports.read();
        let fresh = reports.values().filter(|report| report.is_fresh(reports.len()));
        drives.extend(fresh.flat_map(|report| report.drives.iter().cloned()));
        drives
    }

    fn status(&self, drive: DriveId) -> Option<DriveStatus> {
        let node = match self.side(drive) {
            Side::Here(here) => return here.status(drive),
            Side::There(remote) => remote.node,
        };
        let reports = self.reports.read();
        let report = reports.get(&node).filter(|report| report.is_fresh(reports.len()))?;
        report.drives.iter().find(|status| status.drive == drive).cloned()
    }
}

fn ask_every(n_nodes: usize) -> Duration {
    let rounds = u32::try_from(1 + n_nodes / REQUESTED).unwrap_or(u32::MAX);
    ASK_EVERY.saturating_mul(rounds)
}
