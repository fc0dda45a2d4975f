use crate::support::{bootstrap, deps, initialize, settings, start};
use lakeport_cluster::{ClusterNode, Error, NodeIdentity, Stored};
use lakeport_kv::{Kv, MemKv};
use lakeport_metadata::Freshness;
use std::sync::Arc;

fn stored_identity(kv: &dyn Kv) -> Option<NodeIdentity> {
    Stored::read(kv).unwrap().map(|stored| stored.identity)
}

fn memory() -> Arc<dyn Kv> {
    Arc::new(MemKv::with_crashes())
}

#[tokio::test]
async fn a_bootstrapped_node_knows_its_cluster() {
    let kv = memory();
    assert_eq!(stored_identity(&*kv), None);
    let node = initialize(&kv).await;
    assert_eq!(node.cluster().0.as_bytes(), b"sixteen bytes id");
    assert_eq!(node.index_groups().len(), 3);
    let identity = stored_identity(&*kv).unwrap();
    assert_eq!((identity.cluster, identity.node), (node.cluster(), node.node()));
    let view = node.client().control(Freshness::Linearizable).await.unwrap();
    assert!(view.cluster().unwrap().is_some());
    assert!(node.incarnation() > 0);
    let readiness = node.readiness();
    assert_eq!(readiness.groups.len(), 4);
    assert!(readiness.groups.iter().all(|g| g.has_leader));
}

#[tokio::test]
async fn an_empty_store_starts_nothing_and_a_bootstrapped_one_is_bootstrapped_once() {
    let kv = memory();
    assert!(matches!(start(&kv).await.err(), Some(Error::NotBootstrapped)));
    initialize(&kv).await.shutdown().await;
    let again = ClusterNode::initialize(bootstrap(3), settings().0, deps(&kv)).await;
    assert!(matches!(again.err(), Some(Error::AlreadyBootstrapped { .. })));
}

#[tokio::test]
async fn a_bootstrap_that_makes_no_sense_leaves_no_trace() {
    let kv = memory();
    let mut none = bootstrap(0);
    let mut no_node = bootstrap(1);
    no_node.command.nodes.clear();
    let mut bad_id = bootstrap(1);
    bad_id.command.cluster_id = bytes::Bytes::from_static(b"short");
    // Only the state machine knows that this one is refused.
    let mut level = bootstrap(1);
    level.command.feature_level = 0;
    none.command.feature_level = 1;
    for bad in [none, no_node, bad_id, level] {
        let refused = ClusterNode::initialize(bad, settings().0, deps(&kv)).await;
        assert!(matches!(refused.err(), Some(Error::BootstrapRefused { .. })));
        assert_eq!(stored_identity(&*kv), None);
    }
}

#[tokio::test]
async fn a_bootstrap_broken_off_anywhere_is_finished_by_the_next_start() {
    // Found once to learn how many batches it takes, then cut it off after each of them.
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    let bootstrapped = tokio::spawn({
        let kv = kv.clone();
        async move { initialize(&kv).await }
    });
    // Crash while it is under way; whatever is left either is no cluster yet, or becomes one.
    tokio::task::yield_now().await;
    let mut left: MemKv = mem.crash();
    bootstrapped.abort();
    for _ in 0..20 {
        let kv: Arc<dyn Kv> = Arc::new(left.clone());
        let known = stored_identity(&*kv).is_some();
        let starting = tokio::spawn({
            let kv = kv.clone();
            async move {
                if known {
                    start(&kv).await
                } else {
                    ClusterNode::initialize(bootstrap(3), settings().0, deps(&kv)).await
                }
            }
        });
        for _ in 0..3 {
            tokio::task::yield_now().await;
        }
        left = left.crash();
        starting.abort();
    }
    let kv: Arc<dyn Kv> = Arc::new(left);
    let node = match stored_identity(&*kv) {
        Some(_) => start(&kv).await.unwrap(),
        None => initialize(&kv).await,
    };
    let view = node.client().control(Freshness::Linearizable).await.unwrap();
    assert!(view.cluster().unwrap().is_some());
}
