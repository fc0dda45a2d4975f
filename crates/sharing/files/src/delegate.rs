//! Spreads the rewrites of a query over the nodes. Each file has an owner, the holder that its URLs name, which writes its
//! copies into the cache. So the queries of all nodes meet in one pass over it.
//!
//! The owner plans the copy itself, as after an eviction, and refuses if that gives another name. After any failure, such as
//! a node of an earlier release, the node with the query rewrites the file.

use crate::cache::unavailable;
use crate::entry::Entry;
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Holders};
use lakeport_rpc::{Method, Peers};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use lakeport_types::NodeId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::Semaphore;
use uuid::Uuid;

pub const REWRITE: Method<CopyRequest, Entry> = Method::new("share-rewrite", "rewrite").bulk();

/// The smallest source that is delegated. For a smaller one, the call and the second plan cost about as much as the rewrite.
pub(crate) const DELEGATED_BYTES_MIN: u64 = 1 << 20;

/// Calls that a node has open at once. They share connections with the shards that they wait for.
pub(crate) const CALLS_MAX: usize = 512;

pub struct Cluster {
    pub node: NodeId,
    pub peers: Arc<Peers>,
    calls: Semaphore,
    /// The holders when a table was last opened.
    n_nodes: AtomicUsize,
}

impl Cluster {
    pub fn new(node: NodeId, peers: &Arc<Peers>) -> Self {
        Self {
            node,
            peers: Arc::clone(peers),
            calls: Semaphore::new(CALLS_MAX),
            n_nodes: AtomicUsize::new(1),
        }
    }

    pub(crate) fn n_nodes(&self) -> usize {
        self.n_nodes.load(Relaxed)
    }

    pub fn count_nodes(&self, view: &ControlView) -> Result<(), Error> {
        self.n_nodes.store(holders(view)?.nodes().len(), Relaxed);
        Ok(())
    }

    /// Has the owner of the source write a copy. Returns `None` if this node has to write the copy.
    pub(crate) async fn delegate(
        &self,
        gateway: &Gateway,
        request: CopyRequest,
    ) -> Result<Option<Entry>, Error> {
        let view = gateway.metadata().control(Freshness::Confirmed).await;
        let holders = holders(&view.map_err(unavailable)?)?;
        let source = &request.entry.object;
        let owner = holders.of(&source.bucket, &source.key);
        let owner = owner.filter(|owner| *owner != self.node);
        let Some((owner, _permit)) = owner.zip(self.calls.try_acquire().ok()) else {
            return Ok(None);
        };
        REWRITE
            .call(&self.peers, owner, &request, REWRITE_DEADLINE)
            .await
            .map(Some)
            .map_err(internal)
    }
}

#[derive(Serialize, Deserialize)]
pub struct CopyRequest {
    pub table: Uuid,
    pub is_for_iceberg: bool,
    /// The name that the copy must have.
    pub id: String,
    /// The copy's entry, without a result yet.
    pub entry: Entry,
}

pub fn holders(view: &ControlView) -> Result<Holders, Error> {
    Ok(view.map()?.ok_or_else(|| internal("there is no cluster map"))?.holders())
}
