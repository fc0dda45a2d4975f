//! The nodes that only vote.
//!
//! A witness must be able to win an election, because after the loss of a rack it may be the only
//! voter with the newest entries. It campaigns later than the other voters, runs no jobs while it
//! leads, and transfers leadership as soon as another voter has caught up.

use lakeport_metadata::control::ClusterMap;
use lakeport_types::NodeId;
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The witnesses in the last cluster map that this node saw, which are also known without a quorum.
/// A stale set affects who leads, but never safety.
#[derive(Clone, Default)]
pub(crate) struct Witnesses(Arc<RwLock<BTreeSet<NodeId>>>);

impl Witnesses {
    pub(crate) fn update(&self, map: &ClusterMap) {
        self.set(map.nodes.keys().copied().filter(|node| map.is_witness(*node)).collect());
    }

    pub(crate) fn set(&self, nodes: BTreeSet<NodeId>) {
        *self.0.write() = nodes;
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.read().contains(&node)
    }
}
