//! Calls over framed connections, and their fallback to gRPC.

use crate::support::{LONG, Line, THERE, authority, node, until_heard};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use lakeport_rpc::{
    Caller, Error, Frame, Peers, Refusal, Route, Server, ServerSettings, Service, Services,
};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::{self, JoinHandle};
use tokio::time::{sleep, timeout};

/// Echoes frames. gRPC runs each call in a new task, and a framed connection runs all of its calls in one.
#[derive(Default)]
struct Probe {
    calls_by_task: Mutex<HashMap<task::Id, usize>>,
    /// Each waiting call holds a receiver.
    release: watch::Sender<()>,
    is_removed: AtomicBool,
}

#[async_trait]
impl Service for Probe {
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        frame: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        assert_eq!(caller, Caller::Node(NodeId(1)));
        *self.calls_by_task.lock().entry(task::id()).or_default() += 1;
        match method {
            "refuse" => return Err(Refusal::NotNow("busy".to_owned())),
            "wait" => self.release.subscribe().changed().await.unwrap(),
            _ => {}
        }
        Ok(frame)
    }
}

async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let holds = async {
        while !condition().await {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LONG, holds).await.unwrap();
}

struct Pair {
    peers: Arc<Peers>,
    probe: Arc<Probe>,
    line: Line,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Pair {
    async fn with_limits(opened: usize, accepted: usize) -> Self {
        let (authority, services, probe) =
            (authority(), Services::default(), Arc::new(Probe::default()));
        services.add("echo", probe.clone());
        let settings = ServerSettings {
            framed_max: accepted,
            drain: 2 * LONG,
            bulk: Some(Handle::current()),
            ..ServerSettings::default()
        };
        let member = Arc::clone(&probe);
        let admit = Arc::new(move |_| !member.is_removed.load(Ordering::Relaxed));
        let server = Server::bind(
            "127.0.0.1:0".parse().unwrap(),
            settings,
            node(THERE, &authority),
            services,
            admit,
        );
        let server = server.await.unwrap();
        let line = Line::to(server.address().unwrap()).await;
        let peers = Peers::with_quick(node(NodeId(1), &authority), Handle::current(), opened);
        peers.set_address(THERE, &line.address.to_string());
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(server.serve(async { stopped.await.unwrap_or_default() }));
        Self { peers, probe, line, server: Some((stop, serving)) }
    }

    /// With one idle framed connection, which is also the limit.
    async fn connected() -> Self {
        let pair = Self::with_limits(1, 8).await;
        pair.until_framed(1).await;
        pair
    }

    async fn read(&self, method: &str, len: usize, allowed: Duration) -> Result<(), Error> {
        let frame = Frame {
            head: Bytes::from(len.to_string()),
            body: (0..=250u8).cycle().take(len).collect(),
        };
        let call = self.peers.call_aligned(
            THERE,
            Route::SHARD_READ,
            ("echo", method),
            frame.clone(),
            allowed,
        );
        assert!(Frame::from(call.await?) == frame, "{len} bytes");
        Ok(())
    }

    /// The calls of each framed connection that has had several.
    fn framed_calls(&self) -> Vec<usize> {
        self.probe.calls_by_task.lock().values().copied().filter(|n| *n > 1).collect()
    }

    async fn burst(&self) {
        for outcome in join_all((0..8).map(|len| self.read("echo", len, LONG))).await {
            outcome.unwrap();
        }
    }

    async fn until_framed(&self, n_connections: usize) {
        until(async || {
            self.burst().await;
            self.framed_calls().len() >= n_connections
        })
        .await;
    }

    async fn until_waiting(&self, n_calls: usize) {
        until(async || self.probe.release.receiver_count() == n_calls).await;
    }
}

#[tokio::test]
async fn one_connection_carries_bodies_of_all_sizes() {
    let pair = Pair::connected().await;
    let before = pair.framed_calls()[0];
    for len in [0, 1, 4_096, 1 << 20, (4 << 20) + 7] {
        pair.read("echo", len, LONG).await.unwrap();
    }
    assert_eq!(pair.framed_calls(), [before + 5]);
}

#[tokio::test]
async fn calls_beyond_the_limit_of_either_end_use_grpc() {
    for (opened, accepted) in [(2, 8), (8, 2), (8, 0)] {
        let pair = Pair::with_limits(opened, accepted).await;
        pair.until_framed(opened.min(accepted)).await;
        for _ in 0..10 {
            sleep(Duration::from_millis(15)).await;
            pair.burst().await;
        }
        assert_eq!(pair.framed_calls().len(), opened.min(accepted));
    }
}

#[tokio::test]
async fn a_refusal_keeps_its_reason() {
    let error = Pair::connected().await.read("refuse", 1, LONG).await.unwrap_err();
    assert!(matches!(&error, Error::Refused { reason, .. } if reason.contains("busy")), "{error}");
}

#[tokio::test]
async fn a_removed_node_is_refused_on_its_open_connection() {
    let pair = Pair::connected().await;
    let before = pair.probe.calls_by_task.lock().clone();
    pair.probe.is_removed.store(true, Ordering::Relaxed);
    let error = pair.read("echo", 1, LONG).await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }), "{error}");
    assert_eq!(*pair.probe.calls_by_task.lock(), before);
}

#[tokio::test]
async fn a_cancelled_or_late_call_ends_on_the_server_and_frees_its_slot() {
    let pair = Pair::connected().await;
    tokio::select! {
        outcome = pair.read("wait", 100, 2 * LONG) => panic!("{outcome:?}"),
        () = pair.until_waiting(1) => {}
    }
    pair.until_waiting(0).await;
    pair.until_framed(2).await;

    let error = pair.read("wait", 100, Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(error, Error::Lost { .. }), "{error}");
    pair.until_waiting(0).await;
    pair.until_framed(3).await;
}

#[tokio::test]
async fn connections_to_a_silent_peer_are_replaced() {
    let pair = Arc::new(Pair::with_limits(3, 8).await);
    pair.until_framed(3).await;
    pair.line.cut();
    let error = timeout(LONG, pair.read("echo", 1, 2 * LONG)).await.unwrap().unwrap_err();
    assert!(matches!(error, Error::Lost { .. }), "{error}");
    pair.line.repair();
    until_heard(&pair.peers).await;
    // Reads on the dead gRPC connections hang. None is cancelled, since that would also close a dead framed one.
    until(async || {
        for len in 0..4 {
            let pair = Arc::clone(&pair);
            tokio::spawn(async move { pair.read("echo", len, 2 * LONG).await });
        }
        pair.framed_calls().len() >= 6
    })
    .await;
}

#[tokio::test]
async fn a_stop_finishes_open_calls_and_closes_idle_connections() {
    let mut pair = Pair::with_limits(2, 8).await;
    pair.until_framed(2).await;
    let (stop, mut serving) = pair.server.take().unwrap();
    let stopping = async {
        pair.until_waiting(1).await;
        drop(stop);
        assert!(timeout(Duration::from_millis(100), &mut serving).await.is_err());
        pair.probe.release.send_replace(());
        timeout(LONG, serving).await.unwrap().unwrap();
    };
    tokio::join!(pair.read("wait", 1 << 20, LONG), stopping).0.unwrap();
}
