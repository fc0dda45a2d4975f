//! Spreads the rewrites of a query over the nodes. Each file has an owner, the holder that its URLs name, which writes its
//! copies into the cache. So the queries of all nodes meet in one pass over it.
//!
//! The owner plans the copy itself, as after an eviction, and refuses if that gives another name. After such a refusal, or a
//! failure of the owner, the node with the query rewrites the file. It does not if the owner has found a fault in the file.

use crate::cache::unavailable;
use crate::entry::{Entry, Written};
use lakeport_fair_queue::{FairQueue, Party};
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
use uuid::Uuid;

pub const REWRITE: Method<CopyRequest, CopyReply> = Method::new("share-rewrite", "rewrite").bulk();

/// The smallest source that is delegated. For a smaller one, the call and the second plan cost about as much as the rewrite.
pub(crate) const DELEGATED_BYTES_MIN: u64 = 1 << 20;

/// Calls that a node has open at once. They share connections with the shards that they wait for.
pub(crate) const CALLS_MAX: usize = 512;

pub struct Cluster {
    pub node: NodeId,
    pub peers: Arc<Peers>,
    calls: FairQueue,
    /// The holders when a table was last opened.
    n_nodes: AtomicUsize,
}

impl Cluster {
    pub fn new(node: NodeId, peers: &Arc<Peers>) -> Self {
        Self {
            node,
            peers: Arc::clone(peers),
            calls: FairQueue::within("delegated_rewrites", CALLS_MAX),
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
    ) -> Result<Option<CopyReply>, Error> {
        let view = gateway.metadata().control(Freshness::Confirmed).await;
        let holders = holders(&view.map_err(unavailable)?)?;
        let source = &request.entry.object;
        let owner = holders.of(&source.bucket, &source.key);
        let owner = owner.filter(|owner| *owner != self.node);
        let Some((owner, _permit)) = owner.zip(self.calls.try_acquire(&Party::current(), 1)) else {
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
    /// For whom the owner queues the rewrite. Release 0.3.0 neither sends nor reads it.
    #[serde(default)]
    pub party: Option<Party>,
}

/// The owner's result. Release 0.3.0 sends only a stored entry, and takes anything else for a failure.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyReply {
    /// The cache can't be written. The owner remembers what makes downloads cheap, and URLs lead to it.
    Unstored(Written),
    /// The file has a fault that any node would find.
    Faulty(Error),
    #[serde(untagged)]
    Stored(Box<Entry>),
}

pub fn holders(view: &ControlView) -> Result<Holders, Error> {
    Ok(view.map()?.ok_or_else(|| internal("there is no cluster map"))?.holders())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: &str = include_str!("../tests/data/v1/entry-format-2.json");

    #[test]
    fn a_stored_copy_is_replied_as_its_entry_and_no_other_reply_passes_for_one() {
        let reply: CopyReply = serde_json::from_str(ENTRY).unwrap();
        assert!(matches!(reply, CopyReply::Stored(_)));
        assert_eq!(serde_json::to_string(&reply).unwrap(), ENTRY.trim_end());
        let fault = Error::invalid_metadata("a page is damaged".to_owned());
        for reply in [CopyReply::Unstored(Written::default()), CopyReply::Faulty(fault)] {
            let text = serde_json::to_string(&reply).unwrap();
            assert!(serde_json::from_str::<Entry>(&text).is_err());
            let parsed: CopyReply = serde_json::from_str(&text).unwrap();
            assert_eq!(std::mem::discriminant(&parsed), std::mem::discriminant(&reply));
        }
    }

    #[test]
    fn a_request_needs_no_party() {
        let table = Uuid::nil();
        let text =
            format!(r#"{{"table":"{table}","is_for_iceberg":false,"id":"a","entry":{ENTRY}}}"#);
        assert_eq!(serde_json::from_str::<CopyRequest>(&text).unwrap().party, None);
    }
}
