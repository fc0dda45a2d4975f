use crate::support::{GatedKv, bootstrap, deps_on, manual_clock, settings};
use lakeport_cluster::{ClusterNode, Readiness};
use lakeport_env::ManualClock;
use lakeport_kv::Kv;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError};
use lakeport_proto::control::{SetSetting, command::Kind as Control};
use std::sync::Arc;
use std::time::Duration;

struct Rig {
    gate: Arc<GatedKv>,
    clock: Arc<ManualClock>,
    node: Arc<ClusterNode>,
}

async fn rig() -> Rig {
    rig_waiting(Duration::from_millis(700)).await
}

async fn rig_waiting(read_timeout: Duration) -> Rig {
    let gate = GatedKv::new();
    let clock = manual_clock();
    let kv: Arc<dyn Kv> = gate.clone();
    let (mut settings, _) = settings();
    settings.read_timeout = read_timeout;
    let deps = deps_on(&kv, clock.clone());
    let node = ClusterNode::initialize(bootstrap(1), settings, deps).await.unwrap();
    Rig { gate, clock, node }
}

async fn set(client: &dyn MetadataClient, value: &str) {
    let setting = Control::SetSetting(SetSetting {
        key: "test.key".into(),
        value: value.into(),
        source: "admin".into(),
        changed_by: "test".into(),
        ..SetSetting::default()
    });
    client.propose_control(setting).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_yes_rests_on_a_young_confirmation_only() {
    let rig = rig().await;
    let client = rig.node.client();
    client.control(Freshness::Confirmed).await.unwrap();
    assert!(rig.node.readiness().ready);

    // No round gets through any more, and time passes.
    rig.gate.close_snapshots(true);
    rig.clock.advance(Duration::from_millis(700));
    rig.clock.advance(Duration::from_millis(200));
    let old = client.control(Freshness::Confirmed).await.err().unwrap();
    assert!(matches!(old, MetadataError::Unavailable { .. }), "{old:?}");
    assert!(rig.node.readiness().ready);
    rig.clock.advance(Readiness::AGE_MAX);
    assert!(!rig.node.readiness().ready);

    rig.gate.close_snapshots(false);
    client.control(Freshness::Confirmed).await.unwrap();
    while !rig.node.readiness().ready {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// As on an overloaded node, where each confirmation is old by the time that a request sees it.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_view_is_confirmed_although_every_round_is_slow() {
    let rig = rig_waiting(Duration::from_secs(30)).await;
    let client = rig.node.client();
    for round in 0..3 {
        set(&*client, &round.to_string()).await;
        let newest = client.control(Freshness::Linearizable).await.unwrap();
        rig.clock.advance(Duration::from_secs(1));
        let mut confirming = client.control(Freshness::Confirmed);
        let aging = std::future::poll_fn(|cx| {
            rig.clock.advance(Duration::from_secs(1));
            confirming.as_mut().poll(cx)
        });
        assert!(aging.await.unwrap().revision() >= newest.revision());
    }
}

#[tokio::test]
async fn a_linearizable_view_holds_what_was_acknowledged_before() {
    let rig = rig().await;
    let client = rig.node.client();
    let mut last = 0;
    for i in 0..50 {
        set(&*client, &i.to_string()).await;
        let view = client.control(Freshness::Linearizable).await.unwrap();
        assert!(view.revision() > last);
        last = view.revision();
        // A request that asks here and there never goes back in time: a table was gone by one lookup
        // of a request and there by the next.
        let view = client.control(Freshness::Confirmed).await.unwrap();
        assert_eq!(view.revision(), last);
    }
}

#[tokio::test]
async fn a_confirmed_view_gets_there_within_a_round() {
    let rig = rig().await;
    let client = rig.node.client();
    let old = client.control(Freshness::Confirmed).await.unwrap();
    set(&*client, "new").await;
    while client.control(Freshness::Confirmed).await.unwrap().revision() == old.revision() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
