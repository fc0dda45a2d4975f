//! The version and commit of this node and of its peers.

use crate::cluster::{Links, build_of};
use futures::FutureExt;
use lakeport_admin::{Build, NodeBuilds};
use lakeport_types::NodeId;
use std::sync::{Arc, OnceLock};

/// Set at run time, so that a new commit does not recompile this crate.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the binary's commit, and exports it as a metric.
pub(crate) fn publish(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
    let Build { version, commit, .. } = local();
    metrics::gauge!("lakeport_build_info", "version" => version, "commit" => commit).set(1.0);
}

pub(crate) fn local() -> Build {
    let commit = COMMIT.get().copied().unwrap_or("unknown");
    Build {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: commit.to_owned(),
        public_listener: None,
    }
}

pub(crate) fn of_nodes(this_node: NodeId, own: Build, links: Option<&Links>) -> NodeBuilds {
    let peers = links.map(|links| Arc::clone(&links.peers));
    Arc::new(move |node: NodeId| {
        let peers = peers.clone();
        let own = own.clone();
        async move {
            match peers {
                _ if node == this_node => Some(own),
                Some(peers) => build_of(&peers, node).await.ok(),
                None => None,
            }
        }
        .boxed()
    })
}
