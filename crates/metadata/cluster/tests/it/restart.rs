use crate::support::{bucket_exists, create_bucket, initialize, settings, start};
use lakeport_cluster::{ClusterNode, FAMILIES};
use lakeport_kv::{Kv, MemKv};
use lakeport_kv_rocksdb::{RocksKv, RocksOptions};
use lakeport_proto::index::{GroupStatus, answer::Kind as Answer, query::Kind as Query};
use std::sync::Arc;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_has_everything_and_a_new_life() {
    let dir = tempfile::tempdir().unwrap();
    let open = || -> Arc<dyn Kv> {
        let path = dir.path().join("kv");
        Arc::new(RocksKv::open(&path, &FAMILIES, RocksOptions::default()).unwrap())
    };
    let mut incarnation_rows = Vec::new();
    for incarnation in 0..4 {
        let kv = open();
        let node = if incarnation == 0 { initialize(&kv).await } else { start(&kv).await.unwrap() };
        let client = node.client();
        for earlier in 0..incarnation {
            assert!(bucket_exists(&*client, 1 + earlier).await);
        }
        create_bucket(&*client, 1 + incarnation).await.unwrap();
        incarnation_rows.push(node.incarnation());
        node.shutdown().await;
        // The store is closed with the last of its users.
        drop((client, node));
        let mut kv = Some(kv);
        while let Some(open) = kv.take() {
            if Arc::strong_count(&open) > 1 {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                kv = Some(open);
            }
        }
    }
    assert!(incarnation_rows.is_sorted_by(|a, b| a < b), "{incarnation_rows:?}");
}

#[tokio::test]
async fn earlier_lives_of_the_node_are_ended() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    let node = initialize(&kv).await;
    let group = node.index_groups()[0];
    let first = node.write_ids().next(group).await.unwrap().id();
    node.shutdown().await;
    drop(node);
    let node = start(&kv).await.unwrap();
    let second = node.write_ids().next(group).await.unwrap();
    assert!(second.id().incarnation > first.incarnation);
    let client = node.client();
    loop {
        let query = Query::GroupStatus(GroupStatus {});
        let Answer::Status(status) = client.query_index(group, query).await.unwrap() else {
            panic!("no status");
        };
        let incarnation_rows: Vec<_> =
            status.incarnation_rows.iter().map(|l| l.incarnation).collect();
        if incarnation_rows == [second.id().incarnation] {
            assert!(status.fence > first.epoch);
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_dead_store_ends_the_node() {
    let mem = MemKv::with_crashes();
    let kv: Arc<dyn Kv> = Arc::new(mem.clone());
    initialize(&kv).await.shutdown().await;
    let (settings, reports) = settings();
    let node = ClusterNode::start(settings, crate::support::deps(&kv)).await.unwrap();
    let client = node.client();
    create_bucket(&*client, 1).await.unwrap();
    mem.fail();
    let failed = create_bucket(&*client, 2).await.unwrap_err();
    assert_ne!(
        lakeport_types::HasClass::class(&failed),
        lakeport_types::ErrorClass::Unavailable,
        "a command that may be in the log is not known to have failed: {failed}"
    );
    while reports.lock().is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert!(client.propose_index(crate::support::GROUP, crate::support::create(3)).await.is_err());
    assert!(!node.readiness().ready);
    assert_eq!(reports.lock().len(), 1);
}
