//! Stores below the oldest supported feature level.

use crate::support::{bootstrap, bucket_exists, create_bucket, deps, settings};
use futures::future::join_all;
use futures::{Stream, StreamExt, stream};
use lakeport_cluster::{Calls, ClusterNode, Error, PeerService, RpcTransport, Settings};
use lakeport_kv::{Kv, MemKv};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{FEATURE_LEVEL, OLDEST_FEATURE_LEVEL};
use lakeport_proto::control::{NodeRow, SettingRow, SettingValue};
use lakeport_rpc::{Caller, Error as CallError, Frame, Frames, Lane, Service};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The methods of the Raft service that 0.2.0 and 0.3.0 know.
const OLDER_METHODS: [&str; 6] =
    ["append", "vote", "pre_vote", "transfer_leader", "snapshot_part", "ask"];

#[derive(Clone)]
enum Process {
    Current(PeerService),
    /// Stands for an older version. It refuses the methods that it does not know, and answers no others.
    Older,
}

/// A store of three nodes, in which a node without a process is dead.
struct Store {
    level: u32,
    /// The feature level of the version that each node last ran.
    node_level: u32,
    hold: Option<&'static str>,
    processes: Mutex<BTreeMap<NodeId, Process>>,
    /// The calls that an older version would have acted on.
    understood: Mutex<Vec<String>>,
}

impl Store {
    fn new(level: u32, node_level: u32, hold: Option<&'static str>) -> Arc<Self> {
        let processes = Mutex::default();
        Arc::new(Self { level, node_level, hold, processes, understood: Mutex::default() })
    }

    fn run_older(&self, node: u64) {
        self.processes.lock().insert(NodeId(node), Process::Older);
    }

    /// Starts a node on a log whose first command is that of an older version.
    async fn start(
        self: &Arc<Self>,
        node: u64,
        settings: Settings,
    ) -> Result<Arc<ClusterNode>, Error> {
        let mut bootstrap = bootstrap(2);
        bootstrap.node = NodeId(node);
        let command = &mut bootstrap.command;
        command.feature_level = self.level;
        let row = |node_id| NodeRow {
            node_id,
            cluster_address: format!("node{node_id}:9010"),
            feature_level: self.node_level,
            ..NodeRow::default()
        };
        command.nodes = (1..=3).map(row).collect();
        for group in &mut command.index_groups {
            group.voters = vec![1, 2, 3];
        }
        command.settings.extend(self.hold.map(|value| SettingRow {
            key: "feature_level.hold".to_owned(),
            current: Some(SettingValue {
                is_set: true,
                value: value.to_owned(),
                source: "admin".to_owned(),
                ..SettingValue::default()
            }),
            ..SettingRow::default()
        }));
        let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
        let mut deps = deps(&kv);
        deps.transport =
            RpcTransport::new(Arc::new(Wire { from: NodeId(node), store: self.clone() }));
        if settings.feature_level == FEATURE_LEVEL {
            self.processes.lock().insert(NodeId(node), Process::Current(deps.service.clone()));
        }
        ClusterNode::initialize(bootstrap, settings, deps).await
    }

    async fn start_all(self: &Arc<Self>, nodes: &[u64]) -> Vec<Arc<ClusterNode>> {
        let starts = nodes.iter().map(|node| self.start(*node, settings().0));
        join_all(starts).await.into_iter().map(Result::unwrap).collect()
    }

    fn service(&self, node: NodeId, method: &str) -> Result<PeerService, CallError> {
        let peer = node.to_string();
        match self.processes.lock().get(&node).cloned() {
            Some(Process::Current(service)) => Ok(service),
            Some(Process::Older) if OLDER_METHODS.contains(&method) => {
                self.understood.lock().push(method.to_owned());
                Err(CallError::Unreachable { peer, reason: "no answer".to_owned() })
            }
            Some(Process::Older) => Err(refused("unknown method")),
            None => Err(CallError::Unreachable { peer, reason: "dead".to_owned() }),
        }
    }
}

fn refused(reason: impl ToString) -> CallError {
    CallError::Refused { peer: "peer".to_owned(), reason: reason.to_string() }
}

struct Wire {
    from: NodeId,
    store: Arc<Store>,
}

impl Calls for Wire {
    async fn call(
        &self,
        to: NodeId,
        _: Lane,
        _service: &str,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, CallError> {
        let service = self.store.service(to, method)?;
        service.call(Caller::Node(self.from), method, request, allowed).await.map_err(refused)
    }

    async fn send(
        &self,
        to: NodeId,
        _: Lane,
        _service: &str,
        method: &str,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> Result<Frame, CallError> {
        let service = self.store.service(to, method)?;
        let frames = Frames::here(stream::iter(frames.collect::<Vec<_>>().await));
        service.take(Caller::Node(self.from), method, frames, allowed).await.map_err(refused)
    }

    async fn is_away(&self, _: NodeId) -> bool {
        false
    }

    async fn until_gone(&self, _: NodeId) {
        std::future::pending().await
    }

    fn learn(&self, _: NodeId, _: &str) {}

    fn set_addresses(&self, _: BTreeMap<NodeId, String>) {}
}

async fn level_of(node: &ClusterNode) -> u32 {
    let view = node.client().control(Freshness::Linearizable).await.unwrap();
    view.cluster().unwrap().unwrap().feature_level
}

async fn until_level(node: &ClusterNode, level: u32) {
    let rises = async {
        while level_of(node).await != level {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), rises).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_of_any_release_rises_before_its_start_returns() {
    for level in [7, 10, 13, 18] {
        let mut bootstrap = bootstrap(1);
        bootstrap.command.feature_level = level;
        bootstrap.command.nodes[0].feature_level = level;
        let kv: Arc<dyn Kv> = Arc::new(MemKv::new());
        let settings = Settings { hold_feature_level: Some(level), ..settings().0 };
        let node = ClusterNode::initialize(bootstrap, settings, deps(&kv)).await.unwrap();
        assert!(level_of(&node).await >= OLDEST_FEATURE_LEVEL, "from {level}");
        until_level(&node, FEATURE_LEVEL).await;
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_hold_below_the_oldest_level_holds_at_that_level() {
    for node in Store::new(18, 18, Some("18")).start_all(&[1, 2, 3]).await {
        assert_eq!(level_of(&node).await, OLDEST_FEATURE_LEVEL);
        let view = node.client().control(Freshness::Linearizable).await.unwrap();
        let hold = lakeport_settings_core::FEATURE_LEVEL_HOLD.get(&view);
        assert_eq!(hold, Some(OLDEST_FEATURE_LEVEL));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_does_not_lock_the_store_and_catches_up_after_its_upgrade() {
    let store = Store::new(13, 13, None);
    let nodes = store.start_all(&[1, 2]).await;
    assert_eq!(level_of(&nodes[0]).await, OLDEST_FEATURE_LEVEL);

    store.run_older(3);
    create_bucket(&*nodes[0].client(), 1).await.unwrap();
    let older = Settings { feature_level: 13, ..settings().0 };
    let error = store.start(3, older).await.err().unwrap();
    assert!(error.to_string().contains("it runs an older version"), "{error}");
    assert_eq!(*store.understood.lock(), [""; 0], "the older version was sent something");

    let returned = store.start(3, settings().0).await.unwrap();
    assert!(bucket_exists(&*returned.client(), 1).await);
    until_level(&returned, FEATURE_LEVEL).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_older_node_prevents_a_forced_raise() {
    let store = Store::new(18, 18, None);
    store.run_older(3);
    let patient = tokio::spawn({
        let store = store.clone();
        async move { store.start(1, settings().0).await }
    });
    let hasty = Settings { start_timeout: Duration::from_secs(5), ..settings().0 };
    let error = store.start(2, hasty).await.err().unwrap();
    assert!(matches!(&error, Error::NeedsFullStop { level: 18, nodes } if nodes == "3"), "{error}");
    assert!(!patient.is_finished());

    store.processes.lock().remove(&NodeId(3));
    let node = patient.await.unwrap().unwrap();
    assert_eq!(level_of(&node).await, OLDEST_FEATURE_LEVEL);
}

/// Nodes of 0.3.0 understand the ordinary raise, so they can keep running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_store_of_the_previous_release_rises_beside_its_nodes() {
    let store = Store::new(18, OLDEST_FEATURE_LEVEL, Some("18"));
    store.run_older(3);
    let nodes = store.start_all(&[1, 2]).await;
    assert_eq!(level_of(&nodes[1]).await, OLDEST_FEATURE_LEVEL);
    assert!(store.understood.lock().contains(&"append".to_owned()));
}
