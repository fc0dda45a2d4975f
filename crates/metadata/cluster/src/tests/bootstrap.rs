//! A bootstrap that was cut off between two writes.

use crate::format::encode_vote;
use crate::keys::{self, MetaTag};
use crate::settings::Settings;
use crate::types::Vote;
use crate::{Bootstrap, ClusterNode, Deps};
use lakeport_env::SystemClock;
use lakeport_kv::{Durability, Kv, MemKv, WriteBatch};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_metadata::{Freshness, Plane};
use lakeport_proto::control::{IndexGroupRow, Initialize, NodeRow, NodeState, PoolRow};
use lakeport_types::{IndexGroupId, NodeId};
use std::sync::Arc;
use std::time::Duration;

/// A cluster of one node.
fn bootstrap(state: NodeState) -> Bootstrap {
    let command = Initialize {
        cluster_id: bytes::Bytes::from_static(b"sixteen bytes id"),
        feature_level: FEATURE_LEVEL,
        nodes: vec![NodeRow {
            node_id: 1,
            feature_level: FEATURE_LEVEL,
            state: state.into(),
            ..NodeRow::default()
        }],
        pools: vec![PoolRow { pool_id: 1, name: "default".into(), ..PoolRow::default() }],
        index_groups: vec![IndexGroupRow {
            index_group: 1,
            voters: vec![1],
            ..IndexGroupRow::default()
        }],
        ..Initialize::default()
    };
    let node = NodeId(1);
    Bootstrap { node, command }
}

/// The vote guard knew of the vote, and the log of nothing yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_voted_and_has_no_log_begins() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let clock = Arc::new(SystemClock::new());
    ClusterNode::prepare(bootstrap(NodeState::NodeUp), &*kv, &*clock).unwrap();
    let mut batch = WriteBatch::new();
    for plane in [Plane::Control, Plane::Index(IndexGroupId(1))] {
        let vote = encode_vote(plane, &Vote::new(1, 1));
        batch.put(keys::META, keys::meta(plane, MetaTag::Vote), vote);
    }
    kv.write(batch, Durability::Synced).unwrap();
    let started = ClusterNode::start(Settings::new(|_| {}), Deps::alone(kv, clock)).await;
    started.unwrap().shutdown().await;
}

/// A leader that its predecessor marked as down must mark itself as up, since no other node will.
#[tokio::test(flavor = "multi_thread")]
async fn who_leads_is_up() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let clock = Arc::new(SystemClock::new());
    ClusterNode::prepare(bootstrap(NodeState::NodeDown), &*kv, &*clock).unwrap();
    let node = ClusterNode::start(Settings::new(|_| {}), Deps::alone(kv, clock)).await;
    let node = node.unwrap();
    let is_up = || async {
        let view = node.client().control(Freshness::Linearizable).await;
        let map = view.unwrap().map().unwrap().unwrap();
        map.nodes[&NodeId(1)].state == NodeState::NodeUp
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), async {
        while !is_up().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(waited.await.is_ok(), "the leader stays down");
    node.shutdown().await;
}
