//! Spreads the rewrites of a query over the nodes. Each file has an owner, the holder that its URLs name, which writes its
//! copies into the cache. So the queries of all nodes meet in one pass over it.
//!
//! The owner plans the copy itself, as after an eviction, and refuses if that gives another name. After any failure, such as
//! a node of an earlier release, the node with the query rewrites the file.

use crate::cache::{Entry, unavailable};
use crate::rewriter::Rewriter;
use crate::{internal, progress};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Holders};
use lakeport_rpc::{Method, Peers, Refusal, Router, Services};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use lakeport_types::NodeId;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use uuid::Uuid;

const REWRITE: Method<Request, Entry> = Method::new("share-rewrite", "rewrite").bulk();
/// For a smaller file, the call and the second plan cost about as much as the rewrite.
pub(crate) const DELEGATED_BYTES_MIN: u64 = 1 << 20;
/// Calls that a node has open at once. They share connections with the shards that they wait for.
pub(crate) const CALLS_MAX: usize = 512;

pub(crate) struct Cluster {
    pub(crate) node: NodeId,
    pub(crate) peers: Arc<Peers>,
    calls: Semaphore,
    /// The holders when a table was last opened.
    n_nodes: AtomicUsize,
}

impl Cluster {
    pub(crate) fn n_nodes(&self) -> usize {
        self.n_nodes.load(Relaxed)
    }

    pub(crate) fn count_nodes(&self, view: &ControlView) -> Result<(), Error> {
        self.n_nodes.store(holders(view)?.nodes().len(), Relaxed);
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) table: Uuid,
    pub(crate) is_for_iceberg: bool,
    /// The name that the copy must have.
    pub(crate) id: String,
    /// Without a result yet.
    pub(crate) entry: Entry,
}

pub(crate) fn holders(view: &ControlView) -> Result<Holders, Error> {
    Ok(view.map()?.ok_or_else(|| internal("there is no cluster map"))?.holders())
}

impl Rewriter {
    /// From now on, this node shares rewrites with the others.
    pub fn join(self: &Arc<Self>, node: NodeId, peers: &Arc<Peers>, services: &Services) {
        Router::new(Arc::downgrade(self))
            .on(REWRITE, rewrite)
            .on(progress::REPORT, progress::report)
            .register(services);
        self.cluster.get_or_init(|| Cluster {
            node,
            peers: Arc::clone(peers),
            calls: Semaphore::new(CALLS_MAX),
            n_nodes: AtomicUsize::new(1),
        });
    }

    /// `None` if this node has to write the copy.
    pub(crate) async fn delegate(
        &self,
        cluster: &Cluster,
        request: Request,
    ) -> Result<Option<Entry>, Error> {
        let view = self.cache.gateway.metadata().control(Freshness::Confirmed).await;
        let holders = holders(&view.map_err(unavailable)?)?;
        let source = &request.entry.object;
        let owner = holders.of(&source.bucket, &source.key);
        let owner = owner.filter(|owner| *owner != cluster.node);
        let Some((owner, _permit)) = owner.zip(cluster.calls.try_acquire().ok()) else {
            return Ok(None);
        };
        REWRITE
            .call(&cluster.peers, owner, &request, REWRITE_DEADLINE)
            .await
            .map(Some)
            .map_err(internal)
    }
}

async fn rewrite(rewriter: Weak<Rewriter>, _: NodeId, request: Request) -> Result<Entry, Refusal> {
    let entry = match rewriter.upgrade() {
        Some(rewriter) => Box::pin(rewriter.rewrite_for_peer(request)).await,
        None => Err(Error::Cancelled),
    };
    entry.map_err(|error| Refusal::NotNow(error.to_string()))
}
