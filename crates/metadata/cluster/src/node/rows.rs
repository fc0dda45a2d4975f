//! Control state fixtures for this module's tests.

use lakeport_metadata::control::{ClusterInfo, ClusterMap, Node};
use lakeport_proto::control::NodeState;
use lakeport_types::{ClusterId, NodeId, TimestampMs};
use std::collections::BTreeMap;
use uuid::Uuid;

pub(super) fn node(id: u64, state: NodeState) -> Node {
    Node {
        id: NodeId(id),
        cluster_address: String::new(),
        api_address: String::new(),
        state,
        incarnation: 1,
        started: TimestampMs(0),
        joined: TimestampMs(0),
        feature_level: 1,
        leaving_since: None,
        lost: false,
        metadata_copies: None,
        zone: lakeport_types::Zone::NONE,
        revision: 1,
    }
}

/// Builds a map of nodes without drives or groups.
pub(super) fn map<const N: usize>(nodes: [Node; N]) -> ClusterMap {
    ClusterMap {
        cluster: ClusterInfo {
            id: ClusterId(Uuid::from_u128(1)),
            bootstrapped: TimestampMs(0),
            feature_level: 1,
        },
        revision: 1,
        nodes: nodes.into_iter().map(|node| (node.id, node)).collect(),
        drives: BTreeMap::new(),
        pools: BTreeMap::new(),
        placement_groups: BTreeMap::new(),
        index_groups: BTreeMap::new(),
        unbegun_groups: BTreeMap::new(),
        retired_groups: BTreeMap::new(),
    }
}
