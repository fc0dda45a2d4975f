//! Answers the calls with which nodes share rewrites and report their progress.

use crate::downloads::Downloads;
use lakeport_fair_queue::Party;
use lakeport_rpc::{Peers, Refusal, Router, Services};
use lakeport_sharing_files::{Cluster, CopyProgress, CopyReply, CopyRequest, REPORT, REWRITE};
use lakeport_table_read::Error;
use lakeport_types::NodeId;
use std::sync::{Arc, Weak};

/// Makes this node share rewrites with the others from now on.
pub(crate) fn join(
    downloads: &Arc<Downloads>,
    node: NodeId,
    peers: &Arc<Peers>,
    services: &Services,
) {
    Router::new(Arc::downgrade(downloads))
        .on(REWRITE, rewrite)
        .on(REPORT, report)
        .register(services);
    downloads.resources.cluster.get_or_init(|| Cluster::new(node, peers));
}

async fn rewrite(
    downloads: Weak<Downloads>,
    _: NodeId,
    request: CopyRequest,
) -> Result<CopyReply, Refusal> {
    let party = request.party.clone().unwrap_or(Party::NODE);
    let reply = match downloads.upgrade() {
        Some(downloads) => party.scope(Box::pin(downloads.rewrite_for_peer(request))).await,
        None => Err(Error::Cancelled),
    };
    reply.map_err(|error| Refusal::NotNow(error.to_string()))
}

async fn report(
    downloads: Weak<Downloads>,
    _: NodeId,
    (): (),
) -> Result<Vec<CopyProgress>, Refusal> {
    Ok(downloads.upgrade().map(|downloads| downloads.copier.running.report()).unwrap_or_default())
}
