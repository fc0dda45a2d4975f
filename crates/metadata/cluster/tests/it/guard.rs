use crate::support::{
    bootstrap, bucket_exists, copy, create_bucket, deps, initialize, settings, start,
};
use lakeport_cluster::{ClusterNode, Error, FAMILIES, Settings};
use lakeport_kv::{Direction, Durability, Kv, MemKv, WriteBatch};
use lakeport_proto::control::NodeRow;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

fn guarded(dir: &Path) -> Settings {
    let (mut settings, _) = settings();
    settings.guard_dirs = vec![dir.to_owned()];
    settings
}

async fn incarnation(kv: &Arc<dyn Kv>, settings: Settings, bucket: u64) -> Result<(), Error> {
    let node = ClusterNode::start(settings, deps(kv)).await?;
    create_bucket(&*node.client(), bucket).await.unwrap();
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn an_old_copy_of_the_metadata_does_not_take_part() {
    let dir = tempfile::tempdir().unwrap();
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    initialize(&kv).await.shutdown().await;
    incarnation(&kv, guarded(dir.path()), 1).await.unwrap();
    let old = copy(&*kv);
    incarnation(&kv, guarded(dir.path()), 2).await.unwrap();

    let refused = incarnation(&old, guarded(dir.path()), 3).await.unwrap_err();
    assert!(matches!(refused, Error::Amnesiac { .. }), "{refused}");
    assert!(refused.to_string().contains("newest copy"), "{refused}");
    // The newest copy still takes part.
    incarnation(&kv, guarded(dir.path()), 4).await.unwrap();

    // An operator without a better copy may go on, and knows what that means.
    let mut accepted = guarded(dir.path());
    accepted.accept_log_loss = true;
    let node = ClusterNode::start(accepted, deps(&old)).await.unwrap();
    let client = node.client();
    assert!(bucket_exists(&*client, 1).await);
    assert!(!bucket_exists(&*client, 2).await);
    node.shutdown().await;
    drop(node);
    // From then on that copy is the one that counts.
    incarnation(&old, guarded(dir.path()), 5).await.unwrap();
    assert!(incarnation(&kv, guarded(dir.path()), 6).await.is_err());
}

/// One node of several was started so, and its log voted.
#[tokio::test]
async fn a_loss_is_accepted_only_where_nobody_else_votes() {
    let dir = tempfile::tempdir().unwrap();
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    let mut three = bootstrap(1);
    let first = three.command.nodes[0].clone();
    three.command.nodes.extend((2..=3).map(|node_id| NodeRow {
        node_id,
        cluster_address: format!("127.0.0.{node_id}:9010"),
        ..first.clone()
    }));
    three.command.index_groups[0].voters = vec![1, 2, 3];
    let mut settings = guarded(dir.path());
    settings.accept_log_loss = true;
    // The others never come.
    settings.propose_timeout = Duration::from_millis(100);
    settings.start_timeout = Duration::from_millis(100);
    let waits = ClusterNode::initialize(three, settings.clone(), deps(&kv)).await;
    assert!(matches!(waits.err(), Some(Error::StartTimeout { .. })));
    let kv = copy(&*kv);
    let waits = ClusterNode::start(settings.clone(), deps(&kv)).await;
    assert!(matches!(waits.err(), Some(Error::StartTimeout { .. })));

    let damaged = copy(&*kv);
    let mut batch = WriteBatch::new();
    batch.delete_range(FAMILIES[0], [0], [255]);
    damaged.write(batch, Durability::Synced).unwrap();
    let refused = ClusterNode::start(settings, deps(&damaged)).await.err();
    assert!(matches!(refused, Some(Error::Amnesiac { .. })), "{refused:?}");
}

#[tokio::test]
async fn an_emptied_store_beside_a_guard_is_not_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    initialize(&kv).await.shutdown().await;
    incarnation(&kv, guarded(dir.path()), 1).await.unwrap();
    // Only the log is gone.
    let mut batch = WriteBatch::new();
    batch.delete_range(FAMILIES[0], [0], [255]);
    kv.write(batch, Durability::Synced).unwrap();
    let refused = incarnation(&kv, guarded(dir.path()), 2).await.unwrap_err();
    assert!(matches!(refused, Error::Amnesiac { .. }), "{refused}");
}

#[tokio::test]
async fn a_damaged_entry_or_a_hole_stops_the_start() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    initialize(&kv).await.shutdown().await;
    let entries: Vec<_> = {
        let rows = kv.rows(FAMILIES[0]);
        rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward)
            .map(Result::unwrap)
            .collect()
    };
    assert!(entries.len() > 8);
    for (key, value) in &entries {
        let mut damaged = value.to_vec();
        let middle = damaged.len() / 2;
        damaged[middle] ^= 4;
        let bad = copy(&*kv);
        let mut batch = WriteBatch::new();
        batch.put(FAMILIES[0], key, damaged);
        bad.write(batch, Durability::Synced).unwrap();
        let refused = start(&bad).await.err().unwrap();
        assert!(matches!(refused, Error::Damaged { .. }), "{refused}");
    }
    let mut batch = WriteBatch::new();
    batch.delete(FAMILIES[0], &entries[1].0);
    kv.write(batch, Durability::Synced).unwrap();
    let refused = start(&kv).await.err().unwrap();
    assert!(matches!(refused, Error::Hole { .. }), "{refused}");
}

#[tokio::test]
async fn a_lost_guard_is_made_again() {
    let dir = tempfile::tempdir().unwrap();
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    initialize(&kv).await.shutdown().await;
    incarnation(&kv, guarded(dir.path()), 1).await.unwrap();
    std::fs::remove_dir_all(dir.path()).unwrap();
    incarnation(&kv, guarded(dir.path()), 2).await.unwrap();
    let old = copy(&*kv);
    incarnation(&kv, guarded(dir.path()), 3).await.unwrap();
    assert!(incarnation(&old, guarded(dir.path()), 4).await.is_err());
}
