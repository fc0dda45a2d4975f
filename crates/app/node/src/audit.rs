//! Connects the audit log to a node's drives and peers.

use crate::cluster::Links;
use crate::setup::{Setup, Store};
use lakeport_audit::{Audit, Deps};
use lakeport_gateway::Gateway;
use std::sync::Arc;

/// The node's audit log, which other nodes can search from now on.
pub(crate) fn audit(
    setup: &Setup<'_>,
    store: &Store,
    gateway: &Arc<Gateway>,
    links: Option<&Links>,
) -> Audit {
    let drives = Arc::clone(&store.drives);
    let audit = Audit::new(Deps {
        gateway: Arc::clone(gateway),
        node: store.node.node(),
        has_run_before: !store.is_new,
        homes: Arc::new(move || drives.homes()),
        peers: links.map(|links| Arc::clone(&links.peers)),
        ca_file: setup.args.ca_file.clone(),
    });
    if let Some(links) = links {
        audit.serve_peers(&links.services);
    }
    audit
}
