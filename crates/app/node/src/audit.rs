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
    // While the metadata moves to flash, one of its directories is on a drive, and is about to be deleted.
    let mut meta_dirs = setup.args.meta_dir.clone();
    meta_dirs.retain(|dir| drives.layouts().iter().all(|drive| !dir.starts_with(drive.home())));
    let audit = Audit::new(Deps {
        gateway: Arc::clone(gateway),
        node: store.node.node(),
        has_run_before: !store.is_new,
        homes: Arc::new(move || drives.homes()),
        meta_dirs,
        memory_bytes: setup.budgets.memory_bytes,
        peers: links.map(|links| Arc::clone(&links.peers)),
        ca_file: setup.args.ca_file.clone(),
    });
    if let Some(links) = links {
        audit.serve_peers(&links.services);
    }
    audit
}
