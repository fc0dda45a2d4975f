use crate::support::{
    GROUP, GatedKv, bootstrap, bucket_exists, create, create_bucket, deps, deps_on, initialize,
    manual_clock, settings,
};
use lakeport_cluster::{COMMAND_BYTES_MAX, ClusterNode, FAMILIES};
use lakeport_kv::{Direction, Kv, MemKv};
use lakeport_metadata::{Freshness, MetadataError, is_future};
use lakeport_proto::control::{SetSetting, command::Kind as Control};
use lakeport_proto::index::{BucketSettings, CreateBucket, command::Kind as Command};
use lakeport_types::TimestampMs;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

async fn gated(timeout: Duration) -> (Arc<GatedKv>, Arc<ClusterNode>) {
    let gate = GatedKv::new();
    let kv: Arc<dyn Kv> = gate.clone();
    let (mut settings, _) = settings();
    settings.propose_timeout = timeout;
    let node = ClusterNode::initialize(bootstrap(3), settings, deps(&kv)).await;
    (gate, node.unwrap())
}

/// Entries in the log of the index group that the tests write to.
fn n_entries(kv: &dyn Kv) -> usize {
    let rows = kv.rows(FAMILIES[0]);
    let prefix = [2, 0, 0, 0, u8::try_from(GROUP.0).unwrap()];
    let mut end = prefix;
    end[4] += 1;
    rows.scan(Bound::Included(&prefix), Bound::Excluded(&end), Direction::Forward).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_waits_shares_an_entry_and_each_command_gets_its_own_outcome() {
    let (gate, node) = gated(Duration::from_secs(60)).await;
    let before = n_entries(&*gate);
    gate.close_writes(true);
    let mut proposals = tokio::task::JoinSet::new();
    for id in 1..=1000 {
        let client = node.client();
        proposals.spawn(async move { create_bucket(&*client, id).await });
    }
    gate.until_write_waits().await;
    gate.close_writes(false);
    while let Some(outcome) = proposals.join_next().await {
        outcome.unwrap().unwrap();
    }
    let entries = n_entries(&*gate) - before;
    assert!(entries < 500, "{entries} entries for 1000 commands");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handed_over_is_unknown_and_left_in_the_queue_is_unavailable() {
    let (gate, node) = gated(Duration::from_millis(300)).await;
    let client = node.client();
    create_bucket(&*client, 1).await.unwrap();
    gate.close_writes(true);
    // Two entries are handed over; more commands wait behind them.
    let mut handed_over = Vec::new();
    for id in [2, 3] {
        let client = node.client();
        handed_over.push(tokio::spawn(async move { create_bucket(&*client, id).await }));
        gate.until_write_waits().await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let queued = create_bucket(&*client, 4).await.unwrap_err();
    assert!(matches!(queued, MetadataError::Unavailable { .. }), "{queued:?}");
    for outcome in handed_over {
        let unknown = outcome.await.unwrap().unwrap_err();
        assert!(matches!(unknown, MetadataError::OutcomeUnknown { .. }), "{unknown:?}");
    }
    gate.close_writes(false);
    // What was unknown is applied after all; what was refused never is.
    create_bucket(&*client, 5).await.unwrap();
    assert!(bucket_exists(&*client, 2).await);
    assert!(bucket_exists(&*client, 3).await);
    assert!(!bucket_exists(&*client, 4).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queue_is_bounded_in_bytes() {
    let (gate, node) = gated(Duration::from_millis(500)).await;
    // A group that has no leader yet could not elect one behind the closed gate.
    let client = node.client();
    let elected = async { while client.propose_index(GROUP, create(100)).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(60), elected).await.unwrap();
    gate.close_writes(true);
    let mut proposals = tokio::task::JoinSet::new();
    for id in 1..=40 {
        let client = node.client();
        proposals.spawn(async move {
            let command = CreateBucket {
                bucket_id: id,
                name: format!("bucket-{id}"),
                settings: Some(BucketSettings::default()),
                owner: "x".repeat(3 * 1024 * 1024),
            };
            let command = Command::CreateBucket(command);
            client.propose_index(GROUP, command).await
        });
    }
    let mut full = 0;
    let mut unknown = 0;
    while let Some(result) = proposals.join_next().await {
        match result.unwrap().unwrap_err() {
            MetadataError::Unavailable { reason: "queue_full", .. } => full += 1,
            MetadataError::OutcomeUnknown { .. } => unknown += 1,
            MetadataError::Unavailable { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(full >= 25, "{full} were turned away");
    assert!(unknown <= 2, "{unknown} were handed over");
    gate.close_writes(false);
}

#[tokio::test]
async fn too_large_a_command_and_an_unknown_group_are_refused() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
    let node = initialize(&kv).await;
    let client = node.client();
    let command = Command::CreateBucket(CreateBucket {
        bucket_id: 1,
        name: "x".repeat(COMMAND_BYTES_MAX),
        ..CreateBucket::default()
    });
    let refused = client.propose_index(GROUP, command).await.unwrap_err();
    assert!(matches!(refused, MetadataError::TooLarge { .. }));
    let nowhere = lakeport_types::IndexGroupId(99);
    let refused = client.propose_index(nowhere, create(1)).await.unwrap_err();
    assert!(matches!(refused, MetadataError::NoSuchGroup { .. }));
}

#[tokio::test]
async fn committed_time_goes_back_only_from_the_future_whatever_the_clock_does() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    let clock = manual_clock();
    let start = 1_700_000_000_000u64;
    let hours = |n: i64| TimestampMs(start.saturating_add_signed(n * 3_600_000));
    let mut last = TimestampMs(0);
    let mut node = ClusterNode::initialize(bootstrap(1), settings().0, deps_on(&kv, clock.clone()))
        .await
        .unwrap();
    for (round, wall) in [0, 2, -2, 0, 48, -48, 1].into_iter().enumerate() {
        if round % 3 == 2 {
            node.shutdown().await;
            node = ClusterNode::start(settings().0, deps_on(&kv, clock.clone())).await.unwrap();
        }
        let client = node.client();
        clock.set_wall(hours(wall));
        for i in 0..20 {
            clock.advance(Duration::from_millis(10));
            let setting = Control::SetSetting(SetSetting {
                key: "test.key".into(),
                value: format!("{round}-{i}"),
                source: "admin".into(),
                changed_by: "test".into(),
                ..SetSetting::default()
            });
            client.propose_control(setting).await.unwrap();
            let view = client.control(Freshness::Linearizable).await.unwrap();
            let now = view.committed_time();
            assert!(now >= last || is_future(last.0, now), "{now:?} after {last:?}");
            assert!(now.0 >= start, "{now:?} follows a clock that is behind");
            // A jump of two days while the node leads is followed slowly.
            if round == 1 {
                assert!(now.0 < start + 10_000, "{now:?}");
            }
            last = now;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_delays_commands_but_not_reads_and_exports_show_its_end() {
    let (_, node) = gated(Duration::from_secs(600)).await;
    let client = node.client();
    let plane = lakeport_metadata::Plane::Index(GROUP);
    let applied = async || node.export(plane).await.unwrap().unwrap().applied_index();
    create_bucket(&*client, 1).await.unwrap();
    node.pause_writes(Duration::from_secs(200)).await;
    let before = applied().await;
    let mut delayed = Box::pin(create_bucket(&*client, 2));
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut delayed).await.is_err());
    assert!(bucket_exists(&*client, 1).await);
    assert_eq!(applied().await, before);
    node.resume_writes();
    delayed.await.unwrap();
    assert!(applied().await > before);
}
